"""
Detects a network that drops this node's packets from Service addresses.

Port security in a cloud or hypervisor, and dynamic ARP inspection in a switch, accept only a node's own
address. A probe from a Service address redirects its receiver, so only the holder may send one. Once the
addresses have left, the evidence can therefore only expire, which takes longer each time.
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
        peers: dict[tuple[str, Address], list[tuple[Address, str]]] = {}
        for it in targets:
            if it.node and isinstance(it.source, IPv4Address):
                peers.setdefault((it.device, it.source), []).append((it.address, it.hardware))
        for (device, own), found in peers.items():
            state = self._links.setdefault(device, _LinkState())
            if now >= state.due_at and (held := held_on(device, own)):
                state.due_at = now + INTERVAL_S
                yield ProbeFilter(device, state.choose_sample(held), own, dict(found[:_PEERS_MAX]))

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
