"""
Chooses the electors: the few members that admit new ones, and whose majority decides.

A decision chooses them among the members that take part in it. Electors stay unless they will be gone soon,
are away, or another choice is clearly better. Each change sends all names to the new electors.

The choice rests on hints. A wrong one can stop decisions, but never makes one unsafe.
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
"""Without zones, each third of the sorted names counts as a rack that may fail as a whole."""
TOLERANT_MIN = 3
"""The fewest electors that tolerate a failure."""


def elector_count(member_count: int) -> int:
    """How many electors so many members should have: the largest odd number, up to `ELECTORS_MAX`."""
    return min(ELECTORS_MAX, (member_count - 1) // 2 * 2 + 1)


def next_electors(
    current: frozenset[Peer],
    answering: frozenset[Peer],
    candidacies: Mapping[Peer, Candidacy],
    retired: Collection[Peer] = (),
    away: frozenset[Peer] = frozenset(),
) -> tuple[Peer, ...]:
    """
    The electors after a decision, sorted. Silent ones stay, unless the others would be no majority.

    Args:
        current: The electors before it, but for those that it removes.
        answering: The members that take part in it.
        candidacies: The last candidacy of each member. Any of them may be missing.
        retired: Members that count as leaving.
        away: Electors that have long been silent. They stay only if no other member can take their place,
            and the others tolerate as many failures as they would without them.
    """
    known = {**candidacies}
    for member in retired:
        known[member] = replace(known.get(member, _UNKNOWN), leaving=True, may_stay=False)
    chosen = _choose(current, answering | current, known, away - answering)
    if not RULES.is_majority(chosen, answering):
        chosen = _choose(current, answering, known)
    reachable = [member for member in chosen if member in answering or member not in away]
    for base in (reachable, chosen):  # a cordoned member is a better elector than an unreachable one
        if len(base) < TOLERANT_MIN and (filled := _with_cordoned(base, current, answering, known)):
            return filled
    # An even number depends on its first elector. A leaving member helps, if the others can do without it.
    leaving = {member for member in answering.difference(chosen) if known.get(member, _UNKNOWN).leaving}
    if len(chosen) % 2 or not leaving:
        return chosen
    odd = tuple(sorted((*chosen, min(leaving, key=lambda member: (member not in current, member)))))
    return odd if RULES.is_majority(odd, answering - leaving) else chosen


def _with_cordoned(
    chosen: Collection[Peer],
    current: Collection[Peer],
    answering: Collection[Peer],
    candidacies: Mapping[Peer, Candidacy],
) -> tuple[Peer, ...]:
    """
    Add cordoned members until the electors tolerate a failure; empty if there are too few of them.

    If those members vanish together, the controller names the survivors. If a sole elector fails instead,
    nothing is decided until a person acts.
    """
    others = {member: candidacies.get(member, _UNKNOWN) for member in answering if member not in chosen}
    if not any(candidacy.may_stay for candidacy in others.values()):
        return ()
    able = (member for member, candidacy in others.items() if candidacy.may_stay or not candidacy.leaving)
    best = sorted(able, key=lambda member: (others[member].leaving, member not in current, member))
    filled = (*chosen, *best)[:TOLERANT_MIN]
    return tuple(sorted(filled)) if len(filled) == TOLERANT_MIN else ()


def _choose(
    current: Collection[Peer],
    members: Collection[Peer],
    candidacies: Mapping[Peer, Candidacy],
    away: Collection[Peer] = (),
) -> tuple[Peer, ...]:
    answering = set(members).difference(away)
    leaving = {member for member, candidacy in candidacies.items() if candidacy.leaving}
    if answering <= leaving:
        leaving = set()  # some must decide
    remaining = frozenset(current).intersection(members)
    field = _Field(sorted(answering - leaving), candidacies, remaining)
    count = min(len(field.members), max(elector_count(len(field.members)), len(remaining)))
    steady = field.pick(count, remaining.intersection(field.members))
    chosen = min(steady, field.pick_anew(), key=field.flaws)
    if len(chosen) == len(field.members):
        # An unreachable elector may return, but it stays only if it does not enlarge the quorum.
        most = min(len(remaining), max(TOLERANT_MIN, len(chosen) | 1))
        chosen |= set(sorted(remaining - answering - leaving)[: max(0, most - len(chosen))])
    return tuple(sorted(chosen))


@dataclass(frozen=True, slots=True)
class _Field:
    """The members that can be electors, and where they are."""

    members: Sequence[Peer]
    """Sorted."""
    candidacies: Mapping[Peer, Candidacy]
    current: frozenset[Peer]

    def pick(self, count: int, kept: Collection[Peer] = ()) -> set[Peer]:
        """Add members to `kept` until there are `count`, each from a group that has the fewest electors."""
        chosen, groups = set(kept), self._groups(count)
        while len(chosen) < count:
            offers = (
                (len(chosen.intersection(group)), self._rank(best), best)
                for group in groups
                if (best := next((member for member in group if member not in chosen), None))
            )
            chosen.add(min(offers)[-1])
        return chosen

    def pick_anew(self) -> set[Peer]:
        """The best electors. They are fewer than usual if they then survive the loss of any zone."""
        count = elector_count(len(self.members))
        usual = self.pick(count)
        if not self._has_zones or not self._is_exposed(usual):
            return usual
        fewer = (self.pick(smaller) for smaller in range(count - 2, 1, -2))
        return next((electors for electors in fewer if not self._is_exposed(electors)), usual)

    def flaws(self, electors: set[Peer]) -> tuple[bool, int, int]:
        """A key by which better electors are lower. It is coarse, so that few joins change the electors."""
        control_planes = sum(self._of(elector).control_plane for elector in electors)
        return self._is_exposed(electors), -elector_count(len(electors)), -control_planes

    def _is_exposed(self, electors: set[Peer]) -> bool:
        """Whether the loss of one zone or rack would leave no majority."""
        if self._has_zones:
            zones = {self._of(elector).zone for elector in electors} - {""}
            losses = [[elector for elector in electors if self._of(elector).zone == zone] for zone in zones]
        else:
            size = -(-len(self.members) // RACKS)
            places = (place for place, member in enumerate(self.members) if member in electors)
            losses = [list(self.members[place : place + size]) for place in places]
        return not all(RULES.electors_suffice(lost, electors) for lost in losses)

    def _groups(self, count: int) -> list[list[Peer]]:
        """The members by zone, or in `count` slices of the sorted names. The best of each comes first."""
        if self._has_zones:
            zones: dict[str, list[Peer]] = {}
            for member in sorted(self.members, key=self._rank):
                zones.setdefault(self._of(member).zone, []).append(member)
            return list(zones.values())
        bounds = (place * len(self.members) // count for place in range(count + 1))
        slices = (self.members[start:end] for start, end in pairwise(bounds))
        return [sorted(names, key=lambda member: not self._of(member).control_plane) for names in slices]

    def _rank(self, member: Peer) -> tuple[bool, bool, int]:
        """Control planes come first, then electors, then old identities: incarnations begin as times."""
        return not self._of(member).control_plane, member not in self.current, member.incarnation

    def _of(self, member: Peer) -> Candidacy:
        return self.candidacies.get(member, _UNKNOWN)

    @property
    def _has_zones(self) -> bool:
        return any(self._of(member).zone for member in self.members)


_UNKNOWN = Candidacy()
