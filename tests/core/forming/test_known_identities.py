"""The identities of other daemons that are stored."""

from __future__ import annotations

from ring.ring import Peer
from weaveipam.core.forming.known_identities import KnownIdentities
from weaveipam.core.protocol.effects import Persist
from weaveipam.core.protocol.records import KnownPeer
from weaveipam.core.protocol.values import Endpoint

ME = Peer("me", 5)
HERE, THERE = Endpoint("here", 1), Endpoint("there", 1)


def test_the_last_two_identities_of_a_daemon_are_kept() -> None:
    """A daemon's last two identities are kept, so its previous one is known. Older ones are deleted."""
    known = KnownIdentities(ME)
    for incarnation in (1, 2):
        known.store(Peer("a", incarnation), HERE)
    (persist,) = known.store(Peer("a", 3), THERE)

    assert isinstance(persist, Persist)
    assert (KnownPeer(Peer("a", 1), HERE).record_key,) == persist.delete
    assert [Peer("a", 2), Peer("a", 3)] == sorted(known.all())
    assert Peer("a", 2) == known.latest_other(Peer("a", 3))
    assert {HERE, THERE} == known.endpoints_of("a")


def test_an_identity_is_written_once_for_each_endpoint() -> None:
    """An identity is written only once for each endpoint, even across a restart."""
    known = KnownIdentities(ME)
    known.restore(KnownPeer(Peer("a", 1), HERE))

    assert not known.store(Peer("a", 1), HERE)
    assert known.store(Peer("a", 1), THERE)
    assert [THERE] == known.endpoints()


def test_the_own_identity_is_another_one_of_its_name() -> None:
    """A daemon's own identity counts among the identities of its name without being stored."""
    known = KnownIdentities(ME)

    assert not known.store(ME, HERE)
    assert ME == known.latest_other(Peer("me", 4))
    assert known.latest_other(ME) is None
