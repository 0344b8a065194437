"""
Decides when to probe the neighbours on one layer 2 segment, and what their responses mean.

If a neighbour stops responding, either it has failed or this host has lost its own connection. To tell the
two cases apart, the host probes two kinds of neighbour:

- *Watched* nodes are those whose failure this host has to detect. One that stops responding becomes *silent*.
- *Witnesses* are normally a third node and the gateway. If they stop responding too, this host is *isolated*.

Probes are sent in *rounds*. A neighbour's *waiting time* is how long it has failed to respond. It is the sum
of the scheduled pauses between rounds rather than clock time, so that a delay in this process cannot make a
neighbour look silent.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from weaveipam.routing.model import Address


class Pace(NamedTuple):
    """The schedule for one kind of probe."""

    probe_times_ms: tuple[int, ...]
    """
    The waiting times, in milliseconds, at which an unresponsive neighbour is probed again.

    The first value is also the normal interval between rounds. At the last value, the neighbour becomes
    silent.
    """
    may_be_filtered: bool = False
    """Whether a firewall can start to drop these probes, so that missing responses alone prove little."""


STEADY = Pace((1000, 1500, 2000, 2500, 2600))
"""The default pace, which tolerates a gap of 2.5 seconds. It costs two probes and two replies per second."""
FAST = Pace((300, 400, 500, 800, 1100, 1400, 1700, 2000, 2300, 2500, 2600))
"""The pace for nodes with an address from a `fast_failover` pool. It stays below 15 packets a second."""
PINGS = Pace((5000, 6000, 7000, 8000, 9000, 10_000), may_be_filtered=True)
"""The pace of pings, which detect a node that is up but drops IP packets."""
QUIET_MS = 500
"""Milliseconds without a response after which a node is *quiet*, and loses its `fast_failover` addresses."""
WITNESS_S = 60.0
"""Seconds between probes of a witness while the watched nodes respond."""
RECOVERY_MS = 10_000
"""
The maximum milliseconds for which this host still counts as isolated after responses have resumed.

The delay gives gossip time to catch up. After a shorter isolation, the delay is only as long as the
isolation.
"""
SOLE_SURVIVOR_MS = 120_000
"""
Milliseconds without any response after which this host concludes that all other nodes have failed.

This applies only if the host has no responsive gateway as a witness. Until then, it considers itself
isolated.
"""
FILTERED_MS = 90_000
"""Milliseconds without a response after which probes that `may_be_filtered` are assumed to be filtered."""


@dataclass(slots=True)
class _Neighbour:
    """The probe state of one neighbour."""

    waited_ms: int = 0
    """For how many milliseconds the neighbour has failed to respond."""
    has_responded: bool = False
    """Whether the neighbour has ever responded. It is reset if its probes seem to be filtered."""
    probed_at: float = -math.inf
    unheard_ms: int = 0
    """Like `waited_ms`, but including the rounds that prove nothing about the neighbour."""


class SegmentWatch:
    """
    The failure detector for one segment and one kind of probe.

    Every round probes the watched nodes and, if none of them has responded, the witnesses too. If the
    witnesses do not respond either, this host is the one that is isolated, so it declares no neighbour
    silent.
    """

    def __init__(self) -> None:
        self._neighbours: dict[Address, _Neighbour] = {}
        self._watched: list[Address] = []
        self._probed: list[Address] = []
        self._pace = STEADY
        self._pause_ms = self._isolated_ms = self._alone_ms = 0
        self.gateway: Address | None = None
        """The gateway, which responds even if all other nodes lose power. Set it before calling `round`."""
        self.due_at = -math.inf
        """When to call `round` next."""

    @property
    def state(self) -> object:
        """Everything that the other properties depend on. It is constant on a healthy segment."""
        waits = [(key, it.waited_ms, it.unheard_ms, it.has_responded) for key, it in self._neighbours.items()]
        return waits, self._watched, self._pace, self.gateway, self.is_isolated

    @property
    def is_isolated(self) -> bool:
        """Whether this host seems isolated, because all neighbours stopped responding. See `RECOVERY_MS`."""
        return self._isolated_ms > 0

    @property
    def has_lost_gateway(self) -> bool:
        """Whether the gateway has responded in the past, but not to the last probe."""
        state = self._neighbours.get(self.gateway) if self.gateway else None
        return state is not None and state.has_responded and state.waited_ms > 0

    @property
    def responding(self) -> list[Address]:
        """The watched nodes that have responded at least once, and are not silent."""
        return self._waited_for(0, self._pace.probe_times_ms[-1])

    @property
    def quiet(self) -> list[Address]:
        """The watched nodes that have been unresponsive for `QUIET_MS`, but are not silent yet."""
        return self._waited_for(QUIET_MS, FAST.probe_times_ms[-1]) if self._pace == FAST else []

    @property
    def silent(self) -> list[Address]:
        """
        The watched nodes that have stopped responding.

        A node that has never responded is not included, because the network may drop all probes to it.
        """
        return self._waited_for(self._pace.probe_times_ms[-1], math.inf)

    @property
    def unheard(self) -> list[Address]:
        """The neighbours that do not respond, whoever is at fault, and even if they never did."""
        limit_ms = self._pace.probe_times_ms[-1]
        return [address for address, state in self._neighbours.items() if state.unheard_ms >= limit_ms]

    @property
    def heard(self) -> list[Address]:
        """The neighbours that have responded, and are not `unheard`."""
        unheard = self.unheard
        return [key for key, state in self._neighbours.items() if state.has_responded and key not in unheard]

    def _waited_for(self, least_ms: int, below_ms: float) -> list[Address]:
        """Returns the watched nodes that once responded, and whose waiting time is within the given range."""
        heard = (address for address in self._watched if self._neighbours[address].has_responded)
        return [address for address in heard if least_ms <= self._neighbours[address].waited_ms < below_ms]

    def round(
        self, targets: Mapping[Address, bool], pace: Pace, responders: Collection[Address], now: float
    ) -> list[Address]:
        """
        Finishes the current round, and returns the neighbours to probe in the next one.

        Args:
            targets: The address of each neighbour, with True for a watched node and False for a witness.
            pace: The schedule for the next round.
            responders: The addresses that have responded since the last call.
            now: The current time in seconds.
        """
        self._pace, last_ms = pace, pace.probe_times_ms[-1]
        self._neighbours = {address: self._neighbours.get(address) or _Neighbour() for address in targets}
        self._watched = [address for address in targets if targets[address]]
        is_counted = self._record_responses(targets.keys() & responders)
        is_alone = not any(address in responders for address in self._watched)
        # When a watched node is halfway to becoming silent, also probe the gateway. Its response shows that
        # this host is on the working side of a network partition, before it takes over any addresses.
        probes_gateway = self.has_lost_gateway or bool(self._waited_for(last_ms // 2, last_ms))
        # Watched nodes are probed in every round. A witness is probed only if its response is needed now, if
        # it has just missed a probe, or if its periodic probe is due.
        self._probed = [
            address
            for address, state in self._neighbours.items()
            if targets[address]
            or is_alone
            or (probes_gateway and address == self.gateway and not pace.may_be_filtered)
            or 0 < state.waited_ms < last_ms
            or now >= state.probed_at + WITNESS_S
        ]
        for address in self._probed:
            self._neighbours[address].probed_at = now
        waits = [self._neighbours[address].waited_ms for address in self.responding if is_counted]
        # Pause until the first neighbour's waiting time reaches its next scheduled probe.
        self._pause_ms = min(
            probe_time - wait
            for wait in (0, *waits)
            for probe_time in pace.probe_times_ms
            if probe_time > wait
        )
        self.due_at = now + self._pause_ms / 1000
        return self._probed

    def _record_responses(self, responders: Collection[Address]) -> bool:
        """
        Adds the last pause to the waiting times of the neighbours that did not respond.

        Returns False, and leaves those times unchanged, if the round proves nothing about the neighbours
        because this host may be isolated or its probes filtered.
        """
        neighbours, pace = self._neighbours, self._pace
        for address, state in neighbours.items():
            if address in responders:
                state.unheard_ms = 0
            elif address in self._probed:
                state.unheard_ms += self._pause_ms
        # The neighbours that should have responded, because they did before and are not silent yet.
        expected = {
            address
            for address, state in neighbours.items()
            if state.has_responded and state.waited_ms < pace.probe_times_ms[-1]
        }
        none_responded = not responders and expected.issubset(self._probed)
        self._alone_ms = self._alone_ms + self._pause_ms if none_responded else 0
        is_sole_survivor = (
            self._alone_ms > SOLE_SURVIVOR_MS and self.gateway not in expected and not pace.may_be_filtered
        )
        # If several neighbours fail together, the fault is more likely on this host's side.
        if none_responded and not is_sole_survivor and len(neighbours if self.is_isolated else expected) > 1:
            self._isolated_ms = min(self._isolated_ms + self._pause_ms, RECOVERY_MS)
            return False
        self._isolated_ms = max(self._isolated_ms - self._pause_ms, 0)
        if none_responded and pace.may_be_filtered:
            return False
        for address, state in neighbours.items():
            if address in responders:
                state.waited_ms, state.has_responded = 0, True
            elif address in self._probed:
                state.waited_ms += self._pause_ms
                state.has_responded &= not pace.may_be_filtered or state.waited_ms < FILTERED_MS
        return True
