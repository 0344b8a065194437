"""Allocations by key and by address."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES, Allocation, Assigned, RingId
from weaveipam.core.state.allocation_table import AllocationTable

V4 = RingId("default", Family.V4)


def allocation(key: str, start: int, size: int = 1, network: str = "default") -> Allocation:
    """An allocation of one range."""
    assigned = Assigned("blue", Family.V4, Range(start, start + size), 24, None)
    return Allocation(key, network, (assigned,), durable=False)


def test_found_by_key_and_by_every_address_of_a_block() -> None:
    """A block is found by its key and by each of its addresses, but not by adjacent addresses."""
    allocations = AllocationTable()
    single, block = allocation("one", 7), allocation("net", 8, 8)
    allocations.add(single)
    allocations.add(block)
    found = [allocations.at(V4, address) for address in (6, 7, 8, 15, 16)]

    assert [None, single, block, block, None] == found
    assert block == allocations.get("default", "net")
    assert allocations.get("other", "net") is None


def test_pools_with_clients_other_than_services() -> None:
    """A pool is listed for as long as it has an allocation that belongs to no Service."""
    allocations, others = AllocationTable(), [allocation("a", 1), allocation("b", 2)]
    for added in (*others, allocation("web", 3)._replace(labels=(MANAGED_BY_SERVICES,))):
        allocations.add(added)

    for removed in others:
        assert "blue" in allocations.non_service
        allocations.remove(removed)

    assert not allocations.non_service


def test_removed_allocations_are_gone() -> None:
    """The keys and addresses of removed allocations can be used again."""
    allocations = AllocationTable()
    block = allocation("net", 8, 8)
    allocations.add(block)
    allocations.remove(block)
    allocations.add(allocation("other", 8, 8))

    assert allocations.get("default", "net") is None
    assert len(allocations) == 1


def test_two_networks_do_not_meet() -> None:
    """The same key and address can be used in each network."""
    allocations = AllocationTable()
    allocations.add(allocation("k", 7))
    allocations.add(allocation("k", 7, network="blue"))

    assert len(allocations) == 2


def test_an_address_is_never_leased_twice() -> None:
    """Allocating an address twice is a programming error."""
    allocations = AllocationTable()
    allocations.add(allocation("one", 7))

    with pytest.raises(AssertionError):
        allocations.add(allocation("two", 7))


def test_lists_are_sorted_and_prefixes_exact() -> None:
    """Allocations are listed in the order of their keys, and key prefixes match exactly."""
    allocations = AllocationTable()
    for key, start in (("b/2", 2), ("a/1", 1), ("b/1", 3)):
        allocations.add(allocation(key, start))

    assert ["a/1", "b/1", "b/2"] == [lease.key for lease in allocations]
    assert ["b/1", "b/2"] == [lease.key for lease in allocations.starting_with("default", "b/")]
    assert ["a/1"] == [lease.key for lease in allocations.within(V4, Range(0, 2))]


def test_found_by_labels() -> None:
    """A search by labels finds only allocations that have all of the labels."""
    allocations = AllocationTable()
    both = {"namespace": "db", "pod": "web-0"}
    for start, network, labels in ((1, "default", both), (2, "blue", both), (3, "default", {"pod": "web-0"})):
        held = allocation(f"k{start}", start, network=network)
        allocations.add(held._replace(labels=tuple(labels.items())))

    assert {"k1", "k2"} == {lease.key for lease in allocations.with_labels(both.items(), None)}
    assert ["k1"] == [lease.key for lease in allocations.with_labels(both.items(), "default")]
    assert [] == allocations.with_labels(both.items(), "green")


def test_found_by_a_range_of_addresses() -> None:
    """A search by range lists each allocation once, by address, including blocks that begin before it."""
    allocations = AllocationTable()
    block, later = allocation("net", 8, 8), allocation("a", 20)
    several = Allocation(
        "several",
        "default",
        tuple(Assigned("blue", Family.V4, Range(at, at + 1), 24, None) for at in (17, 30, 18)),
        durable=False,
    )
    for lease in (later, several, block, allocation("other", 17, network="blue")):
        allocations.add(lease)

    assert [block, several, later] == allocations.within(V4, Range(10, 21))
    assert [several, later] == allocations.within(V4, Range(16, 21))
    assert [] == allocations.within(V4, Range(21, 30))
    allocations.remove(several)
    assert [block, later] == allocations.within(V4, Range(15, 100))
    assert [] == allocations.within(RingId("red", Family.V4), Range(0, 100))
