"""Descriptions of steps."""

from __future__ import annotations

from dataclasses import replace

from ring.address import Range
from ring.ring import Peer, Run, Token
from simulations.explorer.member import POOL, RING, SentMessage
from simulations.explorer.step_labels import arrival_label, format_names, format_runs
from simulations.explorer.worlds import pool
from weaveipam.core.protocol.decisions import Ballot, Command, RingRanges, Vote
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.transfer import Grant, GrantAck
from weaveipam.core.protocol.messages.voting import Accept, AddressUse, Prepare, Promise
from weaveipam.core.protocol.values import RingRuns

A, B, X = (Peer(name, 1) for name in "abx")
RUN = Run(0, 2, Token(1, 3), A, B)
DECREE = Command((X,), (RingRuns(RING, (RUN,)),), (A,))


def test_runs() -> None:
    """A run is shown with its addresses, owner, token and author."""
    assert "0-1 is a's at (1, 3), says b" == format_runs([RUN])
    assert "0 is a's at (1, 3), says b, 4 is x's at (0, 0), says x" == format_runs(
        [RUN.clipped(0, 1), Run(4, 5, Token(0, 0), X, X)]
    )


def test_names() -> None:
    """Names are sorted, and an empty set of names is shown as "nobody"."""
    assert "a and b" == format_names({B, A})
    assert "nobody" == format_names(())


def test_what_is_said_in_a_roll_call() -> None:
    """A ballot is shown as the number of fenced members, the round and the proposer."""
    ballot = Ballot(1, 2, A)
    assert "b hears from a: promise ballot 1.2.a of decision 3 without x, asked again (2)" == arrival_label(
        B, SentMessage(A, B, Prepare(3, ballot, (X,), 2, (), 0))
    )
    assert (
        "a hears from b: I promise ballot 1.2.a of decision 3, know what you know, have admitted b, "
        "have accepted in 1.1.b: without x, 0-1 is a's at (1, 3), says b"
    ) == arrival_label(
        A, SentMessage(B, A, Promise(3, ballot, 1, True, (), Vote(Ballot(1, 1, B), DECREE), (B,)))
    )
    assert "b hears from a: accept in ballot 1.2.a as decision 3: without nobody, all owners stay" == (
        arrival_label(B, SentMessage(A, B, Accept(3, ballot, Command((), (), (A,)), ())))
    )


def test_what_is_said_of_pools() -> None:
    """Messages about pools show withheld addresses, used addresses and the new pool."""
    ballot = Ballot(0, 2, A)
    kept, used = RingRanges(RING, (Range(0, 1), Range(4, 6))), AddressUse("client", RING, Range(4, 5))
    assert (
        "b hears from a: promise ballot 0.2.a of decision 3 without nobody, keep back 0, 4-5"
        == arrival_label(B, SentMessage(A, B, Prepare(3, ballot, (), 1, (), 0, (), (kept,))))
    )
    assert (
        "a hears from b: I promise ballot 0.2.a of decision 3, know what you know, 4 is in use"
        == arrival_label(A, SentMessage(B, A, Promise(3, ballot, 1, True, (), None, (), (used,))))
    )
    smaller = Command((), (), (A,), (pool(Range(0, 4)),))
    for command, words in ((smaller, "a pool of 0-3"), (replace(smaller, put=(), drop=(POOL,)), "no pool")):
        said = arrival_label(B, SentMessage(A, B, Accept(3, ballot, command, ())))
        assert said.endswith(f": without nobody, all owners stay, {words}")


def test_what_is_said_of_space() -> None:
    """Ownership, grants and acknowledgements have their own descriptions."""
    assert "a hears from b: 0-1 is a's at (1, 3), says b" == arrival_label(
        A, SentMessage(B, None, Ownership(RING, (RUN,)))
    )
    assert "a hears from b: 0-1 is a's at (1, 3), says b, and in use" == arrival_label(
        A, SentMessage(B, A, Grant(1, 0, RING, (RUN,)))
    )
    assert "b hears from a: I have what you gave" == arrival_label(B, SentMessage(A, B, GrantAck(1)))
