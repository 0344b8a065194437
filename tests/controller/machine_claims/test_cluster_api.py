"""How pools and claims of Cluster API are read and written."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import pytest

from weaveipam.controller.free_list import AddressRange, FreeList
from weaveipam.controller.machine_claims.cluster_api import (
    COUNT_MAX,
    AddressPool,
    ClusterApiClaims,
    PrefixPool,
)
from weaveipam.controller.machine_claims.contract import ClaimFailure, ClaimProblem, Counts
from weaveipam.kube.client import Object

ADDRESSES = AddressPool("InClusterIPPool")
PREFIXES = PrefixPool("GlobalInClusterPrefixPool")


def pool(**spec: Any) -> Object:
    """A pool object."""
    return {"metadata": {"name": "p", "generation": 1}, "spec": spec}


def first(form: AddressPool | PrefixPool, count: int, **spec: Any) -> tuple[int, str]:
    """The number of addresses in a pool, and the first ones."""
    offer = form.read(pool(**spec))
    free_list = FreeList(offer.spans, block=offer.block)
    found: list[str] = []
    while len(found) < count and (ip := free_list.next()):
        free_list.hold(ip)
        found.append(str(ip))
    return free_list.total, " ".join(found)


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"addresses": ["10.0.0.0/24"], "prefix": 24}, (254, "10.0.0.1 10.0.0.2")),
        ({"addresses": ["10.0.0.7/24"], "prefix": 24}, (254, "10.0.0.1 10.0.0.2")),
        ({"addresses": ["10.0.0.0/24"], "prefix": 16}, (255, "10.0.0.1 10.0.0.2")),
        ({"addresses": ["10.0.0.9", "10.0.0.3-10.0.0.4"], "prefix": 24}, (3, "10.0.0.3 10.0.0.4")),
        ({"addresses": ["10.0.0.0/24"], "prefix": 24, "gateway": "10.0.0.1"}, (253, "10.0.0.2 10.0.0.3")),
        (
            {"addresses": ["10.0.0.0/30"], "prefix": 30, "allocateReservedIPAddresses": True},
            (4, "10.0.0.0 10.0.0.1"),
        ),
        (
            {
                "addresses": ["10.0.0.0/24"],
                "prefix": 24,
                "excludedAddresses": ["10.0.0.0/28", "10.0.0.17", "10.0.0.200-10.0.0.255"],
            },
            (183, "10.0.0.16 10.0.0.18"),
        ),
        ({"addresses": ["10.0.0.5"], "prefix": 32}, (1, "10.0.0.5")),
        ({"addresses": ["fd00::/64"], "prefix": 64, "gateway": "fd00::1"}, (2**64 - 2, "fd00::2 fd00::3")),
    ],
)
def test_addresses(spec: dict[str, Any], expected: tuple[int, str]) -> None:
    """The lowest address comes first, without the network, the broadcast, the gateway and excluded ones."""
    assert expected == first(ADDRESSES, 2, **spec)


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"addresses": [], "prefix": 24}, "addresses: expected at least one"),
        ({"addresses": ["10.0.0.0/24"], "prefix": -1}, "prefix: expected 0 to 32 for IPv4, not -1"),
        ({"addresses": ["10.0.0.0/24"], "prefix": 33}, "prefix: expected 0 to 32"),
        (
            {"addresses": ["10.0.0.0/33"], "prefix": 24},
            "addresses: an IPv4 address has no prefix of length 33",
        ),
        ({"addresses": ["10.0.0.9-10.0.0.1"], "prefix": 24}, "ends before it starts"),
        ({"addresses": ["10.0.0.0/24", "fd00::1"], "prefix": 24}, "either IPv4 or IPv6"),
        ({"addresses": ["10.0.0.0/24", "10.0.1.0"], "prefix": 24}, "not all are in one network"),
        ({"addresses": ["10.0.0.0/24"], "prefix": 24, "gateway": "fd00::1"}, "gateway: expected IPv4"),
        ({"addresses": ["10.0.0.0/24"], "prefix": 24, "excludedAddresses": ["x"]}, "excludedAddresses: 'x'"),
    ],
)
def test_wrong_addresses(spec: dict[str, Any], message: str) -> None:
    """A pool with invalid addresses is rejected with a message that names the field and the value."""
    with pytest.raises(ValueError, match=message):
        ADDRESSES.read(pool(**spec))


def test_prefixes() -> None:
    """Each claim gets a block, and a block with an excluded address is left out."""
    spec = {"prefixes": ["fd00::/56"], "excludedPrefixes": ["fd00:0:0:1::7"], "gateway": "fd00::1"}

    assert (255, "fd00::/64 fd00:0:0:2::/64") == first(PREFIXES, 2, **spec)
    assert (4, "fd00::/58 fd00:0:0:40::/58") == first(
        PREFIXES, 2, prefixes=["fd00::/56"], allocationPrefixLength=58
    )
    for wrong, message in (
        ({"prefixes": ["fd00::1/56"]}, "host bits"),
        ({"prefixes": ["10.0.0.0/8"]}, "not IPv6"),
        ({"prefixes": ["fd00::/65"]}, "smaller than one block"),
        ({"prefixes": []}, "at least one"),
    ):
        with pytest.raises(ValueError, match=message):
            PREFIXES.read(pool(**wrong))


def test_counts() -> None:
    """
    Status counts have the in-cluster provider's names and limits.

    Addresses outside a prefix pool do not count.
    """
    now = datetime(2026, 6, 1, tzinfo=UTC)
    counts = Counts(total=2**70, used=3, outside=1, holders=dict)

    assert {"total": COUNT_MAX, "free": COUNT_MAX, "used": 3, "outOfRange": 1} == ADDRESSES.status(
        pool(), counts, now
    )["ipAddresses"]
    assert (-2, 0) == tuple(
        form.status(pool(), Counts(1, 3, 1, dict), now)["ipAddresses"]["free"]
        for form in (ADDRESSES, PREFIXES)
    )


@pytest.mark.parametrize("version", ["v1beta2", "v1beta1"])
def test_claims(version: str) -> None:
    """Claims have the same fields in both API versions, except for conditions."""
    form = ClusterApiClaims(version)
    reference = {"apiGroup": "ipam.cluster.x-k8s.io", "kind": "InClusterIPPool", "name": "p"}
    about = {
        "namespace": "n",
        "name": "c",
        "generation": 1,
        "labels": {"cluster.x-k8s.io/cluster-name": "old"},
    }
    claim: Object = {"metadata": about, "spec": {"poolRef": reference}}
    offer = ADDRESSES.read(pool(addresses=["10.0.0.0/24"], prefix=24, gateway="10.0.0.1"))
    ip = AddressRange.of("10.0.0.2")
    spec = form.spec(claim, form.pool_of(claim), ip, offer.spans[0])
    address = {"metadata": {"namespace": "n", "name": "a"}, "spec": spec}

    assert spec == {
        "claimRef": {"name": "c"},
        "poolRef": reference,
        "address": "10.0.0.2",
        "prefix": 24,
        "gateway": "10.0.0.1",
    }
    assert ("n", "c") == form.claim_of(address)
    assert "old" == form.cluster_of(claim)
    assert "new" == form.cluster_of({**claim, "spec": {**claim["spec"], "clusterName": "new"}})
    failed = form.failed_status(claim, ClaimFailure(ClaimProblem.EXHAUSTED, "full"))
    served = form.assigned_status({**claim, "status": failed}, address)
    assert {"name": "a"} == served["addressRef"]
    assert ("PoolExhausted", "Allocated") == tuple(
        status["conditions"][0]["reason"] for status in (failed, served)
    )
    only = {key for status in (failed, served) for key in status["conditions"][0]} - {
        *("type", "status", "reason", "message", "lastTransitionTime")
    }
    assert only == ({"observedGeneration"} if version == "v1beta2" else {"severity"})
