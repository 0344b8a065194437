"""Chooses the members to which this node sends probes, and finds out their addresses. Without I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaveipam.core.protocol.requests.remote import MemberReport, MemberResponses
from weaveipam.core.protocol.requests.status import MemberView
from weaveipam.core.protocol.values import MemberState

TARGETS_MAX = 6
"""With one node more than this, each still tries all others."""


def choose(members: Sequence[MemberView]) -> list[str]:
    """
    The names of this node and of its targets, if `members` are sorted by name.

    The targets are its neighbours in that order, and some far from it, which are likely to be in other zones.
    All nodes choose by this rule, so each is tried by as many others, and each pair in both directions.
    """
    living = [member for member in members if member.is_self or member.state is MemberState.ALIVE]
    names = list(dict.fromkeys(member.peer.name for member in living if not member.removed))
    me = next((member.peer.name for member in living if member.is_self), None)
    if me not in names:
        return []
    if len(names) <= TARGETS_MAX + 1:
        return names
    at, count = names.index(me), len(names)
    steps = (0, 1, max(2, count // 5), max(3, 2 * count // 5))
    return sorted({names[(at + sign * step) % count] for step in steps for sign in (1, -1)})


def targets_of(responses: MemberResponses, me: str) -> Iterator[dict[str, object]]:
    """The targets as the routes process takes them, from the answers to `Depth.ADDRESSES`."""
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
        yield _target(member.peer.name, skipped=f"{member.peer.name} does not answer")


def _target(name: str, addresses: Sequence[str] = (), skipped: str = "") -> dict[str, object]:
    return {"node": name, "addresses": list(addresses), "skipped": skipped}
