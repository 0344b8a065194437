"""
Scans the Kubernetes cluster once for problems that affect weaveipam.

The checks in this package run concurrently. Their results are combined so that each root cause produces one
finding, and a check that fails or times out does not hide the results of the others.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from dataclasses import replace
from typing import Concatenate, NamedTuple, ParamSpec, TypeVar

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.findings import NO_ANSWER
from weaveipam.core.protocol.values import Pool
from weaveipam.core.protocol.wording import UPGRADE_ADVICE, describe_incompatible, listed
from weaveipam.daemon.kubernetes.check import enforcement, migration, nodes, objects, sandboxes, services
from weaveipam.daemon.kubernetes.check.announcements import announcement_findings
from weaveipam.daemon.kubernetes.check.controller import APPLY, NAME, ControllerState, read_controller
from weaveipam.daemon.kubernetes.check.object_helpers import get_or_none
from weaveipam.daemon.kubernetes.services.outages import AnnouncementState
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.errors import ConfigError
from weaveipam.kube.client import (
    DAEMON_SETS,
    ApiError,
    ApiUnreachableError,
    Client,
    ForbiddenError,
    Object,
    UnauthorizedError,
)
from weaveipam.kube.discovery import DAEMON_SET

T = TypeVar("T")
P = ParamSpec("P")

UNCHECKED = "kubernetes-unchecked"
SCAN_TIMEOUT_S = 8.0
"""The timeout of a scan, in seconds."""
_NO_OUTAGES = AnnouncementState()


class Members(NamedTuple):
    """The cluster's members, as this daemon sees them. The tuples of names are sorted."""

    names: frozenset[str] = frozenset()
    """The names of all members that have not been removed."""
    unreachable: tuple[str, ...] = ()
    """The names of the unreachable members, except those that a rollout or a scale-down explains."""
    earlier_identities: tuple[str, ...] = ()
    """
    The identities that members had before they lost their state, and that were never removed.

    Such an identity may still own addresses. Each is formatted as `NAME#INCARNATION`.
    """
    pending_removals: tuple[str, ...] = ()
    """The names of members whose removal has been decided, but is still waiting for other members."""
    pools: tuple[Pool, ...] = ()
    """The pools from which the members allocate."""
    incompatible: Mapping[str, str] = {}
    """The release of each member that runs an incompatible one, by name. `unreachable` omits them."""
    blocked_pools: tuple[str, ...] = ()
    """The names of the pools that have addresses which no client can get, because their owner is down."""


class _Checks:
    """Runs checks with a timeout, and collects their failures by name."""

    def __init__(self, limit_s: float) -> None:
        self._limit_s = limit_s
        self.failures: dict[str, Exception] = {}

    async def run(self, name: str, check: Awaitable[T], default: T) -> T:
        """Returns the result of a check, or `default` if it fails."""
        try:
            async with asyncio.timeout(self._limit_s):
                return await check
        except TimeoutError:
            self.failures[name] = ApiUnreachableError(f"no response within {self._limit_s:g} s")
        except (ApiError, ConfigError) as error:
            self.failures[name] = error
        return default


async def scan_cluster(
    client: Client,
    keys: SharedKeys | None,
    members: Members,
    limit_s: float = SCAN_TIMEOUT_S,
    announcing: AnnouncementState = _NO_OUTAGES,
    only_services: Collection[str] | None = None,
) -> list[ClusterProblem]:
    """
    Runs all checks and returns their findings, with causes ordered before their possible consequences.

    Checks that fail or time out are reported together in one additional finding. With `only_services`, no
    other Service is read, so the cost does not depend on their number.
    """
    checks, namespace = _Checks(limit_s), client.access.namespace
    run_check = checks.run

    async def with_daemons(
        check: Callable[Concatenate[Client, Object | None, P], Awaitable[T]],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        # The checks share one read of the DaemonSet, which the timeout of one check must not cancel.
        return await check(client, await asyncio.shield(daemons), *args, **kwargs)

    async with asyncio.TaskGroup() as group:
        start = group.create_task
        daemons = start(
            run_check("the DaemonSet", get_or_none(client, DAEMON_SETS, DAEMON_SET, namespace), None)
        )
        controller = start(run_check("the controller", read_controller(client), ControllerState()))
        read_services = services.read_problems(client, only=only_services)
        balanced = start(run_check("Services", read_services, services.ServiceProblems()))
        states = start(run_check("Nodes", nodes.read_nodes(client, members.unreachable), {}))
        newcomers = start(
            run_check("Nodes", with_daemons(nodes.read_newcomers, members.names), nodes.Newcomers())
        )
        excluded = start(run_check("Nodes", with_daemons(nodes.excluded_findings, members.names), []))
        stuck = start(run_check("pods", with_daemons(sandboxes.read_stuck), []))
        others = (
            start(run_check("the key", objects.key_findings(client, keys), [])),
            start(run_check("the ConfigMap", objects.cluster_findings(client), [])),
            start(run_check("pools", objects.pool_findings(client), [])),
            start(run_check("policies", with_daemons(enforcement.policy_findings), [])),
            start(run_check("the migration", with_daemons(migration.migration_findings, members.pools), [])),
            start(run_check("Services", announcement_findings(client, announcing), [])),
        )
    has_controller = not controller.result().cure
    node_findings = [
        *nodes.findings(
            members.unreachable,
            states.result(),
            newcomers.result(),
            namespace,
            has_controller=has_controller,
            blocked_pools=members.blocked_pools,
        ),
        *excluded.result(),
    ]
    return [
        *_failure_findings(checks.failures, namespace),
        *_incompatible_findings(members.incompatible),
        *_add_pending_removals([*node_findings, *_earlier_identity_findings(members)], members),
        *sandboxes.findings(stuck.result(), node_findings, namespace),
        *services.findings(controller.result(), balanced.result().pending, namespace),
        *balanced.result().warnings,
        *(finding for task in others for finding in task.result()),
    ]


def api_failure_finding(cause: str) -> ClusterProblem:
    """Returns the finding for a check that could not run because an API request failed or timed out."""
    cure = ("See whether the API server works, and whether this node reaches it through kube-proxy.",)
    return ClusterProblem(UNCHECKED, cause, steps=cure)


def _failure_findings(failures: dict[str, Exception], namespace: str) -> Iterator[ClusterProblem]:
    """Yields a finding for the checks that could not run. `failures` has their errors, by check name."""
    if not failures:
        return
    parts = sorted(failures, key=str.lower)
    cause = f"This daemon could not check {', '.join(parts)}: {failures[parts[0]]}"
    if any(isinstance(error, UnauthorizedError) for error in failures.values()):
        cure = (
            (
                f"Run `kubectl -n {namespace} rollout restart daemonset/{DAEMON_SET} deployment/{NAME}`, "
                "because the pod's token is no longer valid, as happens when its ServiceAccount is "
                "re-created."
            ),
        )
        yield ClusterProblem(UNCHECKED, cause, steps=cure)
    elif all(isinstance(error, ForbiddenError) for error in failures.values()):
        cure = (f"{APPLY}, because the daemons lack an RBAC permission.",)
        yield ClusterProblem(UNCHECKED, cause, steps=cure)
    else:
        yield api_failure_finding(cause)


def _incompatible_findings(releases: Mapping[str, str]) -> Iterator[ClusterProblem]:
    """Yields a finding if a rollout has skipped a release. `releases` is `Members.incompatible`."""
    if releases:
        cause = f"The cluster is partitioned, because {describe_incompatible(releases)}."
        cure = (f"{UPGRADE_ADVICE.capitalize()}.",)
        yield ClusterProblem(NO_ANSWER, cause, steps=cure, nodes=tuple(releases))


def _earlier_identity_findings(members: Members) -> Iterator[ClusterProblem]:
    """Yields a finding if members have earlier identities that were never removed."""
    if not members.earlier_identities:
        return
    names = tuple(dict.fromkeys(identity.rpartition("#")[0] for identity in members.earlier_identities))
    # `#` needs no quoting here, because a shell starts a comment only at the beginning of a word.
    arguments = (
        f"{shlex.quote(name)}#{rest}"
        for name, _, rest in (text.rpartition("#") for text in members.earlier_identities)
    )
    cure = (
        (
            f"Once no pod on {listed(names)} has an address from an earlier identity, run `weaveipam peer "
            f"remove {' '.join(arguments)}`."
        ),
    )
    identities = listed(members.earlier_identities)
    cause = f"An earlier identity, such as one left by a lost disk, was never removed: {identities}."
    yield ClusterProblem(NO_ANSWER, cause, steps=cure, nodes=names)


def _add_pending_removals(findings: list[ClusterProblem], members: Members) -> Iterator[ClusterProblem]:
    """
    Yields the findings, and mentions any pending removals in the first finding about unreachable members.

    A removal cannot complete while other members are unreachable, so it is a consequence of that finding.
    """
    removals = members.pending_removals
    for finding in findings:
        if removals and finding.kind == NO_ANSWER:
            note = (
                f"The removal of {listed(removals)} is decided, but the addresses cannot be freed until this "
                "is resolved."
            )
            yield replace(
                finding,
                summary=f"{finding.summary} {note}",
                nodes=(*finding.nodes, *removals),
            )
            removals = ()
        else:
            yield finding
