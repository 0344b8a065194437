"""Cached queries equal those that would be computed."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable
from dataclasses import fields, replace
from random import Random
from typing import Any

import pytest

from ring.address import Family, Range
from weaveipam.core import access
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Subject, Want
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES, Pool, PoolRange, Preallocation
from weaveipam.core.requests.query_cache import CACHED_MAX
from weaveipam.core.requests.resolve import resolve
from weaveipam.core.state.pools import Pools


def pool(name: str, number: int) -> Pool:
    """A pool of sixteen addresses."""
    return Pool(name, "default", (PoolRange(Family.V4, Range(16 * number, 16 * number + 16), 28),))


ALL = pool("all", 0)
KEPT = replace(pool("kept", 3), preallocations=(Preallocation("db", Family.V4, 50),))

NAMES = ("red", "blue")
WORDS = sorted(
    {
        node.value
        for node in ast.walk(ast.parse(inspect.getsource(access)))
        if isinstance(node, ast.Constant)
        and isinstance(node.value, str)
        and node.value.split() == [node.value]
    }
)
"""The words in the source of the rules, so that a rule for a particular label or namespace takes effect."""
KEYS = ("app", "tier", access.NAMESPACE_LABEL, access.POD_NAMESPACE_LABEL, access.POD_NAME_LABEL)


def random_name(rng: Random) -> str:
    """One of two names, nothing, or a word that a rule may look for."""
    return rng.choice((*NAMES, "", rng.choice(WORDS)))


def random_labels(rng: Random) -> tuple[tuple[str, str], ...]:
    """Some of the labels that selectors use, and of those that a rule may look for."""
    keys = {*(key for key in KEYS if rng.random() < 0.5), *rng.sample(WORDS, len(WORDS) // 3)}
    return tuple((key, rng.choice((*NAMES, "true"))) for key in sorted(keys))


def random_selector(rng: Random) -> str:
    """A selector for one label, or one that cannot be parsed."""
    key, value = rng.choice(KEYS), rng.choice(NAMES)
    return rng.choice((f"{key}={value}", f"{key}!={value}", key, f"!{key}", "a later ~ syntax"))


POOL_VALUES: dict[str, Callable[[Random], Any]] = {
    "labels": lambda rng: rng.choice((random_labels(rng), random_labels(rng), (MANAGED_BY_SERVICES,))),
    "services": lambda _: "layer2",
    "masquerade": lambda rng: rng.random() < 0.5,
    "announcer_interfaces": lambda rng: (rng.choice(NAMES),),
    **dict.fromkeys(("disabled", "manual", "restricted", "fast_failover"), lambda _: True),
    **dict.fromkeys(("pods", "rebalance"), lambda _: False),
    "preferred_announcers": lambda _: "a=b",
    **dict.fromkeys(("cooldown_s", "limit", "node_limit"), lambda _: 16),
    **{f"{it}_selector": random_selector for it in ("node", "namespace", "pod", "service", "announcer")},
}
"""Returns a value other than the default, for each field of `Pool` that a rule of access could read."""
LAYOUT_FIELDS = {
    *("name", "network", "ranges", "preallocations", "order", "kind"),
    *("per_node", "block_size", "pod_cidr", "keeps_families", "held_blocks"),
}
"""The fields of `Pool` that only determine its addresses."""
SUBJECT_VALUES: dict[str, Callable[[Random], Any]] = {
    "namespace": random_name,
    "name": random_name,
    "labels": lambda rng: rng.choice((None, random_labels(rng))),
    "namespace_labels": lambda rng: rng.choice((None, random_labels(rng))),
    "is_container": lambda rng: rng.random() < 0.5,
}
WANTS = (
    (),
    (Want(pools=("p0",)),),
    (Want(Family.V4, within=(Range(0, 8),), ranged=True),),
)


def random_pool(rng: Random, number: int) -> Pool:
    """A pool with a few random settings, so that one rule rarely hides another."""
    settings = {name: draw(rng) for name, draw in POOL_VALUES.items() if rng.random() < 0.3}
    if rng.random() < 0.2:
        settings["preallocations"] = (Preallocation(NAMES[0], Family.V4, 16 * number + 2),)
    return replace(pool(f"p{number}", number), **settings)


def test_every_input_is_varied() -> None:
    """A new field of a pool or of a subject must be added to the values of the next test."""
    assert {field.name for field in fields(Pool)} == POOL_VALUES.keys() | LAYOUT_FIELDS
    assert {field.name for field in fields(Subject)} == SUBJECT_VALUES.keys()


@pytest.mark.parametrize("batch", range(12))
def test_cached_and_uncached_results_agree(batch: int) -> None:
    """No request gets the result of an earlier one, if they differ in any input that a rule reads."""
    rng = Random(batch)
    for _ in range(40):
        listed = [random_pool(rng, number) for number in range(rng.randint(1, 2))]
        warm, cold = Pools(listed, 0), Pools(listed, 0)
        for wants in WANTS:
            subject = Subject(**{name: draw(rng) for name, draw in SUBJECT_VALUES.items()})
            for name, draw in [*SUBJECT_VALUES.items()] * 3:  # only similar requests share an entry
                subject = replace(subject, **{name: draw(rng)})
                request = Allocate("key", wants=wants, name=rng.choice(("", *NAMES)), subject=subject)
                node = {} if rng.random() < 0.8 else rng.choice(({"app": NAMES[0]}, None))
                cold.cache.clear()

                assert resolve(request, warm, node) == resolve(request, cold, node), (listed, request, node)


def test_all_pods_share_an_entry() -> None:
    """All pods share a cache entry, because their keys, names and times do not affect the pool choice."""
    pools = Pools((ALL,), 0)
    pods = [Allocate(pod, name=pod, sticky_name=pod, subject=Subject("ns", pod), at=ord(pod)) for pod in "ab"]

    assert resolve(pods[0], pools, {}) is resolve(pods[1], pools, {})


def test_a_service_pool_does_not_split_the_entries_of_pods() -> None:
    """Pods share a cache entry even if a Service pool selects by their labels, because it serves no pod."""
    pools = Pools((ALL, replace(pool("web", 1), services="layer2", service_selector="app=red")), 0)
    pods = [Allocate(app, subject=Subject("ns", app, (("app", app),))) for app in NAMES]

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
