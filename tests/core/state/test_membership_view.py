"""Names and identities of other members."""

from __future__ import annotations

from ring.ring import Peer
from weaveipam.core.gossip.members import Members
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.core.state.membership_view import as_identity, display_name

ENDPOINT = Endpoint("192.0.2.2", 6783)


def test_an_earlier_identity_is_not_the_member() -> None:
    """Only a name's latest identity is reachable. An earlier identity is shown with its incarnation."""
    members = Members(Peer("me", 1), Endpoint("192.0.2.1", 6783), 0.0)
    members.hear(Rumour(Peer("beta", 7), ENDPOINT, MemberState.ALIVE, 0), 0.0)

    earlier, latest = as_identity(Peer("beta", 5), members), as_identity(Peer("beta", 7), members)

    assert earlier is None
    assert latest is not None
    assert latest.endpoint == ENDPOINT
    assert display_name(Peer("beta", 7), members) == "beta"
    assert display_name(Peer("beta", 5), members) == str(Peer("beta", 5))
    assert display_name(Peer("gamma", 5), members) == "gamma"
