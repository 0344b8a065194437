"""The members that count as live for the addresses of Services."""

from __future__ import annotations

import pytest

from ring.ring import Peer
from weaveipam.kube.announcements import SUSPECT_S, live_names
from weaveipam.protocol.requests.status import MemberView
from weaveipam.protocol.values import Endpoint, MemberState


@pytest.mark.parametrize(
    ("state", "seconds", "is_live"),
    [
        (MemberState.ALIVE, 0, True),
        (MemberState.SUSPECT, SUSPECT_S / 2, True),
        (MemberState.SUSPECT, SUSPECT_S, False),
        (MemberState.DEAD, 0, False),
        (MemberState.LEFT, 0, False),
    ],
)
def test_a_suspect_has_time_to_refute(state: MemberState, seconds: float, *, is_live: bool) -> None:
    """A short suspicion moves no address, and a longer one does before the member is dead."""
    member = MemberView(Peer("a", 1), Endpoint("10.0.0.1", 6783), state, seconds, 0, is_self=False)

    assert is_live == ("a" in live_names([member]))
