"""Finds out whether this host can forward the connections of an address that has moved here."""

from __future__ import annotations

from collections.abc import Iterable

from weaveipam.core.protocol.fitness import EBPF_DEVICES
from weaveipam.routing.model import IPVS_DEVICE
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.interfaces import KUBE_ROUTER_DEVICE, Interfaces
from weaveipam.routing.services.messages import TryForwarding

RETRY_S = 300.0
"""Seconds before a failed trial is repeated, because the missing modules may have been installed."""
_OTHER_PROXIES = EBPF_DEVICES | {IPVS_DEVICE, KUBE_ROUTER_DEVICE}
"""The devices of Service proxies that have their own table of connections, which conntrack need not match."""


class ForwardingSupport:
    """
    The trials of the forwarding rules.

    A trial loads kernel modules, so it covers only the IP versions that have had a layer 2 address.
    """

    def __init__(self, host: Interfaces) -> None:
        self._host = host
        self._works: dict[int, bool] = {}
        """Whether the kernel has accepted the rules, by IP version."""
        self._due_at: dict[int, float] = {}

    @property
    def is_confirmed(self) -> bool:
        """Whether forwarding is known to work."""
        has_rules = bool(self._works) and all(self._works.values())
        host = self._host
        return has_rules and host.facts.tracks_midstream and not any(map(host.indices.get, _OTHER_PROXIES))

    def step(self, choices: Iterable[Choice], now: float) -> list[TryForwarding]:
        """Takes the choices that have changed, and returns the trials that are due."""
        versions: set[int] = {it.address.version for it in choices if not it.is_routed}
        for version in versions - self._works.keys():
            self._works[version] = False
            self._due_at[version] = now
        due = [version for version, at in sorted(self._due_at.items()) if at <= now]
        for version in due:
            del self._due_at[version]
        return [*map(TryForwarding, due)]

    def note_result(self, trial: TryForwarding, now: float, *, works: bool) -> None:
        """Takes the result of a trial."""
        self._works[trial.version] = works
        if not works:
            self._due_at[trial.version] = now + RETRY_S
