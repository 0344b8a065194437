"""
Detects a network that drops this node's packets from Service addresses.

Port security in a cloud or hypervisor, and dynamic ARP inspection in a switch, accept only a node's own
address. A probe from a Service address redirects its receiver, so only the holder may send one. Once the
addresses have left, the evidence can therefore only expire, which takes longer each time.

A network that allows the Service addresses may still drop forwarded packets, whose source is a client.
`SourceWatch` detects that.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address

from weaveipam.core.protocol.fitness import ADDRESS_FILTERED, Fault
from weaveipam.routing.model import Address
from weaveipam.routing.services.messages import ProbeFilter
from weaveipam.routing.services.node_probe import Target

INTERVAL_S = 8.0
"""The minimum seconds between two probes of a link. They follow the periodic reads of the host."""
MEMORY_S = (300.0, 3600.0)
"""The first and the longest time for which evidence lasts. Each expiry doubles it."""
SAMPLE_MAX = 4
"""The most addresses in a probe. If all are dropped, the link counts as broken for any address."""
FOREIGN = IPv4Address("192.0.0.8")
"""The dummy address of RFC 7600, which no host has and no filter allows."""
SOURCE_RETRY_S, SOURCE_INTERVAL_S = 30.0, 3600.0
"""Seconds between probes from `FOREIGN` that prove nothing, and between those that do."""
_PEERS_MAX = 2
_WHY = "is behind a filter on {} that drops its packets from Service addresses, such as {}"


@dataclass(slots=True)
class _LinkState:
    due_at: float = -math.inf
    passed: set[Address] = field(default_factory=set)
    """The held addresses that have passed a probe in this round."""
    dropped: Collection[Address] = ()
    """The result of the latest probe. It is evidence only if the next probe agrees."""
    fault: Fault | None = None
    expires_at: float = math.inf
    memory_s: float = MEMORY_S[0]

    def choose_sample(self, held: Sequence[Address]) -> list[Address]:
        """Returns the newest address that has not passed yet, and a few others. `held` is oldest first."""
        self.passed.intersection_update(held)
        if self.passed.issuperset(held):
            self.passed.clear()
        first = max(index for index, address in enumerate(held) if address not in self.passed)
        spread = (held[(first + n * len(held) // SAMPLE_MAX) % len(held)] for n in range(SAMPLE_MAX))
        return [*dict.fromkeys(spread)]


class FilterWatch:
    """Schedules the probes for port security, and remembers their results."""

    def __init__(self) -> None:
        self._links: dict[str, _LinkState] = {}

    @property
    def evidence(self) -> list[Fault]:
        """The faults of the links that are behind a filter."""
        return [state.fault for state in self._links.values() if state.fault]

    def step(
        self, targets: Iterable[Target], held_on: Callable[[str, Address], Sequence[Address]], now: float
    ) -> Iterator[ProbeFilter]:
        """Yields the due probes. `held_on` maps a device and its own address to the Service addresses."""
        for state in self._links.values():
            if now >= state.expires_at:
                state.fault, state.dropped, state.expires_at = None, (), math.inf
                state.memory_s = min(2 * state.memory_s, MEMORY_S[1])
        for (device, own), peers in _peers_by_link(targets).items():
            state = self._links.setdefault(device, _LinkState())
            # A peer that returns with an address on its interface ignores probes from it, until one yields.
            if state.dropped and not state.fault and not {*state.dropped}.issubset(held_on(device, own)):
                state.dropped = ()
            if now >= state.due_at and (held := held_on(device, own)):
                state.due_at = now + INTERVAL_S
                yield ProbeFilter(device, state.choose_sample(held), own, peers)

    def note_result(self, probe: ProbeFilter, dropped: Collection[Address], now: float) -> bool:
        """Takes the result of a probe. Returns whether packets pass again."""
        state = self._links[probe.device]
        before, state.dropped = state.dropped, dropped
        if not dropped:
            state.passed.add(probe.addresses[0])
            # A filter for single addresses is refuted only by one of those.
            if state.fault is None or state.fault.breaks(str(probe.addresses[0]), has_endpoint=True):
                state.fault, state.expires_at, state.memory_s = None, math.inf, MEMORY_S[0]
        elif before:
            # An address that has left would return if the node forgot it.
            known = state.fault.addresses if state.fault else frozenset()
            state.fault = Fault(
                ADDRESS_FILTERED,
                _WHY.format(probe.device, min(map(str, dropped))),
                "broken" if len(dropped) == len(probe.addresses) else "selective",
                probe.device,
                probe.own.version,
                addresses=known.union(map(str, dropped)),
            )
            state.expires_at = now + state.memory_s
        return bool(before) and not dropped


class SourceWatch:
    """Probes whether each link passes this node's packets from a foreign address."""

    def __init__(self) -> None:
        self._due_at: dict[str, float] = {}
        self._unproven: set[str] = set()

    @property
    def passes(self) -> bool:
        """Whether all links that can be probed have passed their latest probe."""
        return not self._unproven

    def step(self, targets: Iterable[Target], now: float) -> Iterator[ProbeFilter]:
        """Yields the due probes."""
        links = _peers_by_link(targets)
        for device in self._unproven.difference(device for device, _ in links):
            self._unproven.remove(device)
            del self._due_at[device]
        for (device, own), peers in links.items():
            if device not in self._due_at:
                self._unproven.add(device)
            if now >= self._due_at.get(device, now):
                self._due_at[device] = now + SOURCE_RETRY_S
                yield ProbeFilter(device, [FOREIGN], own, peers)

    def note_result(self, probe: ProbeFilter, dropped: Collection[Address], now: float) -> None:
        """Takes the result of a probe."""
        self._due_at[probe.device] = now + SOURCE_INTERVAL_S
        self._unproven.discard(probe.device)
        if dropped:
            self._unproven.add(probe.device)


def _peers_by_link(targets: Iterable[Target]) -> dict[tuple[str, Address], dict[Address, str]]:
    """Returns the MAC addresses of a few nodes for each device and its own IPv4 address."""
    links: dict[tuple[str, Address], dict[Address, str]] = {}
    for it in targets:
        if it.node and isinstance(it.source, IPv4Address):
            peers = links.setdefault((it.device, it.source), {})
            if len(peers) < _PEERS_MAX:
                peers[it.address] = it.hardware
    return links
