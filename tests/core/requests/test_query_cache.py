"""Cached queries equal those that would be computed."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Subject, Want
from weaveipam.core.protocol.values import Pool, PoolRange, Preallocation
from weaveipam.core.requests.query_cache import CACHED_MAX
from weaveipam.core.requests.resolve import resolve
from weaveipam.core.state.pools import Pools


def pool(name: str, number: int) -> Pool:
    """A pool of sixteen addresses."""
    return Pool(name, "default", (PoolRange(Family.V4, Range(16 * number, 16 * number + 16), 28),))


ALL = pool("all", 0)
WEB = replace(pool("web", 1), pod_selector="app=web")
ZONE = replace(pool("zone", 4), node_selector="zone=a")
RED = replace(pool("red", 2), namespace_selector="kubernetes.io/metadata.name=red")
KEPT = replace(pool("kept", 3), preallocations=(Preallocation("db", Family.V4, 50),))


@pytest.mark.parametrize("pools", [(ALL,), (ALL, WEB), (ALL, WEB, RED, ZONE), (ALL, KEPT), (WEB,)])
def test_the_cache_changes_no_answer(pools: tuple[Pool, ...]) -> None:
    """Requests get the same queries in any order, and when they are repeated."""
    requests = [
        Allocate(f"{number}", wants=wants, name=name, subject=Subject(namespace, name, labels))
        for number, (name, namespace, labels, wants) in enumerate(
            (name, namespace, labels, wants)
            for name in ("", "db", "other")
            for namespace in ("", "red", "blue")
            for labels in ((), (("app", "web"),), (("app", "db"), ("tier", "x")))
            for wants in ((), (Want(Family.V4),), (Want(pools=("all",)),), (Want(within=(Range(50, 51),)),))
        )
    ]
    there = Pools(pools, 0)
    for request in (*requests, *requests[::-1]):
        for node in ({}, {"zone": "a"}, None):
            assert resolve(request, Pools(pools, 0), node) == resolve(request, there, node)


def test_all_pods_share_an_entry() -> None:
    """All pods share a cache entry, because their keys, names and times do not affect the pool choice."""
    pools = Pools((ALL,), 0)
    pods = [Allocate(pod, name=pod, sticky_name=pod, subject=Subject("ns", pod), at=ord(pod)) for pod in "ab"]

    assert resolve(pods[0], pools, {}) is resolve(pods[1], pools, {})


def test_invalid_requests_are_not_cached() -> None:
    """Invalid requests are not cached, and keys and labels are validated each time."""
    there = Pools((ALL,), 0)
    refusal = resolve(Allocate(""), there)
    assert isinstance(refusal, Refusal)
    assert Reason.INVALID is refusal.reason
    assert not isinstance(resolve(Allocate("k"), there), Refusal)
    assert isinstance(resolve(Allocate("k", ttl_s=0), there), Refusal)


def test_the_cache_is_bounded() -> None:
    """The cache is bounded, so many different requests do not exhaust memory."""
    there = Pools((ALL, KEPT), 0)
    for number in range(2 * CACHED_MAX):
        resolve(Allocate("k", name=str(number)), there)
    assert len(there.cache) <= CACHED_MAX
