"""
Maintains the digests of the membership table, which `reconcile` compares during anti-entropy.

`reconcile` needs an integer position for each entry of a table, which it calls a *place*. A member's place is
a hash bucket that is chosen by its name. A *share* is a message with the members in a range of places.

Only members that are alive or suspect are included. Daemons drop dead members at different times, so
comparing dead members would keep bringing them back. The digests also ignore whether a member is suspect,
because a suspicion ends sooner than it could be compared.

The stored digests also reveal entries that were corrupted in memory, so that those are never spread.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import TypeAlias

from ring.ring import Peer
from weaveipam.core.gossip.members import Member, MemberChange, Members, supersedes
from weaveipam.core.protocol.messages.anti_entropy import MemberShare
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

PLACES = 1024
"""The number of hash buckets. With 5,000 members, each bucket has about five."""

PLACES_PER_AUDIT = 64
"""How many places each call of `audit` checks. It must be a divisor of `PLACES`."""

Digests: TypeAlias = Callable[[Peer, Endpoint, int], tuple[int, int]]
"""
A function that hashes a member's identity, endpoint and refutation count.

It returns the place of the member's name, and a 64-bit digest of all three arguments.
"""


class MemberDigest:
    """The digests of all live members, updated incrementally. It implements `reconcile.SharedTable`."""

    def __init__(self, members: Members, digests: Digests) -> None:
        self._members = members
        self._digests = digests
        self._totals = array("Q", bytes(8 * PLACES))
        self._names: list[dict[str, int]] = [{} for _ in range(PLACES)]
        """For each place, the digests of its members by name."""
        self._next_audit_place = 0
        """The next place that `audit` checks."""
        self.fingerprint = 0
        """The sum of all digests, modulo 2^64."""
        for member in (members.me, *members.alive()):
            self._add(member)

    def note(self, change: MemberChange) -> bool:
        """Updates the digests after a change, and returns whether the member's old entry was intact."""
        was_intact = change.before is None or self.drop(change.before)
        self._add(change.after)
        return was_intact

    def holds(self, member: Member | None, name: str) -> bool:
        """Returns whether `member` is alive or suspect, and matches the digest that is stored for `name`."""
        return member is not None and member.present and self._is_intact(member, name)

    def _is_intact(self, member: Member, name: str) -> bool:
        """Returns whether the stored digest matches a live member, or is absent for any other member."""
        place, digest = self._digests(*_compared_fields(member))
        return self._names[place].get(name) == (digest if member.present else None)

    def drop(self, member: Member) -> bool:
        """Removes a member's digest. Returns False if the member was live and did not match that digest."""
        if not member.present:
            return True
        place, digest = self._digests(*_compared_fields(member))
        stored = self._names[place].pop(member.peer.name, 0)
        self._add_to_totals(place, -stored)
        return digest == stored

    def audit(self) -> list[str]:
        """
        Checks the next few places for memory corruption, and returns the names of corrupt members.

        The digests of those members are removed. The sums are recomputed too, so a flipped bit in a sum is
        repaired once all places have been checked.
        """
        corrupt = []
        for place in range(self._next_audit_place, self._next_audit_place + PLACES_PER_AUDIT):
            names = self._names[place]
            corrupt_here = [name for name in names if not self.holds(self._members.get(name), name)]
            for name in corrupt_here:
                del names[name]
            self._totals[place] = sum(names.values()) % (1 << 64)
            corrupt += corrupt_here
        self._next_audit_place = (self._next_audit_place + PLACES_PER_AUDIT) % PLACES
        self.fingerprint = self.total(0, PLACES)
        return corrupt

    @property
    def places(self) -> int:
        """The number of places."""
        return PLACES

    def count(self, low: int, high: int) -> int:
        """Returns the number of members in the places `[low, high)`."""
        return sum(map(len, self._names[low:high]))

    def total(self, low: int, high: int) -> int:
        """Returns the sum of the digests in the places `[low, high)`, modulo 2^64."""
        return sum(self._totals[low:high]) % (1 << 64)

    def cuts(self, low: int, high: int, parts: int) -> Sequence[int]:
        """Returns boundaries that divide `[low, high)` into equal parts, as names are spread evenly."""
        return sorted({low + (high - low) * part // parts for part in range(1, parts)} - {low})

    def share(self, low: int, high: int) -> MemberShare:
        """Returns the members in the places `[low, high)`, as a share that asks for a reply."""
        return MemberShare(low, high, True, tuple(member.rumour() for member in self._members_in(low, high)))

    def lacking(self, share: MemberShare) -> MemberShare | None:
        """
        Returns the rumours that the sender of a share lacks, or None if there are none.

        Apply the share's rumours with `Gossip.receive_rumour` first. The result contains each member about
        which this daemon has newer information and, if `share.asks` is set, each member that the share omits.

        Dead members are sent as suspects. After a partition heals, this daemon considers the whole other side
        dead, and those members need time to refute that.
        """
        received = {rumour.peer.name: rumour for rumour in share.rumours}
        missing = [
            member
            for name, received_rumour in received.items()
            if (member := self._members.get(name))
            and _supersedes_rumour(member, received_rumour)
            and self._is_intact(member, name)
        ]
        if share.asks:
            missing += [
                member
                for member in self._members_in(share.low, share.high)
                if member.peer.name not in received
            ]
        rumours = tuple(_downgrade_death(member.rumour()) for member in missing)
        return MemberShare(share.low, share.high, False, rumours) if rumours else None

    def _members_in(self, low: int, high: int) -> Iterator[Member]:
        """Yields the members in the places `[low, high)`, sorted by place and name."""
        for names in self._names[low:high]:
            for name in sorted(names):
                member = self._members.get(name)
                if member is not None and self.holds(member, name):  # corrupt entries must not spread
                    yield member

    def _add(self, member: Member) -> None:
        if member.present:
            place, digest = self._digests(*_compared_fields(member))
            self._names[place][member.peer.name] = digest
            self._add_to_totals(place, digest)

    def _add_to_totals(self, place: int, digest: int) -> None:
        self._totals[place] = (self._totals[place] + digest) % (1 << 64)
        self.fingerprint = (self.fingerprint + digest) % (1 << 64)


def _compared_fields(member: Member) -> tuple[Peer, Endpoint, int]:
    """Returns the fields of a member that anti-entropy compares."""
    return member.peer, member.endpoint, member.refutation


def _downgrade_death(rumour: Rumour) -> Rumour:
    """Returns the rumour, with a death downgraded to a suspicion."""
    return replace(rumour, state=MemberState.SUSPECT) if rumour.state is MemberState.DEAD else rumour


def _supersedes_rumour(member: Member, rumour: Rumour) -> bool:
    """
    Returns whether this daemon's entry supersedes a rumour by more than just a suspicion.

    A known death does not supersede the suspicion to which it is downgraded. Otherwise two daemons that both
    know of the death would send it to each other forever.
    """
    is_same_entry = (rumour.peer, rumour.endpoint, rumour.refutation) == _compared_fields(
        member
    ) and member.present
    return not is_same_entry and supersedes(_downgrade_death(member.rumour()), rumour)
