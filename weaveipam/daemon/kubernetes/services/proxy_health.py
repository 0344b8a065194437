"""
Decides from kube-proxy's health checks which Services this node can still serve. This module performs no I/O.

The rules of a failed kube-proxy stay in the kernel and keep forwarding. They are *outdated* only for the
Services that have changed since kube-proxy last worked.

A node *declines* an address by publishing a failure for it, which the election of every release respects.
Once another node holds the address, that node is the incumbent, and the failure is withdrawn.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from ipaddress import ip_address
from typing import Literal, NamedTuple, TypeAlias

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.node_profile import CONFLICTS_MAX, Address, NodeProfile
from weaveipam.daemon.kubernetes.services.model import AnnouncedService, NodeChoice

Response: TypeAlias = Literal["healthy", "closed", "hung", "stuck"]
"""The result of a health check. `stuck` means that kube-proxy itself reports that it cannot apply changes."""

KIND = "kube-proxy-down"
POLL_S = 2.0
"""Seconds between health checks."""
UNHEALTHY_S = 10.0
"""Seconds of failed checks after which other nodes are told, so that they move no address to this one."""
DOWN_S = 45.0
"""Seconds of failed checks after which kube-proxy counts as down. Replacing its pod takes less time."""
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
_DETAIL = (
    "kube-proxy on {node} {symptom}, so that node does not follow changes to Services. Nodes with a healthy "
    "kube-proxy take over each Service address whose rules are missing or outdated. See the log of "
    "kube-proxy, and restart it. If you have removed kube-proxy or moved its health port, delete the file "
    "kube-proxy in the daemon's data directory, and restart the weaveipam pod"
)


class ProxyStatus(NamedTuple):
    """The state of this node's kube-proxy. The default stands for a node without one."""

    is_healthy: bool = False
    """Whether kube-proxy works, or has failed for less than `UNHEALTHY_S`."""
    is_failing: bool = False
    """Whether the latest check has failed, so that the node should take no new address."""
    is_down: bool = False
    """Whether the checks have failed for `DOWN_S`, so that addresses may move."""
    outdated: frozenset[str] = frozenset()
    """The names of the Services whose rules are outdated."""

    def decline(self, choices: Iterable[tuple[NodeChoice, bool]], own: NodeProfile) -> dict[Address, str]:
        """
        Returns the failures that a node with a failing kube-proxy adds to its profile `own`.

        `choices` come from `ElectionResults.substitutable`. All daemons must know which layer 2 addresses
        are declined, so those that do not fit into the profile wait until the first ones have moved.
        """
        layer2, remote = [], []
        for choice, was_here in choices:
            address = ip_address(choice.address)
            is_broken = address.version in own.local.unproxied or not self.outdated.isdisjoint(
                choice.services
            )
            if address in own.failures:
                continue
            if choice.mode == "remote":
                if is_broken and (self.is_down or not was_here):
                    remote.append(address)
            elif address not in own.local.held or (is_broken and self.is_down):
                layer2.append(address)
        room = max(CONFLICTS_MAX - len(own.failures), 0)
        return dict.fromkeys((*layer2[:room], *remote), "its kube-proxy has failed")


class ProxyHealth:
    """
    The history of kube-proxy's health checks, and of the changes that it had to apply.

    `stored` is the last value of `memory` in the previous process, and `now` is the time of the start.
    """

    def __init__(self, stored: Collection[str] | None, now: float) -> None:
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
            is_healthy=self._healthy_at > -math.inf and failed_s < UNHEALTHY_S,
            is_failing=is_failing,
            is_down=is_failing and failed_s >= DOWN_S,
            outdated=self._find_outdated(),
        )

    @property
    def memory(self) -> frozenset[str] | None:
        """The outdated Services, to be stored across restarts. None if kube-proxy has never responded."""
        return self._find_outdated() if self._was_present or self._has_responded else None

    def _find_outdated(self) -> frozenset[str]:
        if self._failing_since == math.inf and (self._has_responded or not self._was_present):
            return frozenset()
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
        if response == "stuck":
            self._lag_s = STUCK_S

    def findings(self, node: str, *, is_used_elsewhere: bool) -> list[Problem]:
        """
        Returns a finding if kube-proxy is down.

        If its port has been closed since this daemon started, and no other node has a healthy kube-proxy
        either, the cluster has presumably replaced kube-proxy.
        """
        is_removed = self._response == "closed" and not (self._has_responded or is_used_elsewhere)
        if is_removed or not self.status.is_down:
            return []
        return [Problem(KIND, _DETAIL.format(node=node, symptom=_SYMPTOMS[self._response]))]


def _rule_inputs(service: AnnouncedService) -> object:
    """Returns the part of a Service that kube-proxy's rules depend on."""
    addresses = {entry.address for entry in service.addresses}
    return addresses, service.is_local, {*(service.ports or ())}, service.backends
