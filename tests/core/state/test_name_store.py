"""The names that an elector stores."""

from __future__ import annotations

from ring.address import Family
from ring.ring import Token
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Durability
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameReply
from weaveipam.core.protocol.records import StoredName
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.state.name_store import NameStore
from weaveipam.core.state.sticky_names import name_address

KEPT = Allocation("name/db", "default", (), durable=True, name="db")


def record(epoch: int, kept: Allocation | None = None, name: str = "db") -> NameRecord:
    """The record of a name."""
    return NameRecord(RingId("default", Family.V6), name_address(name), Token(0, epoch), kept)


def test_a_record_is_on_stable_storage_before_the_reply() -> None:
    """A record is on stable storage before the reply, and a repeated request needs no write."""
    store = NameStore()
    entries = [NameEntry(7, NameAction.STORE, record(1))]
    (write,), reply = store.handle(entries)

    assert (write.put, write.durability) == ((StoredName(record(1)),), Durability.HOST)
    assert store.handle(entries) == ([], reply)
    assert reply == NameReply((7,))


def test_the_order_of_records_does_not_matter() -> None:
    """In any order of arrival, the higher token wins, and then the record with addresses."""
    records = [record(1, KEPT), record(2), record(2, KEPT)]

    assert NameStore(records).all() == NameStore(reversed(records)).all() == (record(2, KEPT),)
    assert NameStore(records[:2]).all() == (record(2),)


def test_a_late_end_leaves_a_later_use_alone() -> None:
    """A late end of an earlier use leaves a name's record alone, and the end of the later use deletes it."""
    store = NameStore([record(2)])

    assert store.handle([NameEntry(1, NameAction.END, record(1))])[0] == []
    (write,), _ = store.handle([NameEntry(2, NameAction.END, record(2))])
    assert write.delete == (StoredName(record(2)).record_key,)
    assert store.all() == ()


def test_a_look_stores_nothing() -> None:
    """A lookup reports which names have a record, and stores nothing."""
    store = NameStore([record(2)])
    looks = [
        NameEntry(1, NameAction.LOOKUP, record(0)),
        NameEntry(2, NameAction.LOOKUP, record(0, name="new")),
    ]

    assert store.handle(looks) == ([], NameReply((1, 2), in_use=(1,)))
