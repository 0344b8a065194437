"""
Decides from a proxy's health checks which Services this node can still serve. This module performs no I/O.

The *proxy* is kube-proxy or, on a node without it, the Cilium agent. The rules of a failed proxy stay in the
kernel and keep forwarding. They are *outdated* only for the Services that have changed since it last worked.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Container, Iterable, Mapping
from typing import Literal, NamedTuple, TypeAlias

from weaveipam.core.protocol.fitness import CILIUM, KUBE_PROXY, PROXY_DOWN, Fault
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.verdict import Evidence

Response: TypeAlias = Literal["healthy", "closed", "hung", "stuck"]
"""The result of a health check. `stuck` means that the proxy itself reports that it cannot apply changes."""

POLL_S = 2.0
"""Seconds between health checks."""
UNHEALTHY_S = 10.0
"""Seconds of failed checks after which other nodes are told, so that they move no address to this one."""
DOWN_S = 45.0
"""Seconds of failed checks after which the proxy counts as down. Replacing its pod takes less time."""
RECOVERY_S = 10.0
"""Seconds of passed checks that end a failure, because a crashing kube-proxy passes some after each start."""
SYNC_S = 1.0
"""Seconds that a healthy kube-proxy may wait before it applies a change: its default `minSyncPeriod`."""
STUCK_S = 65.0
"""Seconds for which a stuck kube-proxy still passes its checks: twice its default `syncPeriod`, and a bit."""
_SYMPTOMS: Mapping[Response, str] = {
    "closed": "has closed its health port",
    "hung": "does not respond on its health port",
    "stuck": "reports that it cannot update its rules",
}
_TITLES = {KUBE_PROXY: "kube-proxy", CILIUM: "Cilium agent"}


class ProxyStatus(NamedTuple):
    """The state of a proxy on this node. The default stands for a node without one."""

    name: str = ""
    """The proxy as a prerequisite, or empty if it has never responded."""
    response: Response = "healthy"
    is_healthy: bool = False
    """Whether the proxy works, or has failed for less than `UNHEALTHY_S`."""
    is_down: bool = False
    """Whether the checks have failed for `DOWN_S`, so that addresses may move."""
    outdated: frozenset[str] = frozenset()
    """The names of the Services whose rules are outdated."""
    has_responded: bool = True
    """Whether the proxy has responded since this daemon started."""

    @property
    def is_failing(self) -> bool:
        """Whether the node is unfit. A quick restart during which no Service changes needs no gossip."""
        return self.response != "healthy" and (bool(self.outdated) or not self.is_healthy)

    def evidence(self, broken: Iterable[str]) -> Evidence:
        """Returns the evidence of a failing proxy, for which the node should give up `broken` addresses."""
        why = f"does not follow changes to Services, because its {_TITLES[self.name]} "
        fault = Fault(
            PROXY_DOWN, why + _SYMPTOMS[self.response], addresses=frozenset(broken), needs=self.name
        )
        return Evidence(fault, confirm_s=0 if self.is_down else math.inf)


def proxy_in_use(proxies: Iterable[ProxyStatus], elsewhere: Container[str]) -> ProxyStatus:
    """
    Returns the first proxy that this node is supposed to run, given the prerequisites of the other nodes.

    If a proxy's port has been closed since this daemon started, and the proxy is healthy on no other node
    either, the cluster has presumably replaced it.
    """
    for proxy in proxies:
        if proxy.name and (proxy.has_responded or proxy.response != "closed" or proxy.name in elsewhere):
            return proxy
    return ProxyStatus()


class ProxyHealth:
    """
    The history of a proxy's health checks, and of the changes that it had to apply.

    `stored` is the last value of `memory` in the previous process, and `now` is the time of the start.
    """

    def __init__(self, name: str, stored: Collection[str] | None, now: float) -> None:
        self._name = name
        self._was_present = stored is not None
        self._has_responded = False
        self._response: Response = "healthy"
        self._changed_at = dict.fromkeys(stored or (), now)
        """When each Service last changed in a way that needs new rules."""
        self._healthy_at = self._failed_at = -math.inf
        self._failing_since = math.inf
        self._lag_s = SYNC_S
        """For how long before `_healthy_at` kube-proxy may have left changes unapplied."""

    @property
    def status(self) -> ProxyStatus:
        """The input for the election."""
        failed_s, is_failing = self._failed_at - self._failing_since, self._response != "healthy"
        return ProxyStatus(
            self._name if self._was_present or self._has_responded else "",
            self._response,
            is_healthy=self._healthy_at > -math.inf and failed_s < UNHEALTHY_S,
            is_down=is_failing and failed_s >= DOWN_S,
            outdated=self._find_outdated(),
            has_responded=self._has_responded,
        )

    @property
    def memory(self) -> frozenset[str] | None:
        """The Services that may be outdated, to be stored. None if the proxy has never responded."""
        return self._find_unconfirmed() if self._was_present or self._has_responded else None

    def _find_outdated(self) -> frozenset[str]:
        if self._failing_since == math.inf and (self._has_responded or not self._was_present):
            return frozenset()
        return self._find_unconfirmed()

    def _find_unconfirmed(self) -> frozenset[str]:
        """Returns the Services whose last change no passed check has followed."""
        synced_at = self._healthy_at - self._lag_s
        return frozenset(name for name, at in self._changed_at.items() if at >= synced_at)

    def note_services(
        self,
        changes: Mapping[str, AnnouncedService | None],
        known: Mapping[str, AnnouncedService],
        now: float,
    ) -> None:
        """Records the changes to the `known` Services. None stands for a deleted Service."""
        for name, service in changes.items():
            if service is None:
                self._changed_at.pop(name, None)
            elif service.hides_backends:
                self._changed_at[name] = math.inf
            elif name not in known or _rule_inputs(known[name]) != _rule_inputs(service):
                self._changed_at[name] = now

    def note_response(self, response: Response, now: float) -> None:
        """Records the result of a health check. A port that has never responded proves nothing."""
        self._has_responded |= response in {"healthy", "stuck"}
        if not (self._has_responded or self._was_present):
            return
        self._response = response
        if response != "healthy":
            self._failing_since, self._failed_at = min(self._failing_since, now), now
        elif now >= self._failed_at + RECOVERY_S:
            self._failing_since, self._healthy_at, self._lag_s = math.inf, now, SYNC_S
            self._changed_at = {name: at for name, at in self._changed_at.items() if at >= now - STUCK_S}
        if response == "stuck":
            self._lag_s = STUCK_S


def _rule_inputs(service: AnnouncedService) -> object:
    """Returns the part of a Service that kube-proxy's rules depend on."""
    addresses = {entry.address for entry in service.addresses}
    return addresses, service.is_local, {*(service.ports or ())}, service.backends
