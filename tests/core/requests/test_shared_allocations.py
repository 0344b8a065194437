"""Containers that share an allocation. `tests/core/node/test_moving_machines.py` has whole moves."""

from __future__ import annotations

import pytest

from ring.address import Family, Range
from weaveipam.core.protocol.keys import idle_name_key, is_shared, shared_key
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.requests.allocation import Allocate, Collect
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.core.requests.shared_allocations import attach, collect, detach, existing_for, key_for
from weaveipam.core.state.allocation_table import AllocationTable

KEY = shared_key("vm")
HELD = Allocation(
    KEY, "default", (Assigned("blue", Family.V4, Range(1, 2), 24, None),), durable=False, name="vm"
)


def request(key: str, boot: str = "") -> Allocate:
    """An ADD for a container of the machine."""
    return Allocate(key, labels=(("pod", key),), sticky=True, sticky_name="vm", shared=True, boot=boot)


@pytest.fixture
def allocations() -> AllocationTable:
    """The allocations of a node where two containers share one."""
    made = AllocationTable()
    made.add(HELD)
    attach(made, HELD, request("cni/n/1/eth0"))
    attach(made, HELD, request("cni/n/2/eth0"))
    return made


def test_only_sharing_containers_have_the_shared_key() -> None:
    """Only sharing containers use the shared key. Others with the same name have their own allocations."""
    assert [KEY, "k"] == [key_for(request("k")), key_for(Allocate("k", sticky=True, sticky_name="vm"))]


def test_each_container_finds_the_shared_allocation(allocations: AllocationTable) -> None:
    """Each container finds the shared allocation by its own key. It has the latest container's labels."""
    found = [allocations.get("default", key) for key in ("cni/n/1/eth0", "cni/n/2/eth0", KEY)]

    assert [existing_for(allocations, request("cni/n/3/eth0"))] * 3 == found
    assert found[0] is not None
    assert (("pod", "cni/n/2/eth0"),) == found[0].labels
    assert allocations.get("default", "cni/n/3/eth0") is None


def test_a_known_container_is_not_written_again(allocations: AllocationTable) -> None:
    """Attaching a known container writes nothing, unless the host has rebooted."""
    assert attach(allocations, HELD, request("cni/n/1/eth0")) is None
    written = attach(allocations, HELD, request("cni/n/1/eth0", boot="b"))

    assert written is not None
    (record,) = written.put
    assert isinstance(record, Leased)
    assert ("b", ("cni/n/1/eth0", "cni/n/2/eth0")) == (record.boot, record.containers)


def test_the_last_container_ends_the_allocation(allocations: AllocationTable) -> None:
    """For the last container, `detach` returns None, as it does for an unshared allocation."""
    assert detach(allocations, HELD, ["cni/n/1/eth0"]) is not None
    assert allocations.get("default", "cni/n/1/eth0") is None
    assert detach(allocations, HELD, ["cni/n/1/eth0"]) is None
    assert detach(allocations, HELD, ["cni/n/2/eth0"]) is None


def test_a_collection_releases_unused_shared_allocations(allocations: AllocationTable) -> None:
    """
    A collection releases unused shared allocations.

    Those that a container still uses stay, also in other networks.
    """
    assert ((), 1) == _outcome(allocations, Collect("cni/n/", ("cni/n/2/eth0",)))
    attach(allocations, HELD, request("cni/m/1/eth0"))
    assert ((), 1) == _outcome(allocations, Collect("cni/n/", ()))
    assert ((KEY,), 0) == _outcome(allocations, Collect("cni/m/", ()))


def _outcome(allocations: AllocationTable, asked: Collect) -> tuple[tuple[str, ...], int]:
    """The keys of released allocations, and the number of others that are written."""
    over, steps = collect(allocations, asked)
    return tuple(allocation.key for allocation in over), len(steps)


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        (KEY, True),
        (idle_name_key("vm"), True),
        (shared_key("db"), False),
        (idle_name_key("db"), False),
        ("vm", False),
    ],
)
def test_keys_of_one_name_are_no_conflict(other: str, expected: bool) -> None:
    """Two keys that share one name can have the same address without a conflict."""
    assert (expected, expected) == (is_shared(KEY, other), is_shared(other, KEY))
