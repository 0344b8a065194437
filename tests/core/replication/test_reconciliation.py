"""An owner and the electors agree within a minute, whatever made them differ."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.messages.identity import WitnessRequest
from weaveipam.core.protocol.messages.names import NameAction, NameEntry, NameReply, NameRequest
from weaveipam.core.protocol.requests.allocation import Allocate, GetAllocations, Release, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck
from weaveipam.core.replication.backlog import OVERDUE_S
from weaveipam.core.state.name_store import DIGEST_RECORDS_MAX, NameStore

ROUND_S = 6.0
"""The longest pause between two rounds with the preset `test`."""
REQUESTS = {
    "ordinary": Allocate("vm", durable=True, ttl_s=3600),
    "cluster-wide": Allocate("vm", durable=True, cluster_wide=True),
    "sticky": Allocate("pod", sticky=True, name="db"),
}


def store_of(cluster: Cluster, name: str) -> NameStore:
    """The records that an elector stores."""
    store: NameStore = cluster.running(name)._local.names
    return store


def contents(cluster: Cluster, name: str) -> list[Any]:
    """The allocations in an elector's records."""
    return [record.kept for record in store_of(cluster, name).all()]


def sent(cluster: Cluster, kind: type) -> list[Any]:
    """The messages of one kind in `Cluster.sent`."""
    return [message for _, send in cluster.sent for message in messages(send) if isinstance(message, kind)]


def lose(store: NameStore, _record: NameRecord) -> None:
    """Deletes the record."""
    store.drop(lambda _: True)


def end(store: NameStore, record: NameRecord) -> None:
    """Replaces the record with a tombstone, which rejects the same record when it is sent again."""
    store.add_tombstones([record])


def falsify(store: NameStore, record: NameRecord) -> None:
    """Replaces the record with one that looks newer."""
    assert record.kept is not None
    store.store([replace(record, kept=record.kept._replace(ttl_s=5, changed=1 << 40))])


@pytest.mark.parametrize("damage", [lose, end, falsify])
@pytest.mark.parametrize("kind", REQUESTS)
def test_the_next_round_repairs_any_difference(
    three: Cluster, kind: str, damage: Callable[[NameStore, NameRecord], None]
) -> None:
    """An elector gets the right record again, although nothing has told the owner of the difference."""
    three.allocate("c", "", REQUESTS[kind])
    three.run(2)
    expected = contents(three, "b")
    (record,) = store_of(three, "a").all()

    damage(store_of(three, "a"), record)
    assert contents(three, "a") != expected
    three.run(ROUND_S + 1)

    assert contents(three, "a") == expected


@pytest.mark.slow
def test_a_round_writes_nothing_and_sends_no_record_if_all_agree(three: Cluster) -> None:
    """Each owner asks each other elector once per round, and the elector only confirms the digest."""
    for kind, request in REQUESTS.items():
        three.allocate("c", "", replace(request, key=kind))
    three.run(2 * ROUND_S)
    disks = {name: dict(host.disk) for name, host in three.hosts.items()}
    three.sent.clear()

    three.run(4 * ROUND_S)

    replies, pairs = sent(three, NameReply), 3 * 2
    assert 4 * pairs <= len(replies) <= 6 * pairs
    assert all(reply.agrees and reply.page is None for reply in replies)
    assert disks == {name: host.disk for name, host in three.hosts.items()}


def test_a_new_owner_ends_a_record_whose_tombstone_was_never_sent(three: Cluster) -> None:
    """The receiver of an address compares it immediately, without waiting for a round or for the donor."""
    (address,) = three.allocate("c", "", REQUESTS["ordinary"]).addresses
    three.run(2)
    three.lose(NameRequest, of="c")
    three.answer("c", Release("vm"))
    three.running("a")._manager.replicator._reconciliation._round_at += ROUND_S

    three.allocate("a", "", Allocate("pod", wants=(Want(family=address.family, within=(address.range,)),)))
    three.run(0.5)

    assert [contents(three, name) for name in "abc"] == [[], [], []]


@pytest.mark.slow
def test_a_record_is_confirmed_although_its_replies_were_lost() -> None:
    """A standby that has stored a record has no difference, but the owner still needs its confirmation."""
    two = Cluster()
    two.form("a", pool("p", "10.0.0.0/24"))
    two.add("b", join="a")
    two.run(5)
    two.lose(NameReply)
    allocation = two.allocate("a", "", REQUESTS["ordinary"])
    two.run(2)

    two.lose()
    two.run(OVERDUE_S)

    assert two.answer("a", GetCheck()).problems == ()
    assert two.running("a")._local.allocations.receipts.of(allocation).partner.name == "b"


def test_a_delayed_record_does_not_replace_a_later_ttl(three: Cluster) -> None:
    """Two versions of one allocation have the same token, and the elector keeps the later one."""
    three.allocate("c", "", REQUESTS["ordinary"])
    three.run(1)
    (first,) = store_of(three, "a").all()
    three.allocate("c", "", replace(REQUESTS["ordinary"], ttl_s=60))
    three.run(0.5)

    store_of(three, "a").handle([NameEntry(1, NameAction.STORE, first)])

    assert [kept.ttl_s for kept in contents(three, "a")] == [60]


@pytest.mark.slow
def test_a_record_that_the_disk_lacks_reveals_a_rollback(three: Cluster) -> None:
    """A daemon whose rollback no witness can detect keeps the record, and gets its allocation back."""
    three.run(2)
    three.lose(WitnessRequest)
    snapshot = dict(three.hosts["c"].disk)
    allocation = three.allocate("c", "", REQUESTS["ordinary"])
    three.run(0.1)
    three.crash("c")
    three.lose()
    three.hosts["c"].disk = snapshot

    three.start("c")
    three.run(10)

    (why,) = [dict(report.fields)["why"] for _, report in three.reports if report.event == "next-life"]
    assert "an elector has a record" in str(why)
    assert [each.addresses for each in three.answer("c", GetAllocations()).allocations] == [
        allocation.addresses
    ]


@pytest.mark.slow
def test_only_the_batch_that_differs_is_listed() -> None:
    """An owner with several batches of records finds a difference in the last one, and lists only that."""
    cluster = Cluster()
    cluster.form("abc", pool("p", "10.0.0.0/18"))
    cluster.run(5)
    for number in range(2 * DIGEST_RECORDS_MAX + 10):
        cluster.submit("c", Allocate(f"vm{number}", durable=True))
    cluster.run(2 * ROUND_S)
    expected, last = contents(cluster, "b"), store_of(cluster, "a").all()[-1]
    store_of(cluster, "a").drop(lambda record: record == last)
    cluster.sent.clear()

    cluster.run(ROUND_S + 1)

    assert len(expected) == 2 * DIGEST_RECORDS_MAX + 10
    assert contents(cluster, "a") == expected
    assert [len(reply.page.names) for reply in sent(cluster, NameReply) if reply.page] == [9]


def test_a_comparison_continues_once_the_witnesses_have_confirmed_the_disk_again(three: Cluster) -> None:
    """A reply that arrives while the disk is unconfirmed does not delay the repair by a round."""
    three.allocate("c", "", REQUESTS["ordinary"])
    three.run(2)
    three.cut = {"c"}
    three.answer("c", Release(key="vm"))
    three.run(1.5)
    # The witnesses have missed a counter, so after the restart they must confirm each new one.
    three.crash("c")
    three.cut = set()
    three.delay = lambda _name, send: 1.5 * any(isinstance(each, NameReply) for each in messages(send))
    three.start("c")
    three.run(0.2)
    three.lose(WitnessRequest, of="c")
    three.allocate("c", "pod")
    three.run(1.6)
    assert contents(three, "a")

    three.lose()
    three.delay = lambda _name, _send: 0.0
    three.allocate("c", "next-pod")
    three.run(2.5)

    assert contents(three, "a") == []
