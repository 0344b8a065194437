"""
Chooses the electors: the few members that admit new ones, and whose majority decides.

A decision chooses them among the members that take part in it.
"""

from __future__ import annotations

from collections.abc import Collection

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.decisions import ELECTORS_MAX
from weaveipam.core.rules import RULES


def elector_count(member_count: int) -> int:
    """How many electors so many members should have: the largest odd number, up to `ELECTORS_MAX`."""
    return min(ELECTORS_MAX, (member_count - 1) // 2 * 2 + 1)


def choose_electors(
    current: Collection[Peer],
    members: Collection[Peer],
    retired: Collection[Peer],
    leaving_soon: Collection[str],
    away: Collection[Peer] = (),
) -> tuple[Peer, ...]:
    """
    The electors after a decision, sorted.

    Args:
        current: The electors before it.  They stay, but for the retired ones.
        members: The members that can be chosen, and the electors that remain.
        retired: Members that are to be no electors any more.
        leaving_soon: Names of daemons whose hosts will be gone soon.  They are chosen last.
        away: Electors that do not answer.  They stay only if no other member can take their place.
    """
    able = set(members).difference(retired) or set(members)
    staying = sorted(able.intersection(current))
    # Without retired members no place may stay free: the next decision could choose a retired member for it.
    count = min(ELECTORS_MAX, len(able)) if retired else elector_count(len(able.difference(away)))
    ranked = [*staying, *sorted(able.difference(staying))]
    if leaving_soon:
        # More nodes may be replaced soon, so prefer the members that came last.
        ranked.sort(key=lambda member: (member.name in leaving_soon, -member.incarnation))
    ranked.sort(key=lambda member: member in away)
    return tuple(sorted(ranked[: max(count, len(staying))]))


def electors_to_replace(
    names: Collection[str], state: AcceptorState, present: Collection[Peer]
) -> frozenset[Peer]:
    """
    The members to replace as electors before their hosts are gone; empty if that would not help.

    Args:
        names: Names of the daemons whose hosts will be gone soon.
        state: The state of this member.
        present: All members that can be reached, and this one.
    """
    known = state.roster.union(state.electors, present)
    leaving = frozenset(member for member in known if member.name in names)
    needed = state.roster.union(state.electors) - state.config.removed_peers
    if leaving.isdisjoint(state.electors) or not (state.config.by_majority or needed <= set(present)):
        return frozenset()  # a decision would wait for the missing members, and delay new ones
    staying = set(present) - leaving
    replaced = len(staying) >= len(state.electors)
    # If fewer stay, the members soon add electors again.  That helps if most of all electors stay.
    count = elector_count(len(present))
    lost = state.electors - staying
    rescued = 2 * min(len(staying), count) > count and not RULES.electors_suffice(lost, state.electors)
    return leaving if replaced or rescued else frozenset()
