"""Which members have said that they are cordoned."""

from __future__ import annotations

from ring.ring import Peer
from weaveipam.core.state.cordons import Cordons
from weaveipam.core.state.settings import AllocationSettings

A, B = Peer("a", 1), Peer("b", 1)


def test_a_cordon_ends_when_it_is_withdrawn_or_not_repeated() -> None:
    """A cordon ends when it is withdrawn or no longer repeated, but not after one missing notice."""
    cordons = Cordons(AllocationSettings())
    for peer in (A, B):
        cordons.note(peer, 0.0, cordoned=True)
    cordons.note(B, 1.0, cordoned=False)

    assert not cordons.has(B, 1.0)
    assert cordons.has(A, 2 * cordons.repeat_s)
    assert not cordons.has(A, 3 * cordons.repeat_s)
