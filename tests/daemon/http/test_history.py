"""Addresses as logs write them, and history gaps. `tests/e2e/test_history.py` uses real daemons."""

from __future__ import annotations

import pytest

from ring.address import parse_address
from ring.ring import Peer
from weaveipam.core.protocol.decisions import Removal
from weaveipam.core.protocol.requests.history import GetHistory, History
from weaveipam.core.protocol.requests.remote import MemberResponse, MemberResponses, SilentMember
from weaveipam.core.protocol.requests.status import MemberList
from weaveipam.core.protocol.values import MemberState
from weaveipam.daemon.queries.history import find_gaps, parse_logged_address


@pytest.mark.parametrize(
    ("address", "texts"),
    [
        ("10.0.0.9", "10.0.0.9:443 10.0.0.9.443: 10.0.0.9#53 10.0.0.9/24 [10.0.0.9] 10.0.0.9,"),
        ("10.0.0.9", "::ffff:10.0.0.9 ::FFFF:10.0.0.9:443 [::ffff:10.0.0.9]:443 ::ffff:a00:9"),
        ("fd00::9", "fd00::9 [fd00::9] [fd00::9]:443 fd00::9.443 fd00::9/64 fd00::9%eth0"),
        ("fd00::9:443", "fd00::9:443"),
        (None, "web shop/web 02:42:0a:00:00:09 10.0.0.256:80 10.0.0 cafe 7"),
    ],
)
def test_an_address_is_found_in_the_forms_of_logs(address: str | None, texts: str) -> None:
    """Addresses are recognized in the forms that logs use, but names and MAC addresses are not."""
    for text in texts.split():
        assert (address and parse_address(address)) == parse_logged_address(text), text


def test_each_gap_has_its_own_reason() -> None:
    """
    Each gap in the history is reported with its own reason.

    A removed node counts even after gossip has forgotten it, unless it has rejoined.
    """
    answers = (
        MemberResponse(Peer("old", 2), History((), 100)),
        MemberResponse(Peer("new", 1), History((), 300)),
    )
    replies = MemberResponses(answers, (SilentMember(Peer("down", 1), MemberState.DEAD, 5),))
    members = MemberList((), (Removal(1, Peer("gone", 1)), Removal(2, Peer("old", 1))))

    found = find_gaps(GetHistory("web", start=200), replies, members)

    assert [("unanswered", ["down"]), ("departed", ["gone"]), ("not-recorded", ["new"])] == [
        (gap["reason"], gap["nodes"]) for gap in found
    ]
    assert [] == find_gaps(GetHistory("web", start=300), MemberResponses(answers, ()), MemberList(()))
