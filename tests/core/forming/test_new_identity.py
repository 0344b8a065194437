"""How a daemon takes a new identity."""

from __future__ import annotations

from random import Random

from ring.ring import Peer
from weaveipam.core.forming import new_identity
from weaveipam.core.protocol.effects import Durability
from weaveipam.core.protocol.records import Identity, RecordKey


def test_the_next_identity_is_later_than_all_others() -> None:
    """The next identity has the same name, and is later than all known identities."""
    identities = [Peer("a", 7 << 20), Peer("a", 9 << 20 | 5), Peer("a", 8 << 20)]
    after = new_identity.next_identity(identities, Random(1))

    assert "a" == after.name
    assert (10 << 20) <= after.incarnation < (12 << 20)


def test_two_copies_take_different_identities() -> None:
    """Two copies of a daemon take different identities, except with a chance of one in a million."""
    old = Peer("a", 7 << 20)

    assert 100 == len({new_identity.next_identity([old], Random(seed)) for seed in range(100)})


def test_a_new_identity_is_one_write() -> None:
    """One synced write stores the new identity and deletes the records of the earlier one."""
    identity, gone = Peer("a", 8), (RecordKey("Resting", "x"), RecordKey("Outgoing", "y"))
    persist = new_identity.take_identity(identity, gone)

    assert (Identity(identity),) == persist.put
    assert gone == persist.delete
    assert Durability.HOST is persist.durability
