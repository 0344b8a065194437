"""
The table of members, as anti-entropy compares it: entries at places, by a hash of the member's name.

The table has only members that are alive or suspect. Each daemon drops dead members at another time, so
comparing those would bring them back. Suspicions are left out, as they end sooner than they could be
compared.

`reconcile` compares such tables.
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
"""Places for names. With 5,000 members each has five."""

AUDITED = 64
"""Places that `audit` checks at a time; a divisor of `PLACES`."""

Digests: TypeAlias = Callable[[Peer, Endpoint, int], tuple[int, int]]
"""
Of an identity, its endpoint and its refutation: the place of the name, and 64 bits that depend on all three.
"""


class MemberDigest:
    """The digests of all members, updated with each change."""

    def __init__(self, members: Members, digests: Digests) -> None:
        self._members = members
        self._digests = digests
        self._totals = array("Q", bytes(8 * PLACES))
        self._names: list[dict[str, int]] = [{} for _ in range(PLACES)]
        """Digests by place and name."""
        self._audited = 0
        """The next place that `audit` checks."""
        self.fingerprint = 0
        """The sum of all digests, modulo 2^64."""
        for member in (members.me, *members.alive()):
            self._add(member)

    def note(self, change: MemberChange) -> bool:
        """
        Update the table after a change.

        Returns: Whether the old entry was still intact in memory.
        """
        sound = change.before is None or self.drop(change.before)
        self._add(change.after)
        return sound

    def holds(self, member: Member | None, name: str) -> bool:
        """Whether this member is in the table, and intact in memory."""
        return member is not None and member.present and self._is_sound(member, name)

    def _is_sound(self, member: Member, name: str) -> bool:
        """Whether the table has the digest of a present member, and none of an absent one."""
        place, digest = self._digests(*_facts(member))
        return self._names[place].get(name) == (digest if member.present else None)

    def drop(self, member: Member) -> bool:
        """Remove a member. Returns whether it was intact in memory, or absent."""
        if not member.present:
            return True
        place, digest = self._digests(*_facts(member))
        counted = self._names[place].pop(member.peer.name, 0)
        self._count(place, -counted)
        return digest == counted

    def audit(self) -> list[str]:
        """
        Check the next places against corruption in memory. Returns the names of damaged members.

        They are removed from the table. After all places had their turn, sums that a flipped bit has changed
        are right again.
        """
        wrong = []
        for place in range(self._audited, self._audited + AUDITED):
            names = self._names[place]
            altered = [name for name in names if not self.holds(self._members.get(name), name)]
            for name in altered:
                del names[name]
            self._totals[place] = sum(names.values()) % (1 << 64)
            wrong += altered
        self._audited = (self._audited + AUDITED) % PLACES
        self.fingerprint = self.total(0, PLACES)
        return wrong

    @property
    def places(self) -> int:
        """As in `reconcile.SharedTable`."""
        return PLACES

    def count(self, low: int, high: int) -> int:
        """As in `reconcile.SharedTable`."""
        return sum(map(len, self._names[low:high]))

    def total(self, low: int, high: int) -> int:
        """As in `reconcile.SharedTable`."""
        return sum(self._totals[low:high]) % (1 << 64)

    def cuts(self, low: int, high: int, parts: int) -> Sequence[int]:
        """As in `reconcile.SharedTable`. Names are spread evenly over the places."""
        return sorted({low + (high - low) * part // parts for part in range(1, parts)} - {low})

    def share(self, low: int, high: int) -> MemberShare:
        """As in `reconcile.SharedTable`."""
        return MemberShare(low, high, True, tuple(member.rumour() for member in self._there(low, high)))

    def lacking(self, share: MemberShare) -> MemberShare | None:
        """
        The rumours that the sender of a share lacks; None if there are none. Call `receive_rumour` first.

        That is every member about which this daemon knows better. If the sender asks, it is also every member
        that it did not name. Dead members are sent as suspects: after a partition heals this daemon
        considers the whole other side dead, and those members need time to refute that.
        """
        named = {rumour.peer.name: rumour for rumour in share.rumours}
        lacks = [
            member
            for name, theirs in named.items()
            if (member := self._members.get(name))
            and _denies(member, theirs)
            and self._is_sound(member, name)
        ]
        if share.asks:
            lacks += [
                member for member in self._there(share.low, share.high) if member.peer.name not in named
            ]
        rumours = tuple(_doubt(member.rumour()) for member in lacks)
        return MemberShare(share.low, share.high, False, rumours) if rumours else None

    def _there(self, low: int, high: int) -> Iterator[Member]:
        """Members in these places, by place and name."""
        for names in self._names[low:high]:
            for name in sorted(names):
                member = self._members.get(name)
                if member is not None and self.holds(member, name):  # damaged entries must not spread
                    yield member

    def _add(self, member: Member) -> None:
        if member.present:
            place, digest = self._digests(*_facts(member))
            self._names[place][member.peer.name] = digest
            self._count(place, digest)

    def _count(self, place: int, digest: int) -> None:
        self._totals[place] = (self._totals[place] + digest) % (1 << 64)
        self.fingerprint = (self.fingerprint + digest) % (1 << 64)


def _facts(member: Member) -> tuple[Peer, Endpoint, int]:
    """The fields of a member that anti-entropy compares."""
    return member.peer, member.endpoint, member.refutation


def _doubt(rumour: Rumour) -> Rumour:
    return replace(rumour, state=MemberState.SUSPECT) if rumour.state is MemberState.DEAD else rumour


def _denies(member: Member, rumour: Rumour) -> bool:
    """
    Whether what is known supersedes a rumour, in more than a suspicion.

    A death does not deny the suspicion that `_doubt` makes of it. If both daemons knew of the death, they
    would otherwise send it to each other forever.
    """
    same = (rumour.peer, rumour.endpoint, rumour.refutation) == _facts(member) and member.present
    return not same and supersedes(_doubt(member.rumour()), rumour)
