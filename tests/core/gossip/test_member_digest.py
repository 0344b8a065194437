"""The table of members, as anti-entropy compares it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.ring import Peer
from weaveipam.core.gossip import reconcile
from weaveipam.core.gossip.member_digest import PLACES, MemberDigest
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages.anti_entropy import MemberShare, TableDigest
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState

ALIVE, SUSPECT, DEAD, LEFT = MemberState


def digests(peer: Peer, endpoint: Endpoint, refutation: int) -> tuple[int, int]:
    """Digests as a node computes them."""
    place, digest = codec.member_digest(peer, endpoint, refutation, b"key")
    return place % PLACES, digest


class Table:
    """The members as one daemon sees them, and their digest."""

    def __init__(self, name: str) -> None:
        self.members = Members(Peer(name, 1), Endpoint(name, 1), 0.0)
        self.digest = MemberDigest(self.members, digests)

    def hear(self, *rumours: Rumour) -> None:
        """Apply a rumour if it supersedes what is known."""
        for rumour in rumours:
            change = self.members.hear(rumour, 0.0)
            if change is not None:
                self.digest.note(change)

    @property
    def all(self) -> MemberShare:
        """A share with everything."""
        return self.digest.share(0, PLACES)


def said(name: str, state: MemberState = ALIVE, refutation: int = 0, incarnation: int = 1) -> Rumour:
    """A rumour."""
    return Rumour(Peer(name, incarnation), Endpoint(name, 1), state, refutation)


RUMOURS = st.lists(
    st.builds(
        said, st.sampled_from("cdefgh"), st.sampled_from(MemberState), st.integers(0, 2), st.integers(1, 2)
    )
)


@pytest.mark.slow
@given(RUMOURS)
def test_the_digest_follows_each_change(rumours: list[Rumour]) -> None:
    """After each change, the digest's sums and counts are those of the current members."""
    table = Table("a")
    table.hear(*rumours)
    fresh = MemberDigest(table.members, digests)
    there = [member for member in table.members.all() if member.present]

    assert table.digest.fingerprint == fresh.fingerprint == table.digest.total(0, PLACES)
    assert table.digest.count(0, PLACES) == 1 + len(there)


@pytest.mark.slow
@given(RUMOURS, RUMOURS)
def test_a_full_exchange_makes_tables_equal(one: list[Rumour], other: list[Rumour]) -> None:
    """After a full exchange, both daemons know the same live members."""
    a, b = Table("a"), Table("b")
    a.hear(*one, said("b"))
    b.hear(*other, said("a"))
    told: MemberShare | None = a.all
    speaker, hearer, messages = a, b, 0
    while told is not None:
        hearer.hear(*told.rumours)
        told = hearer.digest.lacking(told)
        speaker, hearer, messages = hearer, speaker, messages + 1

    for knows, suspects in ((a, b), (b, a)):  # as in time those suspected turn out to be dead
        for member in knows.members.all():
            held = suspects.members.get(member.peer.name)
            if member.state is DEAD and held is not None and held.state is SUSPECT:
                suspects.hear(member.rumour())

    assert messages <= 4
    assert a.digest.fingerprint == b.digest.fingerprint
    assert b.digest.lacking(a.all) is None


def test_only_live_members_count() -> None:
    """Dead members and suspicions do not change the fingerprint."""
    a, b = Table("a"), Table("b")
    a.hear(said("b"), said("c", SUSPECT), said("d", DEAD), said("e", LEFT))
    b.hear(said("a"), said("c"))

    assert a.digest.fingerprint == b.digest.fingerprint
    assert {"a", "b", "c"} == {rumour.peer.name for rumour in a.all.rumours}


def test_a_dead_member_in_a_share_is_corrected() -> None:
    """The reply to a share lists a member that is dead here as a suspect, so that it can refute."""
    a, b = Table("a"), Table("b")
    a.hear(said("b"), said("d", DEAD, refutation=3))
    b.hear(said("a"), said("d", ALIVE, refutation=3))
    a.hear(*b.all.rumours)
    lacking = a.digest.lacking(b.all)

    assert lacking is not None
    assert (said("d", SUSPECT, refutation=3),) == lacking.rumours
    assert a.members.state_of(Peer("d", 1)) is DEAD
    assert replace(lacking, rumours=()) == MemberShare(0, PLACES, False, ())


def test_an_exchange_about_a_dead_member_ends() -> None:
    """A suspicion about a member that is dead here gets no reply, so the exchange ends."""
    a = Table("a")
    a.hear(said("d", DEAD, refutation=3))

    assert a.digest.lacking(MemberShare(0, PLACES, False, (said("d", SUSPECT, refutation=3),))) is None


def test_parts_cover_the_whole_table() -> None:
    """Every member is in exactly one part."""
    table = Table("a")
    table.hear(*(said(f"n{number}") for number in range(300)))
    cuts = [0, *table.digest.cuts(0, PLACES, 16), PLACES]
    shares = [table.digest.share(low, high) for low, high in pairwise(cuts)]

    assert sorted(cuts) == cuts
    assert len(cuts) == 17
    assert sum(len(share.rumours) for share in shares) == 301
    assert {rumour.peer.name for part in shares for rumour in part.rumours} >= {"a", "n0", "n299"}
    assert table.digest.cuts(5, 6, 16) == []


@pytest.mark.slow
def test_the_cost_of_a_part_depends_on_its_members(steps: Callable[..., int]) -> None:
    """The cost of a part depends on its members, and not on the size of the cluster."""
    table = Table("a")
    table.hear(*(said(f"n{number}") for number in range(5000)))
    shares: list[MemberShare] = []
    in_parts = steps(lambda: shares.extend(table.digest.share(place, place + 1) for place in range(PLACES)))

    assert in_parts < 2 * steps(lambda: table.digest.share(0, PLACES))
    assert sum(len(share.rumours) for share in shares) == 5001


def test_a_place_is_shared_whole() -> None:
    """All members that hash to the same place are shared together, however many there are."""
    names = [name for name in map(str, range(30_000)) if digests(Peer(name, 1), Endpoint(name, 1), 0)[0] == 7]
    one, other = Table(names[0]), Table(names[0])
    one.hear(*map(said, names[1:12]))
    other.hear(*map(said, names[1:9]))

    asked = reconcile.begin([(None, other.digest)])
    for mine, theirs in 4 * [(one, other), (other, one)]:
        answers = [answer for outline in asked for answer in reconcile.respond(outline, mine.digest)]
        asked = [answer for answer in answers if isinstance(answer, TableDigest)]
        for share in answers:
            if isinstance(share, MemberShare):
                theirs.hear(*share.rumours)
                lacking = theirs.digest.lacking(share)
                mine.hear(*(lacking.rumours if lacking else ()))

    assert one.digest.fingerprint == other.digest.fingerprint
