"""Which pools serve a request."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Subject, Want
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES, Pool, PoolRange
from weaveipam.core.requests.pool_choice import candidates
from weaveipam.core.state.pools import Pools


def pool(name: str, number: int, **more: object) -> Pool:
    """A pool with 16 addresses."""
    ranges = (PoolRange(Family.V4, Range(number * 16, number * 16 + 16), 32),)
    return replace(Pool(name, "default", ranges), **more)  # type: ignore[arg-type]  # whatever a pool has


POOLS = Pools(
    (
        pool("a-all", 0),
        pool("edge", 1, node_selector="zone=edge", labels=(("tier", "gold"),)),
        pool("team", 2, namespace_selector="kubernetes.io/metadata.name in (red, blue)"),
        pool("web", 3, pod_selector="app=web", labels=(("tier", "silver"),)),
        pool("by-hand", 4, manual=True, labels=(("tier", "gold"),)),
        Pool("far", "other", (PoolRange(Family.V4, Range(0, 16), 32),)),
    ),
    0,
)


def chosen(
    want: Want | None = None, subject: Subject | None = None, node: dict[str, str] | None = None
) -> tuple[str, ...] | Refusal:
    """The pools that a node with these labels chooses."""
    request = Allocate("k", subject=subject or Subject())
    return candidates(request.choice, want or Want(), POOLS, node or {})


def test_a_request_without_labels_gets_pools_without_selectors() -> None:
    """A request without labels gets only pools that have no selectors and are not manual."""
    assert ("a-all",) == chosen()


def test_a_request_for_ranges_inside_a_manual_pool_gets_it() -> None:
    """
    A request for ranges inside a manual pool gets that pool, and larger ranges get other pools.

    A network configuration can specify such ranges, as those of whereabouts do.
    """
    for ranges in ((Range(65, 79),), (Range(65, 68), Range(70, 80)), (Range(0, 16), Range(64, 80))):
        assert ("a-all", "by-hand") == chosen(Want(Family.V4, within=ranges))
    for ranges in ((Range(0, 1 << 20),), (Range(60, 80),), (Range(0, 16),), (Range(64, 80), Range(60, 65))):
        assert ("a-all",) == chosen(Want(Family.V4, within=ranges))
    halves = tuple(PoolRange(Family.V4, Range(start, start + 8), 32) for start in (64, 72))
    divided = Pools((pool("by-hand", 4, manual=True, ranges=halves),), 0)
    assert ("by-hand",) == candidates(
        Allocate("k").choice, Want(Family.V4, within=(Range(64, 80),)), divided, {}
    )


@pytest.mark.parametrize(
    ("subject", "node", "expected"),
    [
        (Subject(), {"zone": "edge"}, ("edge", "a-all")),
        (Subject(namespace="red"), {}, ("team", "a-all")),
        (Subject(namespace="green"), {}, ("a-all",)),
        (Subject(labels=(("app", "web"),)), {}, ("web", "a-all")),
        (Subject("red", labels=(("app", "web"),)), {"zone": "edge"}, ("edge", "team", "web", "a-all")),
        (Subject("red", namespace_labels=()), {"zone": "core"}, ("team", "a-all")),
    ],
)
def test_pools_that_select_the_client_come_first(
    subject: Subject, node: dict[str, str], expected: tuple[str, ...]
) -> None:
    """Pools whose selectors all match the client come first, and pools without selectors come last."""
    assert expected == chosen(subject=subject, node=node)


@pytest.mark.parametrize("selector", ["env notin (prod)", "env!=prod", "!gpu", "env=prod", "gpu"])
@pytest.mark.parametrize("of", ["namespace", "pod"])
def test_an_unknown_label_is_not_absent(of: str, selector: str) -> None:
    """A pool that selects by an unknown label does not serve the request, and the refusal names the label."""
    pools = Pools((pool("apart", 1, **{f"{of}_selector": selector}),), 0)
    key = "gpu" if "gpu" in selector else "env"

    refusal = candidates(Allocate("k", subject=Subject("ns", "web-0")).choice, Want(), pools, {})

    assert isinstance(refusal, Refusal)
    assert (
        f"apart serves only {of}s with {selector} (the request does not contain its label {key})"
        in refusal.detail
    )


def test_known_labels_are_complete() -> None:
    """If a request has labels of a pod or namespace, they count as complete."""
    pools = Pools((pool("apart", 1, namespace_selector="env notin (prod)", pod_selector="!gpu"),), 0)
    told = Allocate("k", subject=Subject("ns", labels=(), namespace_labels=(("env", "test"),)))

    assert ("apart",) == candidates(told.choice, Want(), pools, {})


def test_named_pools_are_used_whatever_they_select() -> None:
    """Only the named pools are tried, in order, whatever they select. Manual pools can be named too."""
    assert ("web", "by-hand") == chosen(Want(pools=("web", "by-hand")))


def test_a_fallback_adds_matching_pools() -> None:
    """A fallback adds the matching pools after the named ones, without duplicates."""
    want = Want(pools=("web", "a-all"), fallback=True)

    assert ("web", "a-all", "edge") == chosen(want, node={"zone": "edge"})
    assert ("by-hand", "a-all") == chosen(Want(pools=("by-hand",), fallback=True))


def test_a_request_can_select_pools_by_label() -> None:
    """Pools that a request selects by label are tried in the order of their names."""
    assert ("by-hand", "edge") == chosen(Want(selector="tier=gold"))


def test_an_address_names_its_pool() -> None:
    """A specific address determines its pool, regardless of the pool's selectors."""
    assert "by-hand" in chosen(Want(Family.V4, within=(Range(64, 65),)))  # type: ignore[operator]  # no refusal


@pytest.mark.parametrize(
    ("want", "reason", "sentence"),
    [
        (Want(pools=("far",)), Reason.NO_SUCH_POOL, "no pool far. To list the pools: weaveipam pools"),
        (Want(pools=("edg",)), Reason.NO_SUCH_POOL, "no pool edg. Did you mean edge?"),
        (Want(selector="tier=tin"), Reason.NO_SUCH_POOL, "no pool of network default has labels tier=tin"),
        (Want(selector="=="), Reason.INVALID, "selector: "),
    ],
)
def test_an_impossible_choice_is_refused_with_its_reason(want: Want, reason: Reason, sentence: str) -> None:
    """An impossible pool choice is rejected, quoting the wrong value and suggesting a right one."""
    refusal = chosen(want)

    assert isinstance(refusal, Refusal)
    assert reason is refusal.reason
    assert sentence in refusal.detail


def test_a_refusal_has_the_selectors_of_the_pools() -> None:
    """A refusal shows the pools' selectors and the request's labels."""
    pools = Pools((pool("edge", 1, node_selector="zone=edge"), pool("by-hand", 4, manual=True)), 0)

    refusal = candidates(Allocate("k").choice, Want(), pools, {"zone": "core"})

    assert isinstance(refusal, Refusal)
    assert "edge serves only nodes with zone=edge (this one has zone=core)" in refusal.detail
    assert "by-hand serves only requests that specify it" in refusal.detail


def test_a_refusal_does_not_list_all_pools() -> None:
    """A refusal lists only some of the pools, with manual pools last."""
    many = [pool(f"m{number}", 8 * number, manual=True) for number in range(9)]
    pools = Pools((*many, pool("z", 100, node_selector="zone=edge")), 0)

    refusal = candidates(Allocate("k").choice, Want(), pools, {"zone": "core"})

    assert isinstance(refusal, Refusal)
    assert "request: z serves only nodes with zone=edge" in refusal.detail
    assert "m1 serves only requests that specify it and 7 other pools do not either." in refusal.detail
    assert "m2" not in refusal.detail


@pytest.mark.parametrize(
    "settings",
    [
        {"services": "local", "labels": (("tier", "gold"),)},
        {"manual": True, "labels": (("tier", "gold"), MANAGED_BY_SERVICES)},
    ],
    ids=["pool", "groups"],
)
def test_a_pool_for_services_serves_no_pod(settings: dict[str, object]) -> None:
    """A pod gets no address that is for Services, even if it specifies the pool, its labels or an address."""
    pools = Pools((pool("lan", 0, **settings),), 0)
    pod = Allocate("k", subject=Subject("shop", "web"))
    wants = (Want(), Want(pools=("lan",)), Want(selector="tier=gold"), Want(Family.V4, within=(Range(1, 2),)))

    assert all(isinstance(candidates(pod.choice, want, pools, {}), Refusal) for want in wants)
    assert candidates(Allocate("k").choice, wants[-1], pools, {}) == ("lan",)
