"""
Decides which members this node probes and when, and extracts their addresses.

This module performs no I/O.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from weaveipam.core.protocol.requests.remote import MemberReport, MemberResponses, SilentMember
from weaveipam.core.protocol.requests.status import MemberView
from weaveipam.core.protocol.values import MemberState
from weaveipam.routing.check.partners import choose_partners

SETTLED_S = 20.0
"""Seconds for which a member must have been alive before it is blamed, because it may still be booting."""
PAUSE_S, PAUSE_MAX_S = 30.0, 600.0
"""The initial and the maximum seconds between two diagnoses of the same members."""


class Suspects:
    """
    Decides when to diagnose the members whose continuous probes keep failing.

    A diagnosis may need temporary pool addresses, so it becomes rare while it finds no loss.
    """

    def __init__(self) -> None:
        self.down: tuple[str, ...] = ()
        """The failing members that are dead or have left."""
        self._names: tuple[str, ...] = ()
        self._diagnosed_at, self._pause_s = -math.inf, 0.0

    def take_due(self, failing: Sequence[SilentMember], now: float, *, has_losses: bool) -> tuple[str, ...]:
        """Returns the members to diagnose now. `has_losses` is whether the last diagnosis found any."""
        running = {member.peer.name for member in failing if member.state <= MemberState.SUSPECT}
        self.down = tuple(member.peer.name for member in failing if member.peer.name not in running)
        names = tuple(member.peer.name for member in failing if _is_settled(member))
        if names != self._names:
            self._names, self._pause_s = names, 0.0
        if has_losses:
            self._pause_s = min(self._pause_s, PAUSE_S)
        if now < self._diagnosed_at + self._pause_s:
            return ()
        self._diagnosed_at, self._pause_s = now, min(max(2 * self._pause_s, PAUSE_S), PAUSE_MAX_S)
        return names


def _is_settled(member: SilentMember) -> bool:
    return member.state is MemberState.ALIVE and member.since_s >= SETTLED_S


def choose_targets(members: Sequence[MemberView]) -> list[str]:
    """Returns the members that this node probes for `check --network`. `members` must be sorted by name."""
    alive = [member for member in members if member.is_self or member.state is MemberState.ALIVE]
    names = list(dict.fromkeys(member.peer.name for member in alive if not member.removed))
    return choose_partners(names, next((member.peer.name for member in alive if member.is_self), ""))


def targets_of(responses: MemberResponses) -> Iterator[dict[str, object]]:
    """Converts the responses to a `Depth.ADDRESSES` inspection to probe targets for the routes process."""
    for response in responses.responses:
        name, report = response.peer.name, response.response
        network = report.network if isinstance(report, MemberReport) else None
        if network is None:
            yield _target(name, skipped=f"{name} has not reported its network")
        elif not network.routes:
            yield _target(name, skipped=f"weaveipam routes does not run on {name}")
        elif any(finding.kind == "forwarding-off" for finding in network.findings):
            yield {**_target(name, network.addresses), "forwards": False}
        else:
            yield _target(name, network.addresses)
    for member in responses.silent:
        target = _target(member.peer.name, skipped=f"{member.peer.name} is not responding")
        yield {**target, "silent": _is_settled(member)}


def _target(name: str, addresses: Sequence[str] = (), skipped: str = "") -> dict[str, object]:
    return {"node": name, "addresses": list(addresses), "skipped": skipped}
