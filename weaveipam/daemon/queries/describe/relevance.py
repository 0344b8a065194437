"""Selects the findings that concern the subject of a description, by their fields."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.finding_kinds import classify
from weaveipam.core.protocol.findings import NO_ANSWER, NOT_READY
from weaveipam.daemon.kubernetes.check.nodes import DAEMON_MISSING


class Concerns(NamedTuple):
    """The things whose findings a description shows."""

    pools: Collection[str] = ()
    services: Collection[str] = ()
    pods: Collection[str] = ()
    addresses: Collection[str] = ()
    hosts: Collection[str] = ()
    """The nodes that the subject depends on. Only the findings that affect all their traffic count."""

    def include(self, problem: ClusterProblem) -> bool:
        """Returns whether a finding is about any of these things."""
        # COMPAT(0.13.0, running): that release can have a pool or an address only in `subject`.
        return (
            _meets(self.pools, (problem.subject, *problem.pools))
            or _meets(self.services, problem.services)
            or _meets(self.pods, problem.pods)
            or _meets(self.addresses, (problem.subject, *problem.addresses))
            or (_meets(self.hosts, problem.nodes) and affects_whole_node(problem))
        )


def is_daemon_down(problem: ClusterProblem) -> bool:
    """Returns whether a finding says that its nodes have no working daemon."""
    return problem.kind in (NO_ANSWER, NOT_READY, DAEMON_MISSING)


def affects_whole_node(problem: ClusterProblem) -> bool:
    """Returns whether a finding can harm any pod or Service on its nodes."""
    is_outage = classify(problem.kind)[:2] == ("network", "critical") and not problem.subject
    return is_outage or is_daemon_down(problem)


def _meets(wanted: Collection[str], names: Collection[str]) -> bool:
    return any(name in wanted for name in names)
