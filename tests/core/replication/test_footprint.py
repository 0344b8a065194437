"""What many durable allocations cost in memory and on disk, counted in bytes and records."""

from __future__ import annotations

import cProfile
import tracemalloc
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ring.address import Family, Range
from ring.ring import Peer, Token
from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.decisions import ClusterConfig, NameRecord
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.transfer import Grant
from weaveipam.core.protocol.messages.voting import ConfigShare
from weaveipam.core.protocol.records import ConfigRecord, Leased, Record, StoredName
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.requests.membership import (
    GetDecisionProgress,
    GetLeaveProgress,
    Leave,
    RemovePeers,
)
from weaveipam.core.protocol.values import Allocation, Assigned, Endpoint
from weaveipam.core.state.name_store import NameStore
from weaveipam.core.state.replicas import as_inherited, record_place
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


def peak_bytes_of(work: Callable[[], object]) -> int:
    """The most memory that a function needs in addition to what exists before."""
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def forget_last_list() -> None:
    """Replaces the list of kept allocations that the codec caches, as if this were another process."""
    codec.encode_record(ConfigRecord(ClusterConfig(1, (), (), kept=(allocation(0),))))


def test_a_list_of_kept_allocations_needs_little_more_memory_than_its_bytes() -> None:
    """Neither the sender nor a receiver that has the allocations holds the whole list in another form."""
    allocations = {each.key: each for each in map(allocation, range(1, COUNT + 1))}
    header = Header(bytes(8), Peer("a", 1), Endpoint("a", 1), codec.WIRE_VERSION)
    message = ConfigShare(ClusterConfig(1, (), (), kept=tuple(allocations.values())))
    content = codec.encode_content(header, [message])
    forget_last_list()
    sent_bytes = peak_bytes_of(lambda: codec.encode_content(header, [message]))
    forget_last_list()
    received_bytes = peak_bytes_of(lambda: codec.decode_content(content, lambda it: allocations[it.key]))

    assert codec.decode_content(content) == (header, (message,))
    assert max(sent_bytes, received_bytes) < 4.5 * len(content)


def test_an_heir_loads_the_addresses_of_an_allocation_once(tmp_path: Path) -> None:
    """The decision, the inherited allocation and its replica share their addresses after a restart."""
    kept = allocation(1)
    records = (
        ConfigRecord(ClusterConfig(1, (), (), kept=(kept,))),
        Leased(as_inherited(kept, "node-1")),
        StoredName(NameRecord(*record_place(kept), Token(0, 1), kept, 1, "node-1")),
    )
    with closing(Store.open(tmp_path / "store").store) as store:
        store.write([Persist(records, (), Durability.PROCESS)])
        loaded: Any = store.read()

    config, leased, replica = loaded
    assert loaded == records
    assert config.config.kept[0] is replica.name.kept
    assert leased.allocation.addresses is replica.name.kept.addresses


def test_a_removal_shows_its_progress_and_copies_no_allocation() -> None:
    """An elector that receives the decision reuses its replicas, and the heir gets every allocation."""
    cluster = three_daemons()
    keys = {cluster.allocate("c", "", Allocate(f"vm{number}", durable=True)).key for number in range(9)}
    cluster.run(5)
    cluster.crash("c")
    cluster.run(30)
    details: set[str] = set()

    cluster.submit("a", RemovePeers(("c",)))
    for _ in range(500):
        forget_last_list()
        cluster.run(0.0005)
        details.add(cluster.answer("a", GetDecisionProgress(("c",))).detail)
    cluster.run(5)

    voter = cluster.running("b")
    inherited = cluster.running("a")._local.allocations
    kept = voter._decisions.acceptor.state.config.kept
    assert {"read 9 replicas from the electors", "moving 9 durable allocations and names"} <= details
    assert keys == {each.key for each in kept} == {each.key for each in inherited}
    assert all(voter._local.names.get(record_place(each)).kept is each for each in kept)


def test_a_step_of_a_leave_costs_the_same_among_more_allocations() -> None:
    """Sending a batch and reporting the progress do not read the allocations that are still waiting."""

    def count_calls(keys: int) -> int:
        cluster = three_daemons()
        for number in range(keys):
            cluster.allocate("c", "", Allocate(f"vm{number}", durable=True))
        cluster.run(5)
        table = cluster.running("c")._local.allocations
        with cProfile.Profile() as profile:
            cluster.submit("c", Leave())
            cluster.submit("c", GetLeaveProgress())
            cluster.run(10, lambda: len(table) < keys)
        return sum(entry.callcount for entry in profile.getstats())

    assert count_calls(8 * PAGES_PER_BATCH) - count_calls(2 * PAGES_PER_BATCH) < 6 * PAGES_PER_BATCH
