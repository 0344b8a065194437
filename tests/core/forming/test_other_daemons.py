"""The table of other daemons that belong to no cluster."""

from __future__ import annotations

from ring.ring import Peer
from support.members import header
from weaveipam.core.forming.other_daemons import JOIN_ONLY, UNANSWERED_INQUIRIES_MAX, Init, OtherDaemons
from weaveipam.core.protocol.values import Endpoint

SEEDS = Init(("a", "b"))


def test_options_are_shown_as_for_the_command() -> None:
    """A daemon's options are shown as a value for `--init`."""
    assert ["seeds=a,b", "consensus=3"] == [str(SEEDS), str(Init(consensus=3))]


def test_an_answer_counts_for_one_identity() -> None:
    """A reply counts for one identity only, and still counts if that identity's options change."""
    heard = OtherDaemons()
    heard.note(header(Peer("b", 1)), JOIN_ONLY, needed=False)
    heard.others["b"].has_responded = True
    heard.note(header(Peer("b", 1)), SEEDS, needed=False)
    assert (heard.others["b"].has_responded, heard.others["b"].init) == (True, SEEDS)
    heard.note(header(Peer("b", 2)), SEEDS, needed=False)

    assert not heard.others["b"].has_responded


def test_an_endpoint_is_asked_several_times() -> None:
    """An endpoint is asked several times before a cluster can be formed without its reply."""
    heard = OtherDaemons()
    b, c = Endpoint("b", 1), Endpoint("c", 1)
    heard.note(header(Peer("b", 1)), SEEDS, needed=False)
    heard.others["b"].has_responded = True
    assert "c:1 has not yet reported whether it is in a cluster" == heard.describe_pending_inquiry([b, c])
    for _ in range(UNANSWERED_INQUIRIES_MAX):
        heard.ask(c)

    assert "" == heard.describe_pending_inquiry([b, c])


def test_daemons_with_other_options_are_named() -> None:
    """Daemons with different options are listed by name, if they are allowed to form a cluster."""
    heard = OtherDaemons()
    for name, init in (("d", Init(consensus=3)), ("c", Init(consensus=5)), ("b", SEEDS), ("e", JOIN_ONLY)):
        heard.note(header(Peer(name, 1)), init, needed=False)

    assert (
        "; started differently: b with seeds=a,b, c with consensus=5"
        == heard.describe_conflicting_options(Init(consensus=3))
    )


def test_silent_endpoints_are_named() -> None:
    """Endpoints that have not replied to several requests are listed, up to a limit."""
    heard = OtherDaemons()
    places = [Endpoint("192.0.2.1", number) for number in range(1, 9)]
    for _ in range(UNANSWERED_INQUIRIES_MAX):
        assert "" == heard.describe_unresponsive(places)
        for place in places:
            heard.ask(place)

    assert "; no response from 192.0.2.1:1, 192.0.2.1:2:" in heard.describe_unresponsive(places[:2])
    assert "192.0.2.1:5 and 3 more: if" in heard.describe_unresponsive(places)
    assert "behind NAT, --advertise the public address" in heard.describe_unresponsive(places)

    heard.note(header(Peer("b", 1)), SEEDS, needed=False)
    heard.others["b"].has_responded = True
    assert "" == heard.describe_unresponsive(places)
