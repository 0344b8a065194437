"""Forming a cluster. `tests/core/node/test_forming.py` does it with whole daemons."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from ring.address import Family, Range
from ring.ring import Peer
from support.members import header
from weaveipam.core.forming.formation import GREETERS, Formation, InitOptions, is_valid_genesis
from weaveipam.core.forming.known_identities import IDENTITIES_MAX
from weaveipam.core.forming.other_daemons import OTHERS_MAX, UNANSWERED_INQUIRIES_MAX, Init
from weaveipam.core.protocol.effects import Durability, Level, Persist, Report, SendMessage
from weaveipam.core.protocol.messages import UNFORMED, Header
from weaveipam.core.protocol.messages.forming import Inquiry, InquiryReply
from weaveipam.core.protocol.records import BirthVote, KnownPeer
from weaveipam.core.protocol.requests.settings import SetInit
from weaveipam.core.protocol.values import ROUND_MAX, ClusterGenesis, Endpoint, GenesisBallot, Pool, PoolRange
from weaveipam.core.state.settings import AllocationSettings

A, B = Peer("a", 1), Peer("b", 1)
SEEDS = ("a", "b")
ASKING = Inquiry(SEEDS)
LATER_S = 100.0
"""When a daemon may form a cluster alone."""


def endpoint(name: str) -> Endpoint:
    """The endpoint of a daemon."""
    return Endpoint(name, 1)


def formation(me: Peer = A, seeds: tuple[str, ...] = SEEDS, join: tuple[str, ...] = ("a", "b")) -> Formation:
    """A daemon that starts with an empty disk."""
    options = InitOptions(
        endpoint=endpoint(me.name), join=tuple(map(endpoint, join)), init=Init(seeds), pools=()
    )
    return Formation(me, options, AllocationSettings(inquiry_s=1.0), Random(1), 0.0)


def test_all_other_endpoints_are_asked_again() -> None:
    """A daemon keeps asking all endpoints except its own."""
    one = formation()
    first = one.wake(0.0)
    assert one.wake(0.1) == []
    second = one.wake(one.wake_at)

    asked = SendMessage(endpoint("b"), Inquiry(SEEDS))

    assert [asked] == first == second


@pytest.mark.parametrize("is_heard_again", [False, True])
def test_only_a_packet_that_the_new_key_cannot_decrypt_prolongs_listening(is_heard_again: bool) -> None:
    """A peer that reads the new key from the Secret a moment earlier does not delay the cluster."""
    settings = AllocationSettings()
    options = InitOptions(endpoint=endpoint("a"), join=(), init=Init(), pools=(), has_key=False)
    one = Formation(A, options, settings, Random(1), 0.0)

    one.hear_undecrypted(endpoint("b"), 0.5)
    one.set_key(1.0, is_proposed=True)
    one.wake(0.9 + settings.listen_s)
    assert one.is_listening
    if is_heard_again:
        one.hear_undecrypted(endpoint("b"), 0.9 + settings.listen_s)
    one.wake(1.0 + settings.listen_s)

    assert is_heard_again == one.is_listening


def test_only_the_first_seed_decides() -> None:
    """Given the same replies, the first seed forms the cluster, and the second seed waits."""
    first, second = formation(A), formation(B)
    first.receive_reply(header(B), InquiryReply(A, None, SEEDS, None), 0.0)
    second.receive_reply(header(A), InquiryReply(B, None, SEEDS, None), 0.0)
    genesis = first.decide(LATER_S)

    assert genesis is not None
    assert (A, B) == genesis.seeds
    assert second.decide(LATER_S) is None
    assert "waiting for seed a" in second.why()


@pytest.mark.parametrize(
    ("reply", "expected"),
    [
        (None, "has not responded"),
        (InquiryReply(A, None, ("b", "c"), None), "other seeds (b,c)"),
        (InquiryReply(A, None, SEEDS, Peer("a", 0)), "earlier identity"),
    ],
)
def test_what_prevents_a_cluster(reply: InquiryReply | None, expected: str) -> None:
    """
    An unresponsive seed, a different seed list or a known earlier identity prevents a cluster.

    The status gives the reason.
    """
    one = formation()
    if reply is not None:
        one.receive_reply(header(B), reply, 0.0)

    assert one.decide(LATER_S) is None
    assert expected in one.why()


def test_an_identity_is_stored_before_it_is_answered() -> None:
    """An identity is persisted before the first reply to it, and later replies need no write."""
    one = formation(B)
    first = one.respond(header(A), ASKING, None, in_use=False)
    second = one.respond(header(A), ASKING, None, in_use=False)
    later = one.respond(header(Peer("a", 2)), ASKING, None, in_use=False)

    assert isinstance(first[0], Persist)
    assert Durability.HOST is first[0].durability
    assert [SendMessage] == [type(step) for step in second]
    assert isinstance(later[-1], SendMessage)
    assert InquiryReply(Peer("a", 2), None, SEEDS, A) == later[-1].message


def test_a_single_seed_first_asks_other_endpoints() -> None:
    """A single seed forms a cluster only after the other endpoints have had time to reply."""
    one = formation(A, ("a",), ("b",))
    decided = []
    for _ in range(UNANSWERED_INQUIRIES_MAX):
        decided.append(one.decide(LATER_S))
        one.wake(one.wake_at)

    assert [None] * UNANSWERED_INQUIRIES_MAX == decided
    assert one.decide(LATER_S) is not None


def test_two_clusters_with_the_same_options_differ() -> None:
    """Two clusters that are formed with the same options differ, because each has its own nonce."""
    one = formation(A, ("a",), ())

    assert one.decide(LATER_S) != one.decide(LATER_S)


LOW = PoolRange(Family.V4, Range(0, 8), 32)
HIGH = PoolRange(Family.V4, Range(8, 16), 32)
OVER = PoolRange(Family.V4, Range(7, 9), 32)


@pytest.mark.parametrize(
    ("seeds", "pools", "expected"),
    [
        ((A,), (), True),
        ((A, B), (Pool("x", "n", (LOW, HIGH)), Pool("y", "m", (OVER,))), True),
        ((), (Pool("x", "n", (LOW,)),), False),
        ((A,), (Pool("x", "n", ()),), False),
        ((A,), (Pool("x", "n", (LOW,)), Pool("x", "n", (HIGH,))), False),
        ((A,), (Pool("x", "n", (LOW,)), Pool("y", "n", (OVER,))), False),
        ((A,), (Pool("x", "n", (LOW, HIGH, OVER)),), False),
    ],
)
def test_invalid_data_of_a_cluster_are_refused(
    seeds: tuple[Peer, ...], pools: tuple[Pool, ...], expected: bool
) -> None:
    """A cluster is invalid without seeds, or if its pools share names or addresses."""
    assert expected is is_valid_genesis(ClusterGenesis(bytes(16), seeds, pools))


def test_two_identities_of_each_name_are_stored() -> None:
    """Two identities are stored for each name, which is enough to know that there was an earlier one."""
    one = formation(B)
    disk: set[object] = set()
    for incarnation in range(1, 30):
        for step in one.respond(header(Peer("a", incarnation)), ASKING, None, in_use=False):
            if isinstance(step, Persist):
                disk.update(record.record_key for record in step.put)
                disk.difference_update(step.delete)

    assert len(disk) == 2
    assert Peer("a", 29) == one.known.latest_other(Peer("a", 30))


def test_an_identity_without_room_is_not_answered() -> None:
    """A daemon does not reply to an identity that it has no room to store, unless it is in a cluster."""
    one = formation(B)
    one.restore(KnownPeer(Peer(f"n{index}", 1), endpoint("n")) for index in range(IDENTITIES_MAX))
    genesis = ClusterGenesis(bytes(16), (B,), ())

    full = Report(Level.DEBUG, "lives-full", (("peer", str(A)),))
    assert [full] == one.respond(header(A), ASKING, None, in_use=False)
    assert [SendMessage] == [type(step) for step in one.respond(header(A), ASKING, genesis, in_use=False)]


def test_endpoints_without_a_member_are_contacted() -> None:
    """A daemon contacts configured and known endpoints that have no member, but never its own."""
    one = formation(A, SEEDS, ("a", "b", "d"))
    one.known.store(Peer("c", 1), endpoint("c"))
    greeted = {place for _ in range(50) for place in one.endpoints_to_greet(frozenset())}

    assert {endpoint("b"), endpoint("c"), endpoint("d")} == greeted
    assert {endpoint("c")} == one.endpoints_to_greet(frozenset((endpoint("b"), endpoint("d"))))
    assert set() == one.endpoints_to_greet(frozenset(map(endpoint, "bcd")))


def test_a_lost_founder_is_contacted() -> None:
    """Members contact a lost founder, so that it forms no second cluster. In a large cluster only some do."""
    one = formation(B, (), ("a",))
    for number in range(100):
        one.known.store(Peer(f"gone{number}", 1), endpoint(f"gone{number}"))
    one.known.store(A, endpoint("a"))
    one.stop(ClusterGenesis(bytes(16), (A,), ()))
    many = frozenset(endpoint(f"there{number}") for number in range(10 * GREETERS))

    assert all(endpoint("a") in one.endpoints_to_greet(frozenset()) for _ in range(20))
    assert 0 < sum(endpoint("a") in one.endpoints_to_greet(many) for _ in range(200)) < 60


def test_a_seed_asks_the_senders_of_packets() -> None:
    """A seed asks some of the daemons that sent it packets, because they may know a cluster."""
    alone, named = formation(A, ("a",), ()), formation(A, SEEDS)
    alone.wake(0.0)
    for daemon in (alone, named):
        for number in range(2 * GREETERS):
            stranger = Header(bytes(7) + b"1", Peer(f"n{number}", 1), endpoint(f"n{number}"))
            assert [] == daemon.receive_foreign(stranger, stranger.endpoint, UNFORMED, None, 0.1)
    asked = [alone.wake(now) for now in (0.1, 2.0, 4.0)]

    expected = [SendMessage(endpoint(f"n{number}"), Inquiry(("a",), back=True)) for number in range(GREETERS)]
    assert [expected] * 3 == asked
    back = [SendMessage(endpoint(f"n{number}"), Inquiry(SEEDS, back=True)) for number in range(GREETERS)]
    assert [SendMessage(endpoint("b"), ASKING), *back] == named.wake(0.1)


@pytest.mark.slow
def test_the_number_of_noted_daemons_is_limited() -> None:
    """Daemons beyond the limit are reported instead of recorded, but there is always room for a seed."""
    one = formation()
    for number in range(OTHERS_MAX):
        one.receive_reply(header(Peer(f"n{number}", 1)), InquiryReply(A, None, (), None), 0.0)
    told = one.receive_reply(header(Peer("more", 1)), InquiryReply(A, None, (), None), 0.0)

    assert ["lives-full", "answers-full"] == [step.event for step in told if isinstance(step, Report)]
    assert one.decide(LATER_S) is None
    one.receive_reply(header(B), InquiryReply(A, None, SEEDS, None), 0.0)
    assert one.decide(LATER_S) is not None


def test_a_vote_survives_other_options() -> None:
    """A daemon that voted keeps its vote when it gets its first options again."""
    one = formation()
    vote = BirthVote(GenesisBallot(ROUND_MAX, B), None, None)
    one.restore([vote])
    for command in (SetInit((), 3), SetInit(("x",)), SetInit((), 4)):
        one.reconfigure(command, 0.0)

    reply = one.reply(header(B), None, in_use=False).message
    assert isinstance(reply, InquiryReply)
    assert (4, B) == (reply.consensus, reply.vote)


def test_a_daemon_that_knows_a_cluster_forms_none() -> None:
    """A daemon that knows of a cluster never forms one, not even later, when it may join that cluster."""
    one, other = formation(seeds=()), formation(seeds=())
    taken = InquiryReply(A, ClusterGenesis(b"", (B,), ()), (), Peer("a", 0), in_use=True)
    assert one.check_name(taken, 0.0)
    for daemon in (one, other):
        daemon.reconfigure(SetInit(("a",), is_first=True), LATER_S)
    one.check_name(replace(taken, in_use=False), 1.0)

    assert one.decide(LATER_S) is None
    genesis = other.decide(0.0)
    assert genesis is not None
    assert (A,) == genesis.seeds
