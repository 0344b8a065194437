"""
The table of members, and which of two rumours about a member is newer.

A rumour says that an identity (a name and its incarnation) is alive, suspect, dead or has left. Rumours
arrive late, twice and out of order. So the two rumours alone must decide which one supersedes the other
(SWIM, section 4.2):

- A higher incarnation supersedes a lower one, whatever the states are. Later rumours about the old identity
  are ignored, except that it has left.
- For one identity the higher refutation supersedes. Only the member itself raises it, when it hears a wrong
  rumour about itself.
- At one refutation the higher state supersedes: alive < suspect < dead < left. Only the member itself says
  that it has left.
- At one refutation and state the greater endpoint supersedes. This happens only if the member moved or was
  copied. Any rule will do if it is the same everywhere, and a member that moved refutes.

This is a total order, and the table has the maximum for each name. So the order of arrival does not matter.

SWIM has one rule that we do not have: there a death is final. Here a refutation overrides it. Otherwise the
two sides of a healed partition could not accept each other without new incarnations for all members.

Dead members stay in the table for a while, so that late rumours do not bring them back. Two rules make sure
that a cluster drops them in the end. A daemon that only hears that an unknown member is dead does not
spread that. And if a rumour says that a dropped member is alive, that member is probed, does not answer,
and is soon dead again.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import OrderedDict
from dataclasses import dataclass, replace
from random import Random

from ring.ring import Peer
from weaveipam.core.protocol.messages.membership import FreeHint, Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

REFUTATIONS_MAX = 1 << 32
"""
Rumours with a higher refutation are ignored. With one refutation a second it takes 136 years to get there.

Without a limit one wrong rumour could make the number too large for a packet.
"""

GONE_MAX = 10_000
"""
Dead members and those that left, which stay in the table. If there are more, the oldest is dropped.

It is half of `MEMBERS_MAX`, so that there is always room for new members.
"""


HINTS_MAX = 128
"""Hints that are stored for one member. A datagram has fewer."""


@dataclass(frozen=True, slots=True)
class Member:
    """An entry in the table of members."""

    peer: Peer
    endpoint: Endpoint
    state: MemberState
    refutation: int
    """As in `Rumour`."""
    since: float
    """When the identity or state last changed, in seconds on the monotonic clock."""
    witnessed: bool = True
    """
    Whether this daemon has known the member as alive.

    If not, it does not spread that the member is dead.
    """

    @property
    def present(self) -> bool:
        """Whether it is alive or suspect."""
        return self.state <= MemberState.SUSPECT

    def rumour(self) -> Rumour:
        """This entry as a rumour."""
        return Rumour(self.peer, self.endpoint, self.state, self.refutation)


@dataclass(frozen=True, slots=True)
class MemberChange:
    """A change of the table."""

    before: Member | None
    """None: the name was not known."""
    after: Member


def supersedes(rumour: Rumour, known: Rumour | Member) -> bool:
    """Whether a rumour replaces what is known about the same name."""
    return (rumour.peer.incarnation, rumour.refutation, rumour.state, rumour.endpoint) > (
        known.peer.incarnation,
        known.refutation,
        known.state,
        known.endpoint,
    )


class Members:
    """
    The table of members, with one identity for each name.

    It is used to choose peers. Who owns an address never depends on it.
    """

    def __init__(self, me: Peer, endpoint: Endpoint, now: float) -> None:
        self._me = Member(me, endpoint, MemberState.ALIVE, 0, now)
        self._others: dict[str, Member] = {}
        self._hints: dict[str, tuple[FreeHint, ...]] = {}
        self._present: list[Member] = []
        """Other members that are alive or suspect, sorted by name."""
        self._gone: OrderedDict[str, None] = OrderedDict()
        """Names of dead members and of those that left, oldest first."""
        self._left: dict[str, Peer] = {}
        """For each name the last identity that has left. The name may have a newer one by now."""
        self.moves = 0
        """Changes whenever an endpoint may have changed."""

    @property
    def me(self) -> Member:
        """This daemon: alive, or left."""
        return self._me

    def get(self, name: str) -> Member | None:
        """The newest identity of a name, which may be this daemon's. None: the name is not known."""
        return self._me if name == self._me.peer.name else self._others.get(name)

    def state_of(self, peer: Peer) -> MemberState | None:
        """
        The state of one identity. None: it is not known.

        If the name has a newer identity, this one has left or is dead.
        """
        member = self.get(peer.name)
        if member is None or member.peer.incarnation < peer.incarnation:
            return None
        if member.peer == peer:
            return member.state
        return MemberState.LEFT if self._left.get(peer.name) == peer else MemberState.DEAD

    def alive(self) -> tuple[Member, ...]:
        """Other members that are alive or suspect, sorted by name."""
        return tuple(self._present)

    @property
    def alive_count(self) -> int:
        """The length of `alive`, in constant time."""
        return len(self._present)

    def sample(self, rng: Random, count: int) -> list[Member]:
        """Random members of `alive`: this many, or all. The cost depends on `count` only."""
        return rng.sample(self._present, min(count, len(self._present)))

    def dead(self) -> list[str]:
        """Names of dead members, oldest first."""
        return [name for name in self._gone if self._others[name].state is MemberState.DEAD]

    @property
    def gone_count(self) -> int:
        """How many members in the table are dead or have left, in constant time."""
        return len(self._gone)

    def all(self) -> tuple[Member, ...]:
        """Other members in any state, sorted by name."""
        return tuple(self._others[name] for name in sorted(self._others))

    def identities(self) -> list[Peer]:
        """Identities of other members that have not left, sorted by name."""
        return [member.peer for member in self.all() if member.state is not MemberState.LEFT]

    @property
    def known_count(self) -> int:
        """How many other members are in the table, in any state."""
        return len(self._others)

    def rumours(self) -> tuple[Rumour, ...]:
        """All entries that may be spread, this daemon's too; sorted by name."""
        members = [self._me, *(member for member in self._others.values() if member.witnessed)]
        return tuple(member.rumour() for member in sorted(members, key=lambda member: member.peer))

    def hints_of(self, peer: Peer) -> tuple[FreeHint, ...]:
        """The free space that an identity reported last; empty if it reported none."""
        member = self._others.get(peer.name)
        return self._hints.get(peer.name, ()) if member is not None and member.peer == peer else ()

    def note_hints(self, peer: Peer, hints: tuple[FreeHint, ...]) -> None:
        """Store what a member says it could give. Ignored for unknown identities."""
        member = self._others.get(peer.name)
        if member is not None and member.peer == peer:
            self._hints[peer.name] = hints[:HINTS_MAX]

    def hear(self, rumour: Rumour, now: float) -> MemberChange | None:
        """
        Apply a rumour if it supersedes what is known. Returns None if it does not.

        If the rumour is wrong and about this daemon, its own refutation is raised above the rumour's, and the
        change has the answer. Rumours about another identity of this name change nothing.

        Invariant: the order of the same rumours does not change the table, except for `since` and the own
        refutation.
        """
        if rumour.refutation > REFUTATIONS_MAX:
            return None
        if rumour.peer.name == self._me.peer.name:
            return self._hear_of_me(rumour)
        if rumour.state is MemberState.LEFT:
            self._left[rumour.peer.name] = max(rumour.peer, self._left.get(rumour.peer.name, rumour.peer))
        before = self._others.get(rumour.peer.name)
        if before is not None and not supersedes(rumour, before):
            return None
        same = before is not None and (before.peer, before.state) == (rumour.peer, rumour.state)
        since = before.since if before is not None and same else now
        witnessed = rumour.state <= MemberState.SUSPECT or (before is not None and before.witnessed)
        after = Member(rumour.peer, rumour.endpoint, rumour.state, rumour.refutation, since, witnessed)
        if before is not None and before.peer != after.peer:
            self._hints.pop(rumour.peer.name, None)
        self._others[rumour.peer.name] = after
        self.moves += before is None or before.endpoint != after.endpoint
        at = bisect_left(self._present, after.peer.name, key=lambda member: member.peer.name)
        stop = at + (before is not None and before.present)
        self._present[at:stop] = [after] if after.present else []
        if after.present or not same:
            self._gone.pop(after.peer.name, None)
        if not after.present:
            self._gone.setdefault(after.peer.name)
        return MemberChange(before, after)

    def forget(self, before: float) -> list[str]:
        """
        Drop members that were dead or had left by that time, and the oldest of too many.

        Returns their names.
        """
        names = []
        while self._gone:
            name = next(iter(self._gone))
            if self._others[name].since > before and len(self._gone) <= GONE_MAX:
                break
            del self._gone[name], self._others[name]
            self._hints.pop(name, None)
            self._left.pop(name, None)
            self.moves += 1
            names.append(name)
        return names

    def drop(self, name: str) -> None:
        """Remove another member from the table."""
        for table in (self._others, self._gone, self._hints):
            table.pop(name, None)
        self._present = [member for member in self.all() if member.present]
        self.moves += 1

    def move(self, endpoint: Endpoint, *, refute: bool) -> None:
        """Set this daemon's endpoint. `refute`: also raise its refutation, which overrides older rumours."""
        refutation = self._me.refutation + refute
        self._me = replace(self._me, endpoint=endpoint, refutation=refutation)
        self.moves += 1

    def leave(self, now: float) -> None:
        """Set this daemon's state to left, for good."""
        self._me = replace(self._me, state=MemberState.LEFT, since=now)

    def _hear_of_me(self, rumour: Rumour) -> MemberChange | None:
        """Refute a rumour, unless it is about another identity, outdated or true."""
        before = self._me
        if rumour.peer != before.peer or not supersedes(rumour, before):
            return None
        true = (rumour.state, rumour.endpoint) == (before.state, before.endpoint)
        refutation = rumour.refutation if true else rumour.refutation + 1
        self._me = replace(before, refutation=refutation)
        return MemberChange(before, self._me)
