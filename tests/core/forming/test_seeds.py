"""When the first seed forms a cluster, and with whom."""

from __future__ import annotations

from random import Random

from ring.ring import Peer
from weaveipam.core.forming.other_daemons import UNANSWERED_INQUIRIES_MAX, Init, OtherDaemons
from weaveipam.core.forming.seeds import Seeds
from weaveipam.core.protocol.messages import UNFORMED, Header
from weaveipam.core.protocol.values import Endpoint

A, B = Peer("a", 1), Peer("b", 1)
SEEDS = Init(("a", "b"))


def with_response_from(peer: Peer, init: Init = SEEDS) -> OtherDaemons:
    """Another daemon that has replied."""
    heard = OtherDaemons()
    heard.note(Header(UNFORMED, peer, Endpoint(peer.name, 1)), init, needed=True)
    heard.others[peer.name].has_responded = True
    return heard


def test_the_identities_that_answered_form_the_cluster() -> None:
    """The first seed forms the cluster from the identities that replied, and the second seed never does."""
    genesis = Seeds(A, SEEDS, (), with_response_from(B), Random(1)).decide(())

    assert genesis is not None
    assert (A, B) == genesis.seeds
    assert Seeds(B, SEEDS, (), with_response_from(A), Random(1)).decide(()) is None


def test_a_seed_with_another_option_prevents_the_cluster() -> None:
    """A seed that was started with a number instead of the list prevents the cluster, and is named."""
    one = Seeds(A, SEEDS, (), with_response_from(B, Init(consensus=2)), Random(1))

    assert one.decide(()) is None
    assert "seed b was started with consensus=2" == one.why(())


def test_a_single_seed_first_asks_other_endpoints() -> None:
    """A single seed forms a cluster only after the other endpoints have had time to reply."""
    heard, other = OtherDaemons(), Endpoint("c", 1)
    one = Seeds(A, Init(("a",)), (), heard, Random(1))
    assert one.decide([other]) is None
    for _ in range(UNANSWERED_INQUIRIES_MAX):
        heard.ask(other)

    assert one.decide([other]) is not None
