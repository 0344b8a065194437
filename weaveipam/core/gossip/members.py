"""
The membership table, and the rules for which of two rumours about a member is newer.

A rumour states that an identity (a name and an incarnation) is alive, suspect or dead, or has left. Rumours
can be delayed, duplicated and reordered, so their content alone must determine which one wins (SWIM, section
4.2):

- A higher incarnation wins, whatever the states are. Later rumours about the old identity are ignored, except
  for the rumour that it has left.
- For the same identity, the higher refutation count wins. Only the member itself increments that count, when
  it hears a false rumour about itself.
- For the same refutation count, the higher state wins: alive < suspect < dead < left. Only the member itself
  can announce that it has left.
- For the same state, the greater endpoint wins. This case arises only if the member has moved or was cloned.
  The choice is arbitrary but the same everywhere, and a member that has moved refutes the wrong endpoint.

These rules define a total order, and the table keeps the maximum for each name, so the order in which rumours
arrive does not matter.

In SWIM a death is final, but here a refutation overrides it. Otherwise all members would need new
incarnations before the two sides of a healed partition could accept each other.

Dead members stay in the table for a while, so that delayed rumours do not revive them. Two rules ensure that
the cluster eventually forgets them. First, a daemon does not spread the death of a member that it never knew
to be alive. Second, if a rumour revives a forgotten member, the member is probed, fails to respond, and is
soon declared dead again.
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
The highest refutation count that is accepted. At one refutation per second, it lasts for 136 years.

Without a limit, a single bad rumour could make the count too large to encode.
"""

GONE_MAX = 10_000
"""
The most dead or departed members that the table keeps. Beyond that, the oldest is dropped.

It is half of `MEMBERS_MAX`, so that there is always room for new members.
"""


HINTS_MAX = 128
"""The most free-space hints that are stored per member. This is more than fit into a datagram."""


@dataclass(frozen=True, slots=True)
class Member:
    """An entry in the membership table."""

    peer: Peer
    endpoint: Endpoint
    state: MemberState
    refutation: int
    """How often the member has refuted a rumour about itself."""
    since: float
    """When the identity or state last changed, in seconds on the monotonic clock."""
    witnessed: bool = True
    """Whether this daemon has ever known the member to be alive. If not, it does not spread its death."""

    @property
    def present(self) -> bool:
        """Whether the member is alive or suspect."""
        return self.state <= MemberState.SUSPECT

    def rumour(self) -> Rumour:
        """Returns this entry as a rumour."""
        return Rumour(self.peer, self.endpoint, self.state, self.refutation)


@dataclass(frozen=True, slots=True)
class MemberChange:
    """A change to one entry of the membership table."""

    before: Member | None
    """The previous entry, or None if the name was unknown."""
    after: Member


def supersedes(rumour: Rumour, known: Rumour | Member) -> bool:
    """Returns whether a rumour is newer than what is known about the same name."""
    return (rumour.peer.incarnation, rumour.refutation, rumour.state, rumour.endpoint) > (
        known.peer.incarnation,
        known.refutation,
        known.state,
        known.endpoint,
    )


class Members:
    """
    The membership table, which has one identity for each name.

    It is used to choose which peers to contact. The ownership of addresses never depends on it.
    """

    def __init__(self, me: Peer, endpoint: Endpoint, now: float) -> None:
        self._me = Member(me, endpoint, MemberState.ALIVE, 0, now)
        self._others: dict[str, Member] = {}
        self._hints: dict[str, tuple[FreeHint, ...]] = {}
        self._present: list[Member] = []
        """The other members that are alive or suspect, sorted by name."""
        self._gone: OrderedDict[str, None] = OrderedDict()
        """The names of the members that are dead or have left, oldest first."""
        self._left: dict[str, Peer] = {}
        """For each name, the last identity that has left. The name may have a newer identity by now."""
        self.moves = 0
        """A counter that changes whenever an endpoint may have changed."""

    @property
    def me(self) -> Member:
        """This daemon's own entry, whose state is either alive or left."""
        return self._me

    def get(self, name: str) -> Member | None:
        """Returns the entry for a name, which may be this daemon's own, or None if the name is unknown."""
        return self._me if name == self._me.peer.name else self._others.get(name)

    def state_of(self, peer: Peer) -> MemberState | None:
        """
        Returns the state of an identity, or None if the identity is unknown.

        An identity that a newer one has replaced counts as dead, unless it is known to have left.
        """
        member = self.get(peer.name)
        if member is None or member.peer.incarnation < peer.incarnation:
            return None
        if member.peer == peer:
            return member.state
        return MemberState.LEFT if self._left.get(peer.name) == peer else MemberState.DEAD

    def alive(self) -> tuple[Member, ...]:
        """Returns the other members that are alive or suspect, sorted by name."""
        return tuple(self._present)

    @property
    def alive_count(self) -> int:
        """The number of members in `alive`, in constant time."""
        return len(self._present)

    def sample(self, rng: Random, count: int) -> list[Member]:
        """Returns up to `count` random members from `alive`. The cost depends only on `count`."""
        return rng.sample(self._present, min(count, len(self._present)))

    def dead(self) -> list[str]:
        """Returns the names of the dead members, oldest first."""
        return [name for name in self._gone if self._others[name].state is MemberState.DEAD]

    @property
    def gone_count(self) -> int:
        """The number of members that are dead or have left, in constant time."""
        return len(self._gone)

    def all(self) -> tuple[Member, ...]:
        """Returns the other members in any state, sorted by name."""
        return tuple(self._others[name] for name in sorted(self._others))

    def identities(self) -> list[Peer]:
        """Returns the identities of the other members that have not left, sorted by name."""
        return [member.peer for member in self.all() if member.state is not MemberState.LEFT]

    @property
    def known_count(self) -> int:
        """The number of other members in the table, in any state."""
        return len(self._others)

    def hints_of(self, peer: Peer) -> tuple[FreeHint, ...]:
        """Returns the free-space hints that an identity last reported, if any."""
        member = self._others.get(peer.name)
        return self._hints.get(peer.name, ()) if member is not None and member.peer == peer else ()

    def note_hints(self, peer: Peer, hints: tuple[FreeHint, ...]) -> None:
        """Stores a member's free-space hints. Hints from unknown identities are ignored."""
        member = self._others.get(peer.name)
        if member is not None and member.peer == peer:
            self._hints[peer.name] = hints[:HINTS_MAX]

    def hear(self, rumour: Rumour, now: float) -> MemberChange | None:
        """
        Applies a rumour and returns the change, or returns None if the rumour is not newer than the table.

        If the rumour is a false one about this daemon, the daemon raises its refutation count above the
        rumour's, and the returned change contains the refuting entry. Rumours about another identity with
        this daemon's name change nothing.

        The resulting table does not depend on the order of the rumours, except for `since` and this daemon's
        own refutation count.
        """
        if rumour.refutation > REFUTATIONS_MAX:
            return None
        if rumour.peer.name == self._me.peer.name:
            return self._apply_own_rumour(rumour)
        if rumour.state is MemberState.LEFT:
            self._left[rumour.peer.name] = max(rumour.peer, self._left.get(rumour.peer.name, rumour.peer))
        before = self._others.get(rumour.peer.name)
        if before is not None and not supersedes(rumour, before):
            return None
        is_same_state = before is not None and (before.peer, before.state) == (rumour.peer, rumour.state)
        since = before.since if before is not None and is_same_state else now
        witnessed = rumour.state <= MemberState.SUSPECT or (before is not None and before.witnessed)
        after = Member(rumour.peer, rumour.endpoint, rumour.state, rumour.refutation, since, witnessed)
        if before is not None and before.peer != after.peer:
            self._hints.pop(rumour.peer.name, None)
        self._others[rumour.peer.name] = after
        self.moves += before is None or before.endpoint != after.endpoint
        # Replace, insert or remove the entry in the sorted list of live members.
        index = bisect_left(self._present, after.peer.name, key=lambda member: member.peer.name)
        stop = index + (before is not None and before.present)
        self._present[index:stop] = [after] if after.present else []
        # Deleting the name first moves it to the end of `_gone`, which is ordered by the last state change.
        if after.present or not is_same_state:
            self._gone.pop(after.peer.name, None)
        if not after.present:
            self._gone.setdefault(after.peer.name)
        return MemberChange(before, after)

    def forget(self, before: float) -> list[str]:
        """
        Drops the members that died or left no later than `before`, and returns their names.

        It also drops the oldest ones if there are more than `GONE_MAX`.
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
        """Removes another member from the table."""
        for table in (self._others, self._gone, self._hints):
            table.pop(name, None)
        self._present = [member for member in self.all() if member.present]
        self.moves += 1

    def move(self, endpoint: Endpoint, *, refute: bool) -> None:
        """Changes this daemon's endpoint. With `refute`, the new entry also overrides older rumours."""
        refutation = self._me.refutation + refute
        self._me = replace(self._me, endpoint=endpoint, refutation=refutation)
        self.moves += 1

    def leave(self, now: float) -> None:
        """Permanently sets this daemon's state to left."""
        self._me = replace(self._me, state=MemberState.LEFT, since=now)

    def _apply_own_rumour(self, rumour: Rumour) -> MemberChange | None:
        """Refutes a rumour about this daemon, unless it concerns another identity, is outdated or is true."""
        before = self._me
        if rumour.peer != before.peer or not supersedes(rumour, before):
            return None
        is_true = (rumour.state, rumour.endpoint) == (before.state, before.endpoint)
        refutation = rumour.refutation if is_true else rumour.refutation + 1
        self._me = replace(before, refutation=refutation)
        return MemberChange(before, self._me)
