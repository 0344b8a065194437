"""
Decides when this host takes a local address, and when it lets go. Without I/O.

The daemon's choice says where an address belongs. Probes for the address show where it is.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from weaveipam.routing.model import Address
from weaveipam.routing.services.choice import Choice

PROBES = 3
GAP_S = 0.06
"""Seconds that each probe waits for an answer."""
AGAIN_S = (0.5, 5.0)
"""Least and most seconds between two rounds of probes. The pause grows with the time since the first one."""
PATIENCE_S = 2.6
"""Seconds for which a node that this host waits for may fail to answer, unless the address is fast."""
OVERLAP_S = 2.0
"""Least seconds for which a node keeps an address that moves. Meanwhile the next one tells the neighbours."""


@dataclass(slots=True)
class _Probe:
    began_at: float
    due_at: float
    is_held: bool
    sent: int = 0
    """Probes that were sent in this round."""
    unanswered_at: float = math.inf
    """When the first probe after the last answer was sent."""
    is_free: bool = False


class Steps(NamedTuple):
    """What the host does now."""

    ask: list[Address]
    """It sends a probe for each."""
    hold: set[Address]
    """It adds or renews these."""
    leaving: set[Address]
    """It keeps these, but does not renew them. It removes all others."""
    retell: set[Address]
    """It tells the neighbours of these again, because a second holder has let go."""
    due_at: float


class Claims:
    """The local addresses that this host has, or is chosen for."""

    def __init__(self) -> None:
        self._probes: dict[Address, _Probe] = {}
        self._leaving: dict[Address, float] = {}
        """When the overlap of each address ends."""
        self.conflicts: dict[Address, str] = {}
        """The addresses that another host answers for, with its hardware address."""

    @property
    def awaited(self) -> list[Address]:
        """The addresses whose last probe may still get an answer."""
        return [address for address, probe in self._probes.items() if probe.sent]

    def step(
        self,
        choices: Collection[Choice],
        held: Collection[Address],
        unprobed: Collection[Address],
        responses: Mapping[Address, str],
        now: float,
    ) -> Steps:
        """
        Notes the answers, and decides.

        Args:
            choices: The daemon's answer to a report with the present `conflicts`.
            held: The addresses that the host has.
            unprobed: Those for which it may not or cannot send probes.
            responses: To the probes since the last call.
            now: The time.
        """
        reported = set(self.conflicts)
        moving = (choice.address for choice in choices if choice.node and not choice.here)
        self._leaving = {key: self._leaving.get(key, now + OVERLAP_S) for key in moving if key in held}
        probed = [choice for choice in choices if choice.address not in unprobed and self._asks(choice, held)]
        self._probes = {choice.address: self._probe_of(choice.address, held, now) for choice in probed}
        self.conflicts = {key: found for key, found in self.conflicts.items() if key in self._probes}
        ask = [
            choice.address for choice in probed if self._advance(choice, responses.get(choice.address), now)
        ]
        # If the daemon says `here` in spite of a conflict, the other host is a node that must let go.
        unclear = {key for key, probe in self._probes.items() if not (probe.is_free or probe.is_held)}
        hold = {choice.address for choice in choices if choice.here} - (unclear - reported)
        untaken = self._probes.keys() - self.conflicts.keys()
        overlaps = {key: until for key, until in self._leaving.items() if now < until}
        return Steps(
            ask,
            hold,
            leaving=overlaps.keys() | (self._leaving.keys() & untaken),
            retell=hold.intersection(held, reported, untaken),
            due_at=min([math.inf, *overlaps.values(), *(probe.due_at for probe in self._probes.values())]),
        )

    def _asks(self, choice: Choice, held: Collection[Address]) -> bool:
        if choice.address in held:
            return choice.rechecks or choice.address in self.conflicts or choice.address in self._leaving
        return choice.device is not None

    def _probe_of(self, address: Address, held: Collection[Address], now: float) -> _Probe:
        probe = self._probes.get(address)
        if probe is None or (probe.is_held and address not in held):
            probe = _Probe(now, now, is_held=False)
        probe.is_held = address in held
        return probe

    def _advance(self, choice: Choice, response: str | None, now: float) -> bool:
        """Returns whether a probe is due."""
        probe = self._probes[choice.address]
        if probe.sent and response is not None:
            self.conflicts[choice.address] = response
            probe.is_free, probe.unanswered_at = False, math.inf
        elif now < probe.due_at:
            return False
        elif probe.sent < PROBES:
            probe.sent, probe.due_at = probe.sent + 1, now + GAP_S
            probe.unanswered_at = min(probe.unanswered_at, now)
            return True
        elif not _waits(choice, probe) or now >= probe.unanswered_at + PATIENCE_S:
            self.conflicts.pop(choice.address, None)
            probe.is_free = True
        is_calm = probe.is_free and probe.is_held and choice.here
        pause_s = AGAIN_S[1] if is_calm else min(max(AGAIN_S[0], (now - probe.began_at) / 100), AGAIN_S[1])
        probe.sent, probe.due_at = 0, now + pause_s
        return False


def _waits(choice: Choice, probe: _Probe) -> bool:
    """Whether a gap in the answers of the node that has the address must move nothing."""
    return bool(choice.node) and not (choice.here or choice.is_fast or probe.is_held)
