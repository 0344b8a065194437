"""How a new daemon is admitted."""

from __future__ import annotations

import math
from dataclasses import replace

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.decisions.admission import Admission
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.messages.voting import AdmissionRequest, AdmissionVote
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, MemberState
from weaveipam.core.state.membership_view import no_advice
from weaveipam.core.state.settings import AllocationSettings

ME = Peer("me", 1)
A, B, C = (Peer(name, 1) for name in "abc")
SETTINGS = AllocationSettings(inquiry_s=1.0)
STATE = AcceptorState.new(ME, ClusterGenesis(bytes(16), (A, B, C), ()))


def admission(*known: Peer) -> Admission:
    """The admission of a daemon that knows some members."""
    members = Members(ME, Endpoint("me", 1), 0.0)
    for peer in known:
        members.hear(Rumour(peer, Endpoint(peer.name, 1), MemberState.ALIVE, 0), 0.0)
    it = Admission(SETTINGS, members)
    it.start(0.0)
    return it


def asked(it: Admission, now: float, state: AcceptorState = STATE) -> list[str]:
    """The receivers of requests."""
    tells = it.wake(state, now)
    assert all(tell.message == AdmissionRequest(state.config.number) for tell in tells)
    return [tell.target.host for tell in tells]


def test_each_elector_is_asked_until_it_answers() -> None:
    """Each elector is asked until it replies. Electors with an unknown endpoint are asked later."""
    it = admission(A, B)

    assert ["a", "b"] == asked(it, 0.0)
    assert [] == asked(it, 0.5)
    it.add_vote(A, AdmissionVote(0, ME), STATE)
    assert ["b"] == asked(it, 1.0)
    assert {A} == it.admitted_by
    assert "b, c" in it.why(STATE, no_advice)


def test_another_identity_of_an_elector_is_not_asked() -> None:
    """Another identity of an elector is not asked for admission, because it has a different roster."""
    it = admission(A, Peer("b", 2))

    assert ["a"] == asked(it, 0.0)


def test_votes_count_until_the_next_decision() -> None:
    """Admission votes expire at the next decision, which may change the electors and omit the new daemon."""
    it = admission(A, B)
    it.add_vote(A, AdmissionVote(0, ME), STATE)
    later = replace(STATE, config=replace(STATE.config, number=1))
    it.add_vote(B, AdmissionVote(0, ME), later)

    assert not it.admitted_by
    assert ["a", "b"] == asked(it, 1.0, later)


def test_the_reason_says_what_to_do() -> None:
    """The reason for waiting ends with advice about the electors that have not replied."""
    it = admission(A, B, Peer("c", 2))
    why = it.why(STATE, lambda about: f"start {len(about)} daemons")
    assert why.endswith(f"no response from a, b, c#{1:016x}; start 3 daemons")
    it = admission(A, B, C)
    it.add_vote(C, AdmissionVote(0, ME), STATE)

    assert "no response from a, b; if this persists, run weaveipam check on one of them" in it.why(
        STATE, no_advice
    )


def test_an_admitted_daemon_asks_nobody() -> None:
    """An admitted daemon sends no admission requests, and has no timer for them."""
    it = admission(A)

    assert [] == asked(it, 0.0, STATE.admit())
    assert math.inf == it.wake_at
