"""
Assigns the addresses of removed members to the remaining members, as part of a decision.

- An address that a pod or container on a remaining member still uses goes to that member.
- All addresses of a sticky name or a durable allocation go to one member (the *heir*), which keeps them
  allocated.
- If both apply to an address, but for different keys, the heir gets it; see `assign_contested`.
- `ring.changes.take_over` distributes all other addresses. A small range goes to the owner of the closest
  range, and a large one is divided among the members that own the fewest addresses.

The result consists of *statements*: entries of the ring (the ownership map) that each assign a range to an
owner. Their *generation*, the major part of their version, is the decision's number, so they supersede all
earlier statements.

The new owner can allocate an address only after the cooldown; see `LocalState.apply_decision`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from ring.address import union
from ring.changes import take_over
from ring.merge import merge
from ring.ring import EMPTY, Peer, Ring, Run, Token
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.values import Pool, RingId, RingRuns
from weaveipam.core.state.extent import without_owner

_NO_OWNER = Peer("", 0)
"""A placeholder for the previous owner of new addresses, so that `take_over` can distribute them too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Takeover:
    """Computes the ownership statements of one decision."""

    number: int
    """The number of the decision, which becomes the generation of its statements."""
    removed: Collection[Peer]
    """The members that lose their addresses."""
    remaining: Collection[Peer]
    """The members that can receive addresses."""
    foreign_uses: Mapping[Peer, tuple[RingRanges, ...]]
    """For each member, the addresses that it has allocated although another member owns them."""
    inherited: Mapping[Peer, tuple[RingRanges, ...]] = field(default_factory=dict)
    """For each heir, the addresses of the allocations that it inherits. `foreign_uses` takes precedence."""
    contested: Mapping[Peer, tuple[RingRanges, ...]] = field(default_factory=dict)
    """The result of `assign_contested`, which takes precedence over both."""

    def reassign_removed(self, ring: RingId, known: Ring) -> Ring:
        """Returns the new owners of all addresses that the removed members own in a ring."""
        return self._assign_to_users(
            ring, take_over(known, self.removed, sorted(self.remaining), self.number)
        )

    def new_space(self, span: RingRanges, owners: Sequence[Peer]) -> Ring:
        """
        Returns the first owners of addresses that were in no pool before.

        The addresses are divided roughly equally among `owners`, except those that a member already uses.
        """
        new = Ring.of(Run(part.start, part.stop, Token(0, 0), _NO_OWNER, _NO_OWNER) for part in span.ranges)
        return self._assign_to_users(span.ring, take_over(new, [_NO_OWNER], owners, self.number))

    def restated(self, owned: Collection[tuple[Peer, RingRanges]]) -> list[RingRuns]:
        """
        Returns statements that reissue each owner's addresses in `owned` with this decision's generation.

        A member that has missed the decision ignores such statements, so it cannot receive these addresses.
        """
        token, rings = Token(self.number, 0), dict[RingId, Ring]()
        for member, ring, ranges in sorted((member, span.ring, span.ranges) for member, span in owned):
            runs = Ring.of(Run(part.start, part.stop, token, member, member) for part in ranges)
            rings[ring] = merge(rings.get(ring, EMPTY), runs).ring
        return [RingRuns(ring, tuple(rings[ring])) for ring in sorted(rings)]

    def _assign_to_users(self, ring: RingId, new_owners: Ring) -> Ring:
        """Reassigns the addresses that are inherited or in use to the members that need them."""
        claims = self.inherited, self.foreign_uses, self.contested
        for member, spans in (item for claim in claims for item in sorted(claim.items())):
            used = (addresses for span in spans if span.ring == ring for addresses in span.ranges)
            runs = [
                run._replace(owner=member, author=member)
                for addresses in used
                for run in new_owners.within(addresses)
            ]
            new_owners = new_owners.overlaid(runs).ring if runs else new_owners
        return new_owners


def with_lost_owners(
    rings: Mapping[RingId, Ring], pools: Collection[Pool], removed: Collection[Peer]
) -> dict[RingId, Ring]:
    """
    Returns the rings with every address that has no known owner attributed to a removed member.

    If no remaining member knows the owner of an address, then all members that knew it are gone, so the
    decision must reclaim that address too.
    """
    completed = dict(rings)
    if not removed:
        return completed
    owner = min(removed)
    for span in without_owner(pools, rings):
        lost = Ring.of(Run(part.start, part.stop, Token(0, 0), owner, owner) for part in span.ranges)
        completed[span.ring] = merge(completed.get(span.ring, EMPTY), lost).ring
    return completed


def owned_by(owners: Collection[Peer], rings: Mapping[RingId, Ring]) -> tuple[RingRanges, ...]:
    """Returns the addresses that any of `owners` owns, by ring."""
    spans = []
    for ring in sorted(rings):
        ranges = union(run.range for run in rings[ring] if run.owner in owners)
        if ranges:
            spans.append(RingRanges(ring, ranges))
    return tuple(spans)
