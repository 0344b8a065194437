"""
Decides when this host adds or removes a layer 2 Service address.

The daemon's election determines which node *should* have an address. To avoid a duplicate IP, the elected
node first uses ARP or NDP probes to check whether another host *does* have it. This module uses the following
terms:

- A *round* is a few probes in quick succession. An address is normally added after a round without response.
- A *conflict* means that another host has responded. Conflicts are reported to the daemon, which takes them
  into account in its next election results.
- An address is *leaving* if this host still has it, although another node has been elected. It stays for an
  *overlap* period and until the new node responds for it, so that some node always serves it.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from weaveipam.routing.model import Address
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.holdings import LIFETIME_S

PROBES_PER_ROUND = 3
"""The number of probes in one round."""
RESPONSE_TIMEOUT_S = 0.06
"""Seconds to wait for a response to each probe."""
ROUND_PAUSE_S = (0.5, 5.0)
"""The minimum and maximum seconds between rounds. The pause grows with the time since the first round."""
GRACE_PERIOD_S = 2.6
"""
Seconds for which the node that currently has an address may be unresponsive before this host takes over.

This grace period does not apply to pools with `fast_failover`.
"""
OVERLAP_S = 2.0
"""The minimum seconds for which a node keeps an address that is moving, while the next node announces it."""


@dataclass(slots=True)
class _Probe:
    """The state of the probing for one address."""

    began_at: float
    """When the first round began."""
    due_at: float
    """When the next probe is due, or the wait for the last probe's response ends."""
    is_held: bool
    """Whether this host has the address."""
    sent: int = 0
    """The number of probes sent in the current round."""
    unanswered_at: float = math.inf
    """When the first probe since the last response was sent, or infinity if none has been sent since."""
    is_free: bool = False
    """Whether the probes have shown that no other host has the address."""


class Steps(NamedTuple):
    """The actions that the host must take now."""

    to_probe: list[Address]
    """The addresses to send a probe for."""
    hold: set[Address]
    """The addresses to add or renew."""
    leaving: set[Address]
    """The addresses to keep during their handover. Addresses in neither `hold` nor `leaving` are removed."""
    reannounce: set[Address]
    """The addresses to announce again with gratuitous ARP, because a conflict over them has just ended."""
    due_at: float
    """When to call `Claims.step` again."""


class Claims:
    """The probing and handover state of the local addresses that this host has, or is elected to announce."""

    def __init__(self) -> None:
        self._probes: dict[Address, _Probe] = {}
        self._leaving: dict[Address, float] = {}
        """For each address that is moving to another node, when its overlap ends."""
        self.conflicts: dict[Address, str] = {}
        """The MAC address of the other host, for each address that another host responds for."""

    @property
    def addresses(self) -> set[Address]:
        """The addresses that are being probed or handed over. The next `step` must include their choices."""
        return {*self._probes, *self._leaving}

    def step(
        self,
        choices: Collection[Choice],
        held: Collection[Address],
        exempt: Collection[Address],
        responses: Mapping[Address, str],
        now: float,
    ) -> Steps:
        """
        Records the responses to probes, and returns what the host must do next.

        Args:
            choices: The daemon's election results. They must take the current `conflicts` into account.
            held: The addresses that the host has.
            exempt: The addresses for which the host must not or cannot send probes.
            responses: The MAC address that has responded for each address since the last call.
            now: The current time in seconds.
        """
        reported = set(self.conflicts)
        moving = (choice.address for choice in choices if choice.node and not choice.here)
        self._leaving = {
            address: self._leaving.get(address, now + OVERLAP_S) for address in moving if address in held
        }
        probed = [
            choice for choice in choices if choice.address not in exempt and self._needs_probing(choice, held)
        ]
        self._probes = {choice.address: self._probe_of(choice.address, held, now) for choice in probed}
        self.conflicts = {
            address: hardware for address, hardware in self.conflicts.items() if address in self._probes
        }
        to_probe = [
            choice.address for choice in probed if self._advance(choice, responses.get(choice.address), now)
        ]
        # Add an address only once the probes show that it is free, unless the daemon has already been told of
        # the conflict. If the daemon still sets `here` in that case, the other host is a node that has lost
        # the election, and will remove the address.
        unverified = {
            address for address, probe in self._probes.items() if not (probe.is_free or probe.is_held)
        }
        hold = {choice.address for choice in choices if choice.here} - (unverified - reported)
        uncontested = self._probes.keys() - self.conflicts.keys()
        # A moving address stays until its overlap ends, and beyond that until the next node responds for it.
        overlaps = {address: until for address, until in self._leaving.items() if now < until}
        # All addresses are renewed together, so the kernel would not end that wait.
        waiting = {address for address, until in self._leaving.items() if now < until + LIFETIME_S}
        return Steps(
            to_probe,
            hold,
            leaving=overlaps.keys() | (waiting & uncontested),
            reannounce=hold.intersection(held, reported, uncontested),
            due_at=min([math.inf, *overlaps.values(), *(probe.due_at for probe in self._probes.values())]),
        )

    def _needs_probing(self, choice: Choice, held: Collection[Address]) -> bool:
        """Returns whether to probe an address: before it is added, and later if another host may have it."""
        if choice.address in held:
            return choice.rechecks or choice.address in self.conflicts or choice.address in self._leaving
        return choice.device is not None

    def _probe_of(self, address: Address, held: Collection[Address], now: float) -> _Probe:
        """Returns the probing state of an address, which starts over if the host has lost the address."""
        probe = self._probes.get(address)
        if probe is None or (probe.is_held and address not in held):
            probe = _Probe(now, now, is_held=False)
        probe.is_held = address in held
        return probe

    def _advance(self, choice: Choice, response: str | None, now: float) -> bool:
        """Advances the probing for one address, and returns whether to send a probe now."""
        probe = self._probes[choice.address]
        if probe.sent and response is not None:
            # Another host has the address, which ends the round.
            self.conflicts[choice.address] = response
            probe.is_free, probe.unanswered_at = False, math.inf
        elif now < probe.due_at:
            # The last probe may still get a response, or the pause between rounds is not over.
            return False
        elif probe.sent < PROBES_PER_ROUND:
            # The round continues with its next probe.
            probe.sent, probe.due_at = probe.sent + 1, now + RESPONSE_TIMEOUT_S
            probe.unanswered_at = min(probe.unanswered_at, now)
            return True
        elif not _waits_for_holder(choice, probe) or now >= probe.unanswered_at + GRACE_PERIOD_S:
            # The whole round got no response, and no grace period is running.
            self.conflicts.pop(choice.address, None)
            probe.is_free = True
        # The round has ended. The pause is 1% of the time spent probing so far, so that a long conflict
        # causes less traffic. An uncontested address that stays on this host gets the longest pause.
        is_settled = probe.is_free and probe.is_held and choice.here
        pause_s = (
            ROUND_PAUSE_S[1]
            if is_settled
            else min(max(ROUND_PAUSE_S[0], (now - probe.began_at) / 100), ROUND_PAUSE_S[1])
        )
        probe.sent, probe.due_at = 0, now + pause_s
        return False


def _waits_for_holder(choice: Choice, probe: _Probe) -> bool:
    """Returns whether the grace period applies, which keeps a short outage from moving an address."""
    return bool(choice.node) and not (choice.here or choice.is_fast or probe.is_held)
