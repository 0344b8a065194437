"""Which addresses a change of pools adds and removes, and which changes are refused."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, Range
from weaveipam.core.decisions.ballot import DecisionRequest
from weaveipam.core.decisions.pool_change import (
    NETWORKS_MAX,
    POOLS_MAX,
    RANGES_MAX,
    clashes,
    exceeded_limit,
    request_for,
)
from weaveipam.core.protocol.decisions import ClusterConfig, RingRanges
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.pools import Change, ChangeNetwork, ChangePool
from weaveipam.core.protocol.values import Pool, PoolRange, RingId

RING = RingId("default", Family.V4)


def pool(name: str, *ranges: tuple[int, int], network: str = "default", hole: Range | None = None) -> Pool:
    """A pool with some ranges of one ring."""
    excluded = () if hole is None else (hole,)
    parts = (PoolRange(Family.V4, Range(*bounds), 24, excluded=excluded) for bounds in ranges)
    return Pool(name, network, tuple(parts))


P = pool("p", (0, 100))


def config(*pools: Pool, networks: tuple[str, ...] = ()) -> ClusterConfig:
    """A configuration with these pools."""
    return ClusterConfig(0, (), tuple(sorted(pools, key=lambda pool: pool.name)), (), networks)


def requested(change: Change, *pools: Pool, networks: tuple[str, ...] = ()) -> DecisionRequest:
    """The request for a decision. Anything else fails the test."""
    found = request_for(change, config(*pools, networks=networks))
    assert isinstance(found, DecisionRequest)
    return found


def refusal(change: Change, *pools: Pool, networks: tuple[str, ...] = ()) -> Refusal:
    """The refusal. Anything else fails the test."""
    found = request_for(change, config(*pools, networks=networks))
    assert isinstance(found, Refusal)
    return found


def test_a_new_pool_adds_its_addresses() -> None:
    """Only addresses that were in no pool are new, and none are vacated."""
    q = pool("q", (200, 300))
    assert DecisionRequest(put=(q,), new_space=(RingRanges(RING, (Range(200, 300),)),)) == requested(
        ChangePool("q", None, q), P
    )


def test_several_pools_are_created_together() -> None:
    """One impossible pool refuses all. Pools that exist already are left out."""
    q, r, s = pool("q", (200, 300)), pool("r", (300, 400)), pool("s", (350, 500))
    founds = (RingRanges(RING, (Range(200, 400),)),)
    assert DecisionRequest(put=(q, r), new_space=founds) == requested(
        ChangePool("q", None, q, beside=(P, r)), P
    )
    assert request_for(ChangePool("q", None, q, beside=(r,)), config(P, q, r)) is None
    assert "r" in refusal(ChangePool("q", None, q, beside=(r, s)), P).detail
    other = replace(r, network="red")
    assert Reason.NOT_FOUND is refusal(ChangePool("q", None, q, beside=(other,)), P).reason


def test_a_deleted_pool_vacates_its_addresses() -> None:
    """Deleting a pool vacates its addresses, so none of them may be in use."""
    assert DecisionRequest(drop=("p",), vacates=(RingRanges(RING, (Range(0, 100),)),)) == requested(
        ChangePool("p", P, None), P
    )


def test_a_moved_pool_adds_and_vacates_addresses() -> None:
    """Moving a pool adds and vacates addresses. Those that the pool keeps are neither new nor vacated."""
    moved = pool("p", (50, 150))
    found = requested(ChangePool("p", P, moved), P)
    assert (RingRanges(RING, (Range(100, 150),)),) == found.new_space
    assert (RingRanges(RING, (Range(0, 50),)),) == found.vacates


def test_a_pool_cannot_take_addresses_of_another_one() -> None:
    """A pool can take another pool's addresses only after that pool has given them up."""
    taken = pool("q", (0, 100))
    assert Reason.CONFLICT is refusal(ChangePool("q", None, taken), P).reason


def test_excluded_addresses_are_vacated() -> None:
    """Newly excluded addresses must not be in use, although they stay in the pool."""
    aside = pool("p", (0, 100), hole=Range(10, 20))
    found = requested(ChangePool("p", P, aside), P)
    assert ((), (RingRanges(RING, (Range(10, 20),)),)) == (found.new_space, found.vacates)
    assert () == requested(ChangePool("p", aside, P), aside).vacates


def test_a_change_that_is_made_needs_no_decision() -> None:
    """A change that is already in effect needs no decision, whichever version of the pool the client knew."""
    assert request_for(ChangePool("p", None, P), config(P)) is None
    assert request_for(ChangePool("q", None, None), config(P)) is None


@pytest.mark.parametrize(
    ("base", "there"), [(None, P), (P, replace(P, disabled=True)), (P, None)], ids=["there", "other", "gone"]
)
def test_an_outdated_change_is_refused(base: Pool | None, there: Pool | None) -> None:
    """A change is rejected if the pool is no longer the one that the client wanted to change."""
    change = ChangePool("p", base, pool("p", (0, 7)))
    assert Reason.CONFLICT is refusal(change, *([] if there is None else [there])).reason


def test_a_pool_stays_in_its_network() -> None:
    """A pool cannot move to another network, because its addresses would be different ones there."""
    moved = pool("p", (0, 100), network="blue")
    assert Reason.INVALID is refusal(ChangePool("p", P, moved), P, networks=("blue",)).reason


def test_clashes_of_pools() -> None:
    """Names are unique, each pool has addresses, and pools of one network do not overlap."""
    namesake, none, over = pool("p", (500, 600)), Pool("n", "default", ()), pool("o", (99, 101))
    assert ["there are two pools named p"] == clashes([P, namesake])
    assert ["pool n has no ranges"] == clashes([P, none])
    (sentence,) = clashes([P, over])
    assert sentence.startswith("pools p (")
    assert [] == clashes([P, pool("o", (0, 100), network="blue")])


def test_a_pool_needs_an_existing_network() -> None:
    """
    A pool in a missing network is rejected, with the command that creates the network.

    The default network always exists.
    """
    red = pool("r", (0, 100), network="red")
    refused = refusal(ChangePool("r", None, red), P)
    assert Reason.NOT_FOUND is refused.reason
    assert "weaveipam network create red" in refused.detail
    assert (red,) == requested(ChangePool("r", None, red), P, networks=("red",)).put


def test_networks_are_created_and_deleted() -> None:
    """Networks are created and deleted by a decision, unless they are already in the requested state."""
    assert DecisionRequest(open=("red",)) == requested(ChangeNetwork("red", exists=True))
    assert DecisionRequest(close=("red",)) == requested(
        ChangeNetwork("red", exists=False), P, networks=("red",)
    )
    assert request_for(ChangeNetwork("red", exists=True), config(networks=("red",))) is None
    assert request_for(ChangeNetwork("red", exists=False), config()) is None
    assert request_for(ChangeNetwork("default", exists=True), config()) is None


def test_a_network_with_pools_is_not_deleted() -> None:
    """Deleting a network with pools is rejected, naming the pools. The default network is never deleted."""
    red = pool("r", (0, 100), network="red")
    refused = refusal(ChangeNetwork("red", exists=False), red, networks=("red",))
    assert (Reason.IN_USE, "network red has pools: r; delete them first") == (
        refused.reason,
        refused.detail,
    )
    assert Reason.INVALID is refusal(ChangeNetwork("default", exists=False)).reason


def test_the_number_of_networks_is_limited() -> None:
    """A network beyond the limit is rejected."""
    names = tuple(f"n{number}" for number in range(NETWORKS_MAX))
    assert Reason.CONFLICT is refusal(ChangeNetwork("red", exists=True), networks=names).reason


def nested(name: str, start: int, stop: int, kind: str, **more: object) -> Pool:
    """A pool with a kind."""
    return replace(pool(name, (start, stop)), kind=kind, **more)  # type: ignore[arg-type]  # any fields


TOP, NET = nested("top", 256, 512, "aggregate"), nested("net", 256, 320, "network")


def test_a_nested_pool_takes_addresses_of_its_parent() -> None:
    """Creating or deleting a nested pool adds no addresses, but requires that none of its own are in use."""
    found = requested(ChangePool("net", None, NET), P, TOP)
    assert DecisionRequest(put=(NET,), vacates=(RingRanges(RING, (Range(256, 320),)),)) == found
    found = requested(ChangePool("net", NET, None), P, TOP, NET)
    assert DecisionRequest(drop=("net",), vacates=(RingRanges(RING, (Range(256, 320),)),)) == found


def test_a_pool_can_be_created_around_others() -> None:
    """A pool that is created around others adds only the addresses that are in no inner pool."""
    wide = nested("wide", 0, 1024, "aggregate")
    found = requested(ChangePool("wide", None, wide), TOP, NET)
    assert (
        DecisionRequest(put=(wide,), new_space=(RingRanges(RING, (Range(0, 256), Range(512, 1024))),))
        == found
    )


def test_exclusions_do_not_concern_inner_pools() -> None:
    """A new exclusion vacates no addresses of an inner pool."""
    aside = replace(TOP, ranges=pool("top", (256, 512), hole=Range(310, 330)).ranges)
    assert (RingRanges(RING, (Range(320, 330),)),) == requested(
        ChangePool("top", TOP, aside), TOP, NET
    ).vacates


def test_a_pool_with_inner_pools_is_not_deleted() -> None:
    """Deleting a pool that contains other pools is rejected, naming the inner pools."""
    refused = refusal(ChangePool("top", TOP, None), TOP, NET)
    assert Reason.IN_USE is refused.reason
    assert "0.0.1.0/24 'top' contains 0.0.1.0/26 'net' (network)" in refused.detail
    elsewhere = nested("net", 256, 320, "aggregate", network="blue")
    assert ("top",) == requested(ChangePool("top", TOP, None), TOP, elsewhere).drop


def test_a_pool_keeps_its_kind() -> None:
    """A pool's kind cannot change, because its clients have requested addresses of that kind."""
    refused = refusal(ChangePool("net", NET, replace(NET, kind="pool")), TOP, NET)
    assert (Reason.INVALID, True) == (refused.reason, "net has kind network" in refused.detail)


def test_nested_pools_obey_the_rules_of_their_kinds() -> None:
    """Invalid nesting is rejected, naming the rule and the network. Pools without a kind never nest."""
    assert [] == clashes([P, TOP, NET])
    (sentence,) = clashes([TOP, replace(NET, kind="")])
    assert "pools net (0.0.1.0/26) and top (0.0.1.0/24) overlap" in sentence
    (sentence,) = clashes([TOP, NET, nested("lo", 256, 272, "loopback")])
    assert sentence.startswith(
        "network default: 0.0.1.0/28 'lo': a loopback prefix must be directly in an aggregate"
    )
    (sentence,) = clashes([NET])
    assert "a network prefix must be directly in an aggregate" in sentence


def test_a_pool_with_an_unknown_kind_can_be_deleted() -> None:
    """A pool whose kind comes from a later release can be deleted, but not created or changed."""
    odd = nested("odd", 0, 64, "fabric")
    assert "there is no kind fabric" in refusal(ChangePool("odd", None, odd)).detail
    assert ("odd",) == requested(ChangePool("odd", odd, None), odd).drop


@pytest.mark.slow
def test_the_number_of_pools_and_ranges_is_limited() -> None:
    """The number of pools and ranges is limited, but a cluster above the limit can still change its pools."""
    refused = refusal(ChangePool("n", None, replace(P, name="n", ranges=P.ranges * (RANGES_MAX + 1))))
    assert Reason.CONFLICT is refused.reason
    assert f"A cluster has at most {RANGES_MAX}" in refused.detail
    crowd = [replace(P, name=str(number)) for number in range(POOLS_MAX + 1)]
    assert f"there would be {POOLS_MAX + 1} pools" in exceeded_limit(crowd)
    assert exceeded_limit(crowd, crowd) == exceeded_limit(crowd[1:]) == ""
