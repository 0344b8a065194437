"""Every daemon gathers enough addresses to fill its node during a partition, and then the cluster rests."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ring.address import Family
from support.cluster import Cluster, messages, pool
from weaveipam.core.protocol.messages.transfer import Grant, Need, SpaceRequest
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Want
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.requests.remote import GetReport, PoolCount
from weaveipam.core.protocol.requests.settings import SetCordoned, SetNodeLabels
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, BlockSize, Pool

pytestmark = pytest.mark.slow

PODS = pool("pods", "10.0.0.0/22")
QUIET_S = 60.0


def form(names: str, *pools: Pool) -> Cluster:
    """A cluster with the production timings, whose daemons have one-letter names."""
    cluster = Cluster()
    cluster.preset = "lan"
    cluster.form(names, *pools)
    cluster.run(10.0)
    return cluster


def start_pods(cluster: Cluster, name: str, count: int, family: Family = Family.V4) -> list[str]:
    """Starts pods in the pool `pods`, and returns their keys."""
    keys = [f"{name}-{family}-{number}" for number in range(count)]
    for key in keys:
        cluster.allocate(name, key, Allocate(key, wants=(Want(family, ("pods",)),)))
    return keys


def age(cluster: Cluster, name: str, family: Family = Family.V4) -> None:
    """Leaves a pod in each /27 of a daemon, as months of turnover would, so that its grants are small."""
    for number, key in enumerate(start_pods(cluster, name, share(cluster, name, family).free, family)):
        if number % 32:
            cluster.submit(name, Release(key=key))
    cluster.run(31.0)


def share(cluster: Cluster, name: str, family: Family = Family.V4) -> PoolCount:
    """A daemon's part of the pool `pods`."""
    counts: tuple[PoolCount, ...] = cluster.answer(name, GetReport(all_pools=True)).counts
    return next(count for count in counts if (count.pool, count.family) == ("pods", family))


def join(cluster: Cluster, names: str) -> None:
    """Adds daemons, and waits for a minute."""
    for name in names:
        cluster.add(name, join="a")
    cluster.run(QUIET_S)


def assert_rests(cluster: Cluster) -> None:
    """No daemon requests or grants addresses, for longer than the longest backoff."""
    cluster.sent.clear()
    cluster.run(40.0)
    assert [] == [
        it for _, send in cluster.sent for it in messages(send) if isinstance(it, SpaceRequest | Grant)
    ]


def test_late_daemons_gather_small_pieces_and_keep_them() -> None:
    """Each family and pool counts on its own, and the defragmenter does not return the many islands."""
    both = replace(PODS, ranges=(*PODS.ranges, *pool("pods", "fd00::/118").ranges))
    cluster = form("a", replace(pool("other", "10.8.0.0/16"), manual=True), both)
    for family in Family:
        age(cluster, "a", family)

    join(cluster, "bcd")

    assert min(share(cluster, name, family).free for name in "abcd" for family in Family) >= 128
    assert_rests(cluster)


@pytest.mark.parametrize(
    "settings",
    [
        {"services": "local"},
        {"labels": ((MANAGED_BY_LABEL, "claims"),)},
        {"ranges": pool("pods", "10.0.0.0/25").ranges},
    ],
    ids=["services", "machines", "tight"],
)
def test_exempt_pools_only_refill(settings: dict[str, Any]) -> None:
    """A daemon keeps to its first small grant in these pools, even after it has used them."""
    cluster = form("a", replace(PODS, **settings))
    age(cluster, "a")
    join(cluster, "bc")
    start_pods(cluster, "b", 1)
    cluster.run(10.0)

    assert share(cluster, "b").owned == 8


def test_another_pool_needs_a_first_pod() -> None:
    """Only the node that has served a pod gathers in a manual pool."""
    cluster = form("a", replace(PODS, manual=True))
    age(cluster, "a")
    join(cluster, "bc")
    start_pods(cluster, "b", 1)
    cluster.run(10.0)

    assert share(cluster, "b").free >= 128
    assert share(cluster, "c").free == 8


@pytest.mark.parametrize(("limit", "owned"), [(None, 256), (100, 128)])
def test_blocks_stay_whole_and_a_node_limit_caps_the_headroom(limit: int | None, owned: int) -> None:
    """A node gathers whole blocks, and no more than its pods may use."""
    cluster = form("a", replace(PODS, block_size=(BlockSize(Family.V4, 26),), node_limit=limit))
    join(cluster, "b")
    start_pods(cluster, "b", 20)
    cluster.run(10.0)

    assert share(cluster, "b").owned == owned


def test_blocks_do_not_switch_headroom_off() -> None:
    """If no donor has a whole block, new daemons gather their headroom in smaller pieces."""
    cluster = form("a", replace(PODS, block_size=(BlockSize(Family.V4, 26),)))
    age(cluster, "a")

    join(cluster, "bcd")

    assert min(share(cluster, name).free for name in "bcd") >= 128
    assert_rests(cluster)


def test_a_node_with_512_addresses_can_start_250_pods_alone() -> None:
    """Headroom also suffices for a kubelet with a raised limit, if the pool is large enough."""
    cluster = form("a", PODS)
    age(cluster, "a")
    join(cluster, "b")
    cluster.cut.add("b")

    assert len(start_pods(cluster, "b", 250)) == 250


def test_a_lost_request_for_headroom_is_repeated_as_one() -> None:
    """A donor never mistakes the retry for an ordinary refill, which it would serve by other rules."""
    cluster = form("a", PODS)
    age(cluster, "a")
    cluster.drop = lambda _, send: any(getattr(it, "need", None) is Need.HEADROOM for it in messages(send))
    join(cluster, "b")
    cluster.sent.clear()
    cluster.run(QUIET_S)

    requests = [it for _, send in cluster.sent for it in messages(send) if isinstance(it, SpaceRequest)]
    assert {request.need for request in requests} == {Need.HEADROOM}


def test_only_selected_nodes_share_a_pool() -> None:
    """A pool with 64 addresses per member has 256 for each selected node, and follows the labels."""
    cluster = form("abcdefgh", replace(pool("pods", "10.0.0.0/23"), node_selector="rack=1"))
    for name in "ab":
        cluster.answer(name, SetNodeLabels((("rack", "1"),)))
    cluster.run(QUIET_S)

    assert min(share(cluster, name).free for name in "ab") >= 128
    assert_rests(cluster)


def test_a_tight_pool_with_a_selector_comes_to_rest() -> None:
    """Daemons learn from refusals that the selector matches many nodes."""
    cluster = form("abcd", replace(pool("pods", "10.0.0.0/24"), node_selector="!gpu"))
    cluster.run(10.0)

    assert [share(cluster, name).owned for name in "abcd"] == [64] * 4
    assert_rests(cluster)


def test_a_full_pool_is_quiet_until_addresses_are_released() -> None:
    """A poor daemon stops asking a rich one that has nothing to spare, and resumes when it has."""
    cluster = form("a", pool("pods", "10.0.0.0/23"))
    keys = start_pods(cluster, "a", 480)
    join(cluster, "b")
    start_pods(cluster, "b", 1)
    cluster.run(10.0)
    assert_rests(cluster)

    for key in keys:
        cluster.submit("a", Release(key=key))
    cluster.run(30.0 + QUIET_S)

    assert share(cluster, "b").owned >= 128


def test_unreachable_members_count_until_they_are_removed() -> None:
    """A failure does not make a tight pool move, but a removal leaves enough for headroom."""
    cluster = form("a", pool("pods", "10.0.0.0/24"))
    age(cluster, "a")
    join(cluster, "bcde")
    cluster.crash("e")
    cluster.run(QUIET_S)
    assert share(cluster, "b").owned == 16

    cluster.answer("a", RemovePeers(("e",)))
    cluster.run(QUIET_S)

    assert min(share(cluster, name).owned for name in "abcd") >= 32


def test_a_cordoned_daemon_gathers_only_afterwards() -> None:
    """A host that may disappear takes no addresses with it."""
    cluster = form("ab", PODS)
    cluster.answer("b", SetCordoned(cordoned=True))
    cluster.run(QUIET_S)
    age(cluster, "a")
    assert share(cluster, "b").owned == 0

    cluster.answer("b", SetCordoned(cordoned=False))
    cluster.run(QUIET_S)

    assert share(cluster, "b").free >= 128


def test_a_daemon_that_was_just_cut_off_uses_its_addresses_in_cooldown() -> None:
    """A pod gets a released address at its deadline, although the search has not tried all members yet."""
    cluster = form("abcdefgh", pool("pods", "10.0.0.0/24"))
    cluster.cut.add("a")
    first, *_ = start_pods(cluster, "a", share(cluster, "a").free)
    (released,) = cluster.answer("a", Release(key=first)).allocations

    assert isinstance(cluster.answer("a", Allocate("impatient", wait_s=0)), Refusal)
    assert cluster.allocate("a", "replacement").addresses == released.addresses
