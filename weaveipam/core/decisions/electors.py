"""
Chooses the electors: the few voting members that make decisions and admit new members.

Each decision chooses the next electors among the members that take part in it. Changing the electors is
expensive, because the new electors must receive the replicas of all sticky names and durable allocations. So
an elector stays unless it is about to leave, it is unreachable, or another choice is clearly better.

The choice is based on hints, mainly the `Candidacy` in which each member reports its zone and the state of
its node. A member is `leaving` if its node is cordoned or about to be deleted, and `may_stay` if the node is
merely cordoned. A wrong hint can block decisions, but never makes a decision unsafe.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise

from ring.ring import Peer
from weaveipam.core.protocol.decisions import ELECTORS_MAX
from weaveipam.core.protocol.messages.voting import Candidacy
from weaveipam.core.rules import RULES

RACKS = 3
"""
The number of racks to assume if no zones are known.

The members are sorted by name and divided into this many groups, each of which may fail as a whole.
"""
TOLERANT_MIN = 3
"""The smallest number of electors that tolerates a failure."""


def elector_count(member_count: int) -> int:
    """Returns the ideal number of electors: odd, and at most `member_count` and `ELECTORS_MAX`."""
    return min(ELECTORS_MAX, (member_count - 1) // 2 * 2 + 1)


def next_electors(
    current: frozenset[Peer],
    responding: frozenset[Peer],
    candidacies: Mapping[Peer, Candidacy],
    retired: Collection[Peer] = (),
    unreachable: frozenset[Peer] = frozenset(),
) -> tuple[Peer, ...]:
    """
    Returns the electors after a decision, sorted.

    Electors that have not responded stay, unless the responding electors would then not be a quorum.

    Args:
        current: The electors before the decision, except those that it removes.
        responding: The members that take part in the decision.
        candidacies: The last known candidacy of each member. Any member may be missing.
        retired: Members to treat as leaving, regardless of their candidacies.
        unreachable: Electors that have been unreachable for a long time. They stay only if no other member
            can replace them, and if they do not reduce the number of failures that the others tolerate.
    """
    effective_candidacies = {**candidacies}
    for member in retired:
        effective_candidacies[member] = replace(
            effective_candidacies.get(member, _UNKNOWN), leaving=True, may_stay=False
        )
    chosen = _choose(current, responding | current, effective_candidacies, unreachable - responding)
    if not RULES.is_majority(chosen, responding):
        chosen = _choose(current, responding, effective_candidacies)
    reachable = [member for member in chosen if member in responding or member not in unreachable]
    for base in (reachable, chosen):  # a cordoned member is a better elector than an unreachable one
        if len(base) < TOLERANT_MIN and (
            extended := _with_cordoned(base, current, responding, effective_candidacies)
        ):
            return extended
    # With an even number of electors, ties depend on the first elector. Add a leaving member to make the
    # number odd, provided that the others still form a quorum without it.
    leaving = {
        member
        for member in responding.difference(chosen)
        if effective_candidacies.get(member, _UNKNOWN).leaving
    }
    if len(chosen) % 2 or not leaving:
        return chosen
    odd = tuple(sorted((*chosen, min(leaving, key=lambda member: (member not in current, member)))))
    return odd if RULES.is_majority(odd, responding - leaving) else chosen


def _with_cordoned(
    chosen: Collection[Peer],
    current: Collection[Peer],
    responding: Collection[Peer],
    candidacies: Mapping[Peer, Candidacy],
) -> tuple[Peer, ...]:
    """
    Adds cordoned members until the electors tolerate a failure. Returns () if there are too few of them.

    Cordoned electors are less risky than a single elector. If the cordoned nodes are all deleted, the
    controller recovers automatically by listing the remaining members. If a single elector fails, all
    decisions are blocked until an operator intervenes.
    """
    others = {member: candidacies.get(member, _UNKNOWN) for member in responding if member not in chosen}
    if not any(candidacy.may_stay for candidacy in others.values()):
        return ()
    eligible = (member for member, candidacy in others.items() if candidacy.may_stay or not candidacy.leaving)
    best = sorted(eligible, key=lambda member: (others[member].leaving, member not in current, member))
    extended = (*chosen, *best)[:TOLERANT_MIN]
    return tuple(sorted(extended)) if len(extended) == TOLERANT_MIN else ()


def _choose(
    current: Collection[Peer],
    members: Collection[Peer],
    candidacies: Mapping[Peer, Candidacy],
    unreachable: Collection[Peer] = (),
) -> tuple[Peer, ...]:
    """Chooses electors among `members`, and keeps the current electors unless a new selection is better."""
    responding = set(members).difference(unreachable)
    leaving = {member for member, candidacy in candidacies.items() if candidacy.leaving}
    if responding <= leaving:
        leaving = set()  # even if all members are leaving, some must be electors
    remaining = frozenset(current).intersection(members)
    candidates = _Candidates(sorted(responding - leaving), candidacies, remaining)
    # Compare the current electors, topped up to `count`, with a fresh selection. A tie keeps the former.
    count = min(len(candidates.members), max(elector_count(len(candidates.members)), len(remaining)))
    unchanged = candidates.pick(count, remaining.intersection(candidates.members))
    chosen = min(unchanged, candidates.pick_from_scratch(), key=candidates.sort_key)
    if len(chosen) == len(candidates.members):
        # An unreachable elector may return, but it stays only if it does not enlarge the quorum. `| 1` rounds
        # up to an odd number.
        count_max = min(len(remaining), max(TOLERANT_MIN, len(chosen) | 1))
        chosen |= set(sorted(remaining - responding - leaving)[: max(0, count_max - len(chosen))])
    return tuple(sorted(chosen))


@dataclass(frozen=True, slots=True)
class _Candidates:
    """The members that are eligible as electors, with their failure domains (zones or assumed racks)."""

    members: Sequence[Peer]
    """The eligible members, sorted."""
    candidacies: Mapping[Peer, Candidacy]
    current: frozenset[Peer]

    def pick(self, count: int, initial: Collection[Peer] = ()) -> set[Peer]:
        """Returns `initial` extended to `count` members, each taken from a group with the fewest electors."""
        chosen, groups = set(initial), self._groups(count)
        while len(chosen) < count:
            options = (
                (len(chosen.intersection(group)), self._rank(best), best)
                for group in groups
                if (best := next((member for member in group if member not in chosen), None))
            )
            chosen.add(min(options)[-1])
        return chosen

    def pick_from_scratch(self) -> set[Peer]:
        """
        Selects electors without preserving the current set.

        It selects fewer electors than usual if that is the only way to keep a quorum after losing any one
        zone.
        """
        count = elector_count(len(self.members))
        usual = self.pick(count)
        if not self._has_zones or not self._is_vulnerable(usual):
            return usual
        fewer = (self.pick(smaller) for smaller in range(count - 2, 1, -2))
        return next((electors for electors in fewer if not self._is_vulnerable(electors)), usual)

    def sort_key(self, electors: set[Peer]) -> tuple[bool, int, int]:
        """
        Returns a sort key that is lower for a better set of electors.

        The key is deliberately coarse, so that a new member rarely causes the electors to change.
        """
        control_planes = sum(self._candidacy_of(elector).control_plane for elector in electors)
        return self._is_vulnerable(electors), -elector_count(len(electors)), -control_planes

    def _is_vulnerable(self, electors: set[Peer]) -> bool:
        """Returns whether the loss of a single zone or rack could cost these electors their quorum."""
        if self._has_zones:
            zones = {self._candidacy_of(elector).zone for elector in electors} - {""}
            losses = [
                [elector for elector in electors if self._candidacy_of(elector).zone == zone]
                for zone in zones
            ]
        else:
            # Assume that any `size` members with consecutive names (a third, rounded up) share a rack.
            size = -(-len(self.members) // RACKS)
            positions = (position for position, member in enumerate(self.members) if member in electors)
            losses = [list(self.members[position : position + size]) for position in positions]
        return not all(RULES.electors_suffice(lost, electors) for lost in losses)

    def _groups(self, count: int) -> list[list[Peer]]:
        """Groups the members by zone, or else into `count` slices by name, each sorted best first."""
        if self._has_zones:
            zones: dict[str, list[Peer]] = {}
            for member in sorted(self.members, key=self._rank):
                zones.setdefault(self._candidacy_of(member).zone, []).append(member)
            return list(zones.values())
        bounds = (position * len(self.members) // count for position in range(count + 1))
        slices = (self.members[start:end] for start, end in pairwise(bounds))
        return [
            sorted(names, key=lambda member: not self._candidacy_of(member).control_plane) for names in slices
        ]

    def _rank(self, member: Peer) -> tuple[bool, bool, int]:
        """
        Returns a sort key that prefers control-plane nodes, then current electors, then older identities.

        An incarnation number starts as a timestamp, so a lower number indicates an older identity.
        """
        return not self._candidacy_of(member).control_plane, member not in self.current, member.incarnation

    def _candidacy_of(self, member: Peer) -> Candidacy:
        return self.candidacies.get(member, _UNKNOWN)

    @property
    def _has_zones(self) -> bool:
        return any(self._candidacy_of(member).zone for member in self.members)


_UNKNOWN = Candidacy()
"""The candidacy that is assumed for a member that has not sent one."""
