"""What many durable allocations cost in memory and on disk, counted in bytes and records."""

from __future__ import annotations

import tracemalloc
from dataclasses import replace
from pathlib import Path

import pytest

from ring.address import Family, Range
from ring.ring import Token
from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol.decisions import NameRecord
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.messages.transfer import Grant
from weaveipam.core.protocol.records import Leased, Record, StoredName
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.membership import Leave
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.core.state.name_store import NameStore
from weaveipam.core.state.replicas import record_place
from weaveipam.core.transfer.leave import PAGES_PER_BATCH
from weaveipam.daemon.storage.store import Store

COUNT = 2000
FIRST = 10 << 24


def allocation(number: int) -> Allocation:
    """A typical durable allocation."""
    assigned = Assigned("machines", Family.V4, Range(FIRST + number, FIRST + number + 1), 12, FIRST)
    return Allocation(f"vm/{number}", "default", (assigned,), True, (("owner", "test"),), since=1_800_000_000)


@pytest.mark.parametrize("is_owner", [False, True])
def test_an_elector_loads_one_lean_copy_of_each_allocation(tmp_path: Path, *, is_owner: bool) -> None:
    """Loading a record takes little memory even at the peak, also if the elector has the allocation too."""
    allocations = [allocation(number) for number in range(1, COUNT + 1)]
    records: list[Record] = [
        StoredName(NameRecord(*record_place(each), Token(0, 1), each, 1, "node-1")) for each in allocations
    ]
    records += map(Leased, allocations if is_owner else ())
    store = Store.open(tmp_path / "store").store
    store.write([Persist(tuple(records), (), Durability.PROCESS)])

    tracemalloc.start()
    try:
        names = NameStore.restore(store.read())
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
        store.close()

    assert [record.kept for record in names.all()] == allocations
    assert peak_bytes / COUNT < 950


def three_daemons() -> Cluster:
    """Daemons a, b and c, whose pages have one record."""
    cluster = Cluster()
    cluster.form("abc", pool("p", "10.0.0.0/23"))
    for name, host in cluster.hosts.items():
        host.settings = replace(host.settings, allocation=replace(host.settings.allocation, names_per_page=1))
        cluster.start(name)
    cluster.run(5)
    return cluster


@pytest.mark.parametrize("crashes", [False, True])
def test_a_leave_transfers_allocations_in_batches(*, crashes: bool) -> None:
    """No grant has more than a batch of allocations, and each one arrives once, even after a crash."""
    cluster = three_daemons()
    allocations = [
        cluster.allocate("c", "", Allocate(f"vm{number}", durable=True))
        for number in range(3 * PAGES_PER_BATCH + 1)
    ]
    table = cluster.running("c")._local.allocations

    cluster.ask("c", Leave())
    if crashes:
        cluster.run(10, lambda: len(table) <= 2 * PAGES_PER_BATCH)
        cluster.lose_power("c")
        cluster.start("c")
    cluster.run(30, lambda: "c" in cluster.ended)

    grants = [it for _, send in cluster.sent for it in messages(send) if isinstance(it, Grant)]
    received = [each for name in "ab" for each in cluster.running(name)._local.allocations]
    assert cluster.ended == {"c"}
    assert max(len(grant.allocations) for grant in grants) == PAGES_PER_BATCH
    assert sorted(received) == sorted(allocations)
