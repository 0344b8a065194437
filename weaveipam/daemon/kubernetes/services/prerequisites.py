"""
Detects that this node has lost something that it needs to serve addresses. This module performs no I/O.

A network can lack a gateway, and a cluster can lack kube-proxy. So a prerequisite is *lost* only if this node
has had it before, and another node has it now. kube-proxy's rules are also lost if a healthy kube-proxy lacks
them, because a firewall reload can reach all nodes.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping

from weaveipam.core.protocol import fitness
from weaveipam.core.protocol.fitness import Fault
from weaveipam.daemon.kubernetes.services.verdict import Evidence

_NO_ROUTE = "has lost its IPv{} default route, so it cannot reply to clients behind a router"
_NO_RULES = "has lost kube-proxy's IPv{} rules, so it forwards no client to a Service"
_LOSSES: Mapping[str, Fault] = {
    fitness.API: Fault(fitness.NOT_WATCHING, "cannot watch the Services, although other nodes can"),
    **{
        name: Fault(fitness.ROUTE_LOST, _NO_ROUTE.format(version), "broken", version=version)
        for version, name in fitness.DEFAULT_ROUTE.items()
    },
    **{
        name: Fault(fitness.RULES_LOST, _NO_RULES.format(version), "broken", version=version)
        for version, name in fitness.PROXY_RULES.items()
    },
}
_CONFIRM_S = {fitness.DEFAULT_ROUTE[6]: 40.0}
"""If a router stops advertising, each kernel deletes the expired route within 30 s (`route.gc_interval`)."""


def remember(known: Mapping[str, bool], observed: Mapping[str, bool]) -> dict[str, bool]:
    """Updates the last known state of each prerequisite that this node has ever had."""
    return {name: has for name, has in {**known, **observed}.items() if has or name in known}


def find_losses(known: Mapping[str, bool], expected: Container[str]) -> Iterator[Evidence]:
    """Yields the evidence for each lost prerequisite, given those that this node should have."""
    for name, fault in _LOSSES.items():
        if known.get(name) is False and name in expected:
            yield Evidence(fault._replace(needs=name), _CONFIRM_S.get(name))
