"""New pools and claims are refused as in the systems that their users come from."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.controller.machine_claims.admission import AdmissionReviews
from weaveipam.controller.machine_claims.cluster_api import GROUP
from weaveipam.controller.machine_claims.metal3 import GROUP as METAL3
from weaveipam.controller.webhook.server import Decision
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client, Object

ADDRESSES = {"addresses": ["10.0.0.25", "10.0.0.26-10.0.0.30"], "prefix": 24, "gateway": "10.0.0.1"}
V6 = {"addresses": ["fe01::2", "fe01::3-fe01::5", "fe01::1:1/126"], "prefix": 28, "gateway": "fe01::1"}
RANGE = {"start": "192.168.0.10", "end": "192.168.0.20"}
NET = {"subnet": "192.168.0.0/24"}
LARGE = {"subnet": "2001:db8::/32"}


def metal3(*ranges: Any, **kept: str) -> dict[str, Any]:
    """The settings of an IPPool with these ranges and pre-allocated addresses."""
    return {"namePrefix": "a", "pools": list(ranges), "preAllocations": kept}


async def review(group: str, kind: str, item: Object, before: Object | None = None) -> Decision:
    """The decision about a change that needs no other objects."""
    request = {"kind": {"group": group, "kind": kind}, "object": item, "oldObject": before}
    return await AdmissionReviews(Client(Access(""))).decide(request)


@pytest.mark.parametrize(
    ("spec", "refusal"),
    [
        (ADDRESSES, ""),
        ({**ADDRESSES, "gateway": None}, ""),
        (V6, ""),
        ({**V6, "gateway": None}, ""),
        ({**ADDRESSES, "excludedAddresses": ["10.0.0.26", "10.0.0.28/31"]}, ""),
        ({**ADDRESSES, "allocateReservedIPAddresses": True, "addresses": ["10.0.0.0/24"]}, ""),
        ({**ADDRESSES, "addresses": []}, "addresses: expected at least one"),
        ({**ADDRESSES, "gateway": "invalid"}, "gateway: 'invalid' is not an IPv4 or IPv6 address"),
        ({**ADDRESSES, "gateway": "fe01::1"}, "gateway: expected IPv4"),
        ({**V6, "gateway": "10.0.0.1"}, "gateway: expected IPv6"),
        ({**ADDRESSES, "addresses": ["10.0.0.25", "10.0.1.27"]}, "not all are in one network of prefix 24"),
        ({**ADDRESSES, "addresses": ["10.0.1.0", "10.0.0.20-10.0.1.20"]}, "not all are in one network"),
        ({**ADDRESSES, "addresses": ["10.0.1.0", "10.0.2.0/24"]}, "not all are in one network"),
        ({**ADDRESSES, "addresses": ["10.0.0.25", "garbage"]}, "'garbage' is not an IPv4 or IPv6 address"),
        ({**ADDRESSES, "addresses": ["10.0.0.10-10.0.0.5"]}, "ends before it starts"),
        ({**ADDRESSES, "addresses": ["10.0.0.10/33"]}, "no prefix of length 33"),
        ({**ADDRESSES, "addresses": ["10.0.0.25", "fe01::1"]}, "a pool has either IPv4 or IPv6"),
        ({**ADDRESSES, "prefix": 0}, ""),
        ({**ADDRESSES, "prefix": -1}, "prefix: expected 0 to 32 for IPv4, not -1"),
        ({**ADDRESSES, "prefix": 9999}, "prefix: expected 0 to 32 for IPv4, not 9999"),
        ({**ADDRESSES, "excludedAddresses": ["garbage"]}, "excludedAddresses: 'garbage'"),
        ({**ADDRESSES, "excludedAddresses": ["fe01::1"]}, "excludedAddresses: expected IPv4"),
    ],
)
async def test_pools_of_addresses(spec: Object, refusal: str) -> None:
    """The webhook accepts and rejects the same address pools as the in-cluster provider, in both scopes."""
    for kind in ("InClusterIPPool", "GlobalInClusterIPPool"):
        decision = await review(GROUP, kind, {"metadata": {"name": "a"}, "spec": spec})
        if refusal:
            assert decision.refusal.startswith(f"{kind} a is invalid. ")
            assert refusal in decision.refusal
        else:
            assert decision == Decision()


@pytest.mark.parametrize(
    ("spec", "refusal"),
    [
        ({"prefixes": ["fd00::/64", "fd01::/64"]}, ""),
        ({"prefixes": ["fd00::/48"], "allocationPrefixLength": 56}, ""),
        ({"prefixes": ["fd00::/48"], "allocationPrefixLength": 96}, ""),
        ({"prefixes": ["fd00::/62"], "excludedPrefixes": ["fd00:0:0:2::/64"], "gateway": "fd00::1"}, ""),
        ({"prefixes": []}, "prefixes: expected at least one"),
        ({"prefixes": ["fd00::1"]}, "is not a CIDR"),
        ({"prefixes": ["fd00::1/64"]}, "has host bits set"),
        ({"prefixes": ["fd00::/65"]}, "smaller than one block of allocationPrefixLength 64"),
        ({"prefixes": ["10.0.0.0/24"]}, "10.0.0.0/24 is not IPv6"),
        ({"prefixes": ["fd00::/64"], "gateway": "10.0.0.1"}, "gateway: expected IPv6"),
        ({"prefixes": ["fd00::/64"], "excludedPrefixes": ["10.0.0.1"]}, "excludedPrefixes: expected IPv6"),
        ({"prefixes": ["fd00::/64"], "allocationPrefixLength": 129}, "expected 1 to 128, not 129"),
    ],
)
async def test_pools_of_prefixes(spec: Object, refusal: str) -> None:
    """The webhook accepts and rejects the same prefix pools as the in-cluster provider."""
    for kind in ("InClusterPrefixPool", "GlobalInClusterPrefixPool"):
        decision = await review(GROUP, kind, {"metadata": {"name": "a"}, "spec": spec})
        assert refusal in decision.refusal
        assert bool(refusal) == bool(decision.refusal)
        assert not decision.warnings


@pytest.mark.parametrize(
    ("gateway", "count"), [({}, 1), ({"gateway": "fd00::1"}, 2), ({"gateway": "fd51::1"}, 1)]
)
async def test_single_addresses_as_prefixes_are_surprising(gateway: dict[str, str], count: int) -> None:
    """A prefix pool of single addresses gets a warning, and a second one if a claim can get the gateway."""
    spec = {"prefixes": ["fd00::/64"], "allocationPrefixLength": 128, **gateway}
    decision = await review(GROUP, "InClusterPrefixPool", {"metadata": {"name": "a"}, "spec": spec})
    assert not decision.refusal
    assert len(decision.warnings) == count


@pytest.mark.parametrize(
    ("spec", "refusal"),
    [
        ({"namePrefix": "a"}, ""),
        (metal3(RANGE), ""),
        (metal3({"start": "192.168.0.10", "end": "192.168.0.10"}), ""),
        (metal3({"start": "192.168.0.10"}), ""),
        (metal3(NET, one="192.168.0.10", two="192.168.0.11"), ""),
        (metal3(LARGE, one="2001:db8::1", two="2001:db8::2"), ""),
        ({**metal3(RANGE), "allocationStrategy": "random"}, ""),
        ({**metal3(NET), "allocationStrategy": "random"}, ""),
        ({**metal3({"start": "192.168.0.10", **NET}), "allocationStrategy": "random"}, ""),
        (metal3({"start": "192.168.0.149", "end": "192.168.0.140"}), "is before start"),
        (metal3(RANGE, {"start": "192.168.0.149", "end": "192.168.0.140"}), "is before start"),
        (metal3({"start": "256.256.256.256", "end": "192.168.0.20"}), "is not an IPv4 or IPv6 address"),
        (metal3({"start": "192.168.0.10", "end": "not-an-ip"}), "is not an IPv4 or IPv6 address"),
        (metal3({"subnet": "not-a-cidr"}), "is not"),
        (metal3({}), "start and subnet are missing"),
        ({**metal3({"end": "192.168.0.20"}), "allocationStrategy": "random"}, "start and subnet are missing"),
        (metal3(NET, one="not-an-ip"), "preAllocations.one"),
        (metal3(NET, one="10.0.0.5"), "10.0.0.5 is in no range of the pool"),
        (metal3(NET, one="192.168.0.10", two="192.168.0.10"), "is also preallocated to one"),
        (metal3(LARGE, one="2001:db8::1", two="2001:0db8::0001"), "is also preallocated to one"),
        ({**metal3({"start": "192.168.0.10"}), "allocationStrategy": "random"}, "random"),
        ({**metal3(RANGE, {"start": "192.168.0.10"}), "allocationStrategy": "random"}, "random"),
        ({**metal3(LARGE), "allocationStrategy": "random"}, "random"),
    ],
)
async def test_pools_of_metal3(spec: Object, refusal: str) -> None:
    """The webhook accepts and rejects the same IPPools as Metal3. The CRD checks gateways and DNS servers."""
    decision = await review(METAL3, "IPPool", {"metadata": {"name": "a"}, "spec": spec})
    assert refusal in decision.refusal
    assert bool(refusal) == bool(decision.refusal)


@pytest.mark.parametrize(
    ("spec", "warning"),
    [
        (metal3({"end": "192.168.0.20"}), "start and subnet are missing"),
        (metal3({"start": "192.168.1.10", **NET}), "192.168.1.10 is not in subnet 192.168.0.0/24"),
        (metal3({"subnet": "192.168.0.10/24"}, gateway="192.168.0.1"), "192.168.0.1 is in no range"),
    ],
)
async def test_metal3_accepts_settings_without_effect(spec: Object, warning: str) -> None:
    """Addresses that no claim can get cause only a warning, so that such Metal3 pools can be moved here."""
    decision = await review(METAL3, "IPPool", {"metadata": {"name": "a"}, "spec": spec})
    assert not decision.refusal
    assert len(decision.warnings) == 1
    assert warning in decision.warnings[0]


@pytest.mark.parametrize(
    ("text", "before", "refusal"),
    [
        (None, None, ""),
        ("", None, ""),
        ("192.168.0.10", None, ""),
        ("fd00::05", "garbage", ""),
        (None, "192.168.0.10", ""),
        ("garbage", "garbage", ""),
        ("garbage", None, "the claim asks for an invalid address: 'garbage'"),
        ("10.0.0.0/24", "10.0.0.1", "the claim asks for an invalid address"),
    ],
)
async def test_requested_addresses(text: str | None, before: str | None, refusal: str) -> None:
    """A Metal3 claim can request only a valid address. Claims that predate the webhook remain editable."""
    old, new = (
        {"metadata": {"name": "a", "annotations": {} if value is None else {"ipAddress": value}}}
        for value in (before, text)
    )
    decision = await review(METAL3, "IPClaim", new, None if before is None else old)
    assert decision.refusal.startswith(refusal)
    assert bool(refusal) == bool(decision.refusal)


async def test_other_changes_of_an_invalid_pool_are_allowed() -> None:
    """An invalid pool accepts unrelated changes, because the controller must add and remove its finalizer."""
    item = {"metadata": {"name": "a"}, "spec": {**ADDRESSES, "prefix": 99}}
    changed = {**item, "metadata": {"name": "a", "finalizers": ["x/y"]}}
    assert await review(GROUP, "InClusterIPPool", changed, item) == Decision()


async def test_other_kinds_are_allowed() -> None:
    """Objects of other kinds are admitted, because an operator may add rules to the webhook configuration."""
    assert await review("example.org", "Widget", {"metadata": {"name": "a"}}) == Decision()
    assert await review(GROUP, "IPAddressClaim", {"metadata": {"name": "a"}}) == Decision()
