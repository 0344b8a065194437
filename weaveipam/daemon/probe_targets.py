"""
Chooses the members that this node probes for `weaveipam check --network`, and extracts their addresses.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaveipam.core.protocol.requests.remote import MemberReport, MemberResponses
from weaveipam.core.protocol.requests.status import MemberView
from weaveipam.core.protocol.values import MemberState

TARGETS_MAX = 6
"""The most members that one node probes. In a cluster of up to seven nodes, each probes all the others."""


def choose_targets(members: Sequence[MemberView]) -> list[str]:
    """
    Returns the names of this node and of the members that it probes. `members` must be sorted by name.

    The targets are the two members next to this node in that order, and a few distant ones, which are likely
    to be in other zones. All nodes use the same rule, so every node is probed equally often, and every chosen
    pair is probed in both directions.
    """
    alive = [member for member in members if member.is_self or member.state is MemberState.ALIVE]
    names = list(dict.fromkeys(member.peer.name for member in alive if not member.removed))
    me = next((member.peer.name for member in alive if member.is_self), None)
    if me not in names:
        return []
    if len(names) <= TARGETS_MAX + 1:
        return names
    index, count = names.index(me), len(names)
    # The distances in both directions: this node, its neighbours, and a fifth and two fifths of the list.
    steps = (0, 1, max(2, count // 5), max(3, 2 * count // 5))
    return sorted({names[(index + sign * step) % count] for step in steps for sign in (1, -1)})


def targets_of(responses: MemberResponses, me: str) -> Iterator[dict[str, object]]:
    """Converts the responses to a `Depth.ADDRESSES` inspection to probe targets for the routes process."""
    for response in responses.responses:
        name, report = response.peer.name, response.response
        network = report.network if isinstance(report, MemberReport) else None
        if name == me:
            continue
        if network is None:
            yield _target(name, skipped=f"{name} runs an earlier release")
        elif not network.routes:
            yield _target(name, skipped=f"weaveipam routes does not run on {name}")
        else:
            yield _target(name, network.addresses)
    for member in responses.silent:
        yield _target(member.peer.name, skipped=f"{member.peer.name} is not responding")


def _target(name: str, addresses: Sequence[str] = (), skipped: str = "") -> dict[str, object]:
    return {"node": name, "addresses": list(addresses), "skipped": skipped}
