"""How pools and claims of Metal3 are read and written. `test_metal3_claims` runs them on API servers."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from weaveipam.controller.free_list import AddressRange, FreeList
from weaveipam.controller.machine_claims.contract import ClaimFailure, ClaimProblem, Counts
from weaveipam.controller.machine_claims.metal3 import CLAIMS, Metal3Claims, Metal3Pool
from weaveipam.kube.client import Object

DEFAULTS = {"prefix": 24, "gateway": "192.168.0.1", "dnsServers": ["8.8.4.4"]}


def pool(*ranges: Mapping[str, Any], **spec: Any) -> Object:
    """An IPPool."""
    about = {
        "namespace": "metal",
        "name": "pool",
        "uid": "u1",
        "creationTimestamp": "2026-01-02T03:04:05Z",
        "generation": 1,
    }
    return {"metadata": about, "spec": {"namePrefix": "test", "pools": list(ranges), **spec}}


def claim(**about: Any) -> Object:
    """An IPClaim."""
    return {
        "metadata": {"namespace": "metal", "name": "claim", "uid": "u2", **about},
        "spec": {"pool": {"name": "pool"}},
    }


def book_of(item: Object, *held: str) -> FreeList:
    """The record of a pool's free addresses, with some addresses in use."""
    offer = Metal3Pool().read(item)
    free_list = FreeList(offer.spans, reserved=offer.preallocated.values())
    for text in held:
        free_list.hold(AddressRange.of(text))
    return free_list


def texts(item: Object) -> str:
    """The ranges of a pool, in order."""
    return " ".join(str(AddressRange(span.family, span.ranges[0])) for span in Metal3Pool().read(item).spans)


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ({"start": "192.168.0.10", "end": "192.168.0.100"}, "192.168.0.10-192.168.0.100"),
        ({"start": "192.168.0.10", "end": "192.168.0.10"}, "192.168.0.10"),
        ({"start": "192.168.0.10", "subnet": "192.168.0.0/24"}, "192.168.0.10-192.168.0.255"),
        ({"start": "192.168.0.0", "subnet": "192.168.0.0/24"}, "192.168.0.0/24"),
        ({"start": "10.0.0.9", "end": "10.0.1.9", "subnet": "10.0.0.0/24"}, "10.0.0.9-10.0.0.255"),
        ({"subnet": "192.168.0.0/24"}, "192.168.0.1-192.168.0.255"),
        ({"subnet": "192.168.0.10/24"}, "192.168.0.11-192.168.0.255"),
        ({"subnet": "192.168.0.0/30", "end": "192.168.0.2"}, "192.168.0.1-192.168.0.2"),
        ({"subnet": "192.168.0.0/31"}, "192.168.0.1"),
        ({"start": "192.168.0.10"}, "192.168.0.10-192.168.0.255"),
        ({"start": "192.168.0.10", "prefix": 16}, "192.168.0.10-192.168.255.255"),
        ({"start": "192.168.0.10", "prefix": 32}, "192.168.0.10-192.168.0.255"),
        ({"start": "2001:db8::FF", "end": "2001:0db8::0:0100"}, "2001:db8::ff-2001:db8::100"),
        ({"subnet": "2001:db8::/32"}, "2001:db8::1-2001:db8:ffff:ffff:ffff:ffff:ffff:ffff"),
        ({"start": "fd00::fffe"}, "fd00::fffe-fd00::ffff:ffff:ffff:ffff"),
        ({"start": "255.255.255.250", "end": "255.255.255.255"}, "255.255.255.250-255.255.255.255"),
    ],
)
def test_a_range_has_the_addresses_of_metal3(entry: Mapping[str, Any], expected: str) -> None:
    """The last address of a subnet belongs to it, the first one only if it is `start`."""
    assert expected == texts(pool(entry))


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ({}, "start and subnet are missing"),
        ({"start": "10.0.0.9", "end": "10.0.0.8"}, "end 10.0.0.8 is before start 10.0.0.9"),
        ({"start": "10.0.0.9", "end": "fd00::1"}, "must all be IPv4 or all IPv6"),
        ({"start": "fd00::1", "subnet": "10.0.0.0/24"}, "must all be IPv4 or all IPv6"),
        ({"start": "10.0.0.010"}, "'10.0.0.010' is not an IPv4"),
        ({"subnet": "10.0.0.0"}, "'10.0.0.0' is not a CIDR"),
        ({"subnet": "10.0.0.0/33"}, "'10.0.0.0/33' is not a CIDR"),
    ],
)
def test_a_wrong_range_does_not_affect_the_others(entry: Mapping[str, Any], expected: str) -> None:
    """Claims get the addresses of the other ranges, and the message says what is wrong with this one."""
    assert "10.0.9.1" == texts(pool(entry, {"start": "10.0.9.1", "end": "10.0.9.1"}))
    with pytest.raises(ValueError, match=r"pools\[0\]: ") as caught:
        Metal3Pool().read(pool(entry))
    assert expected in str(caught.value)


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ({"end": "10.0.0.9"}, "start and subnet are missing"),
        ({"start": "10.0.1.9", "subnet": "10.0.0.0/24"}, "10.0.1.9 is not in subnet 10.0.0.0/24"),
        ({"subnet": "10.0.0.1/32"}, "subnet 10.0.0.1/32"),
    ],
)
def test_a_range_without_addresses_is_noted(entry: Mapping[str, Any], expected: str) -> None:
    """A range without addresses is noted but not rejected, because Metal3 accepts it."""
    offer = Metal3Pool().read(pool(entry, {"start": "10.0.9.1", "end": "10.0.9.1"}))
    assert ((), 1, 1) == (offer.errors, len(offer.notes), len(offer.spans))
    assert "pools[0]: " in offer.notes[0]
    assert expected in offer.notes[0]


FIRST = {"prefix": 26, "gateway": "192.168.1.1", "dnsServers": ["8.8.8.8"]}


@pytest.mark.parametrize(
    ("ranges", "held", "expected"),
    [
        ([{"start": "192.168.0.11", "end": "192.168.0.20"}], "192.168.0.12 192.168.0.11", "192.168.0.13"),
        ([{"start": "10.0.0.9", "end": "10.0.0.9"}, {"subnet": "10.0.0.0/24"}], "", "10.0.0.9"),
        ([{"start": "10.0.0.9", "end": "10.0.0.9"}, {"subnet": "10.0.0.0/24"}], "10.0.0.9", "10.0.0.1"),
        (
            [{"start": "192.168.0.10", "end": "192.168.0.10"}, {"subnet": "192.168.1.10/24"}],
            "192.168.1.11 192.168.0.10",
            "192.168.1.12",
        ),
        ([{"start": "192.168.0.10", "end": "192.168.0.10"}], "192.168.0.10", ""),
        ([{"subnet": "192.168.0.0/30"}], "192.168.0.1 192.168.0.2 192.168.0.3", ""),
        ([{"start": "10.0.0.1", "end": "10.0.0.2"}, {"subnet": "fd00::/64"}], "10.0.0.1 10.0.0.2", "fd00::1"),
        ([], "", ""),
    ],
)
def test_ranges_are_used_up_in_order(ranges: list[Mapping[str, Any]], held: str, expected: str) -> None:
    """The next address is the lowest free one in the first range that has any. Families can be mixed."""
    found = book_of(pool(*ranges), *held.split()).next()

    assert expected == (found.address if found else "")


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ({}, {"prefix": 24, "gateway": "192.168.0.1", "dnsServers": ["8.8.4.4"]}),
        (FIRST, FIRST),
        ({"prefix": 0, "dnsServers": []}, DEFAULTS),
    ],
)
def test_the_settings_of_a_range_come_first(entry: Mapping[str, Any], expected: Mapping[str, Any]) -> None:
    """Prefix, gateway and name servers of the pool are only used where the range has none."""
    item = pool({"start": "192.168.0.11", "end": "192.168.0.20", **entry}, **DEFAULTS)
    free_list = book_of(item)
    ip = free_list.next()
    assert ip is not None
    span = free_list.span_of(ip)
    assert span is not None
    key = Metal3Pool().key_of(("metal", "pool"))

    spec = Metal3Claims().spec(claim(), key, ip, span)

    assert key == Metal3Claims().pool_of(claim())
    assert {
        "address": "192.168.0.11",
        "pool": {"name": "pool", "namespace": "metal"},
        "claim": {"name": "claim", "namespace": "metal"},
        **expected,
    } == spec


def test_a_pre_allocated_address_is_kept_in_every_spelling() -> None:
    """No other claim gets a pre-allocated address, however the address is written."""
    ranges = {"start": "2001:db8::5", "end": "2001:db8::6"}
    item = pool(ranges, preAllocations={"mine": "2001:DB8::0005", "none": "fe80::"})

    assert "2001:db8::5" == Metal3Pool().read(item).preallocated["mine"].address
    found = book_of(item).next()
    assert found is not None
    assert "2001:db8::6" == found.address


def test_pre_allocations_are_checked() -> None:
    """Two claims for one address, and addresses outside of all ranges, are reported."""
    reserved = {"a": "10.0.0.5", "b": "10.0.0.5", "c": "10.0.1.5", "d": "x", "e": "fd00::5"}
    item = pool({"subnet": "10.0.0.0/24"}, {"end": "10.0.0.1"}, preAllocations=reserved)

    flaws = Metal3Pool().read(item).errors

    assert 4 == len(flaws)
    assert ["pools[1]: start and subnet are missing. Add one of them"] == list(Metal3Pool().read(item).notes)
    assert "preAllocations.b: 10.0.0.5 is also preallocated to a. Choose another address" in flaws
    assert "preAllocations.c: 10.0.1.5 is in no range of the pool. Add a range with it" in flaws
    assert () == Metal3Pool().read(pool({"subnet": "10.0.0.0/24"}, preAllocations={"a": "10.0.0.255"})).errors


@pytest.mark.parametrize(
    ("address", "expected"),
    [("192.168.0.13", "test-192-168-0-13"), ("FD00::0001", "test-fd00--1"), ("fd00::", "test-fd00")],
)
def test_address_objects_have_the_names_of_metal3(address: str, expected: str) -> None:
    """As in Metal3, an address object's name is the pool's name prefix and the address, with hyphens."""
    assert expected == Metal3Pool().address_name(pool(), claim(), AddressRange.of(address))


def test_address_objects_belong_to_pool_and_claim() -> None:
    """Pool and claim both own an address object, neither as its controller. It has the claim's labels."""
    mine = claim(labels={"a": "b"})

    assert {"a": "b"} == Metal3Pool().labels(mine)
    assert [
        {"apiVersion": "ipam.metal3.io/v1alpha1", "kind": "IPPool", "name": "pool", "uid": "u1"},
        {"apiVersion": "ipam.metal3.io/v1alpha1", "kind": "IPClaim", "name": "claim", "uid": "u2"},
    ] == Metal3Pool().owners(CLAIMS, mine, pool())


def test_the_status_changes_with_the_addresses() -> None:
    """`lastUpdated` is the time of the last change, at first that of the pool's creation."""
    item = pool({"subnet": "10.0.0.0/24"})
    now = datetime(2026, 6, 1, tzinfo=UTC)
    one = Counts(255, 1, 0, lambda: {"claim": "10.0.0.1"})
    empty = Metal3Pool().status(item, Counts(255, 0, 0, dict), now)
    full = Metal3Pool().status({**item, "status": empty}, one, now)

    assert ({}, "2026-01-02T03:04:05Z") == (empty["indexes"], empty["lastUpdated"])
    assert {"claim": "10.0.0.1"} == full["indexes"]
    assert full["lastUpdated"] > empty["lastUpdated"]
    assert full == Metal3Pool().status({**item, "status": full}, one, now + timedelta(hours=1))


def test_a_claim_shows_its_address_or_the_reason() -> None:
    """A served claim has no error, not even an empty one."""
    address = {"metadata": {"namespace": "metal", "name": "test-10-0-0-1"}}

    assert {"address": {"name": "test-10-0-0-1", "namespace": "metal"}} == Metal3Claims().assigned_status(
        claim(), address
    )
    assert {"errorMessage": "Exhausted IP Pools: all in use"} == Metal3Claims().failed_status(
        claim(), ClaimFailure(ClaimProblem.EXHAUSTED, "all in use")
    )
    assert "10.0.0.9" == Metal3Claims().requested(claim(annotations={"ipAddress": "10.0.0.9"}))
    assert "" == Metal3Claims().requested(claim())
