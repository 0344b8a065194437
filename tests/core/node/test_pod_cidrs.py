"""In a pool with `pod_cidr`, each node has the block that Kubernetes assigned to it, and no other."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ring.address import Family, format_address, format_range, parse_cidr
from support.cluster import Cluster, MakeCluster
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, GetAllocations, Release, Released
from weaveipam.core.protocol.requests.conflicts import Conflicts, GetConflicts
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.protocol.requests.settings import SetPodCidrs
from weaveipam.core.protocol.values import Pool

PLAIN = parse_pool({"name": "pods", "ranges": "10.244.0.0/22", "per_node": "/24"})
POOL = replace(PLAIN, pod_cidr=True)


def formed(cluster: MakeCluster, names: str, pool: Pool) -> Cluster:
    """A cluster some seconds after it was formed."""
    made = cluster(1)
    made.form(names, pool)
    made.run(5)
    return made


def blocks(cluster: Cluster, viewer: str) -> dict[str, str]:
    """The block of each node, as one daemon shows it."""
    (pool,) = cluster.status(viewer).pools
    return {block.peer.name: format_range(block.family, block.range) for block in pool.blocks}


def assign(cluster: Cluster, name: str, *cidrs: str) -> None:
    """Tell a daemon the podCIDRs of its node."""
    parsed = [parse_cidr(cidr) for cidr in cidrs]
    cluster.answer(name, SetPodCidrs(tuple((family, addresses) for family, addresses, _ in parsed)))


def refused(cluster: Cluster, name: str) -> Refusal:
    """The refusal of a request for any address."""
    answer = cluster.answer(name, Allocate("refused", wait_s=1.0))
    assert isinstance(answer, Refusal)
    return answer


def test_each_node_takes_its_pod_cidr(cluster: MakeCluster) -> None:
    """Requests wait until the node's podCIDR is known, and then get addresses of exactly that block."""
    made = formed(cluster, "abc", POOL)
    early = refused(made, "a")
    wanted = {"a": "10.244.3.0/24", "b": "10.244.0.0/24", "c": "10.244.2.0/24"}
    for name, cidr in wanted.items():
        assign(made, name, cidr)
    given = {name: made.allocate(name, f"pod-{name}").addresses[0] for name in "abc"}
    made.run(10)

    assert (Reason.NOT_READY, True) == (early.reason, "podCIDR of this node is not known" in early.detail)
    assert wanted == blocks(made, "a")
    for name, cidr in wanted.items():
        assert cidr.replace(".0/24", ".2") == format_address(Family.V4, given[name].range.start)


@pytest.mark.slow
def test_a_node_gets_another_pod_cidr(cluster: MakeCluster) -> None:
    """A node follows a new podCIDR. Two nodes whose Node objects were recreated can even swap blocks."""
    made = formed(cluster, "ab", POOL)
    assign(made, "a", "10.244.0.0/24")
    assign(made, "b", "10.244.1.0/24")
    made.run(5)
    assign(made, "a", "10.244.1.0/24")
    assign(made, "b", "10.244.0.0/24")
    made.run(30)

    assert {"a": "10.244.1.0/24", "b": "10.244.0.0/24"} == blocks(made, "b")


@pytest.mark.parametrize(
    ("cidr", "expected"),
    [
        ("10.9.1.0/24", "10.9.1.0/24, the podCIDR of this node, is in no range of pool pods (10.244.0.0/22)"),
        ("10.244.1.0/25", "10.244.1.0/25, the podCIDR of this node, is not a /24"),
        ("10.244.2.0/23", "10.244.2.0/23, the podCIDR of this node, is not a /24"),
        ("fd00::/64", "this node has no podCIDR for IPv4"),
        ("10.244.0.0/24", "10.244.0.0/24, the podCIDR of this node, belongs to a"),
    ],
)
def test_a_pod_cidr_that_does_not_fit_is_refused(cluster: MakeCluster, cidr: str, expected: str) -> None:
    """A podCIDR that does not fit the pool is rejected with a message that names it and the mismatch."""
    made = formed(cluster, "ab", POOL)
    assign(made, "a", "10.244.0.0/24")
    made.allocate("a", "pod")
    assign(made, "b", cidr)
    made.run(10)

    assert expected in refused(made, "b").detail


def test_a_pool_follows_the_pod_cidrs_later(cluster: MakeCluster) -> None:
    """When a pool switches to podCIDRs later, nodes change their blocks, and pods keep their addresses."""
    made = formed(cluster, "ab", PLAIN)
    old = made.allocate("a", "old").addresses[0].range
    assign(made, "a", "10.244.3.0/24")
    assign(made, "b", "10.244.2.0/24")
    assert isinstance(made.answer("a", ChangePool("pods", PLAIN, POOL)), PoolChanged)
    made.run(20)

    new = made.allocate("a", "new").addresses[0].range
    assert {"a": "10.244.3.0/24", "b": "10.244.2.0/24"} == blocks(made, "b")
    assert old == made.allocate("a", "old").addresses[0].range
    assert new.start >> 8 == parse_cidr("10.244.3.0/24")[1].start >> 8


@pytest.mark.slow
def test_a_returned_node_releases_a_key_in_its_heirs_block(cluster: MakeCluster) -> None:
    """The heir cannot return a key in its own block, so the key is released there first, and then here."""
    made = formed(cluster, "abc", POOL)
    assign(made, "c", "10.244.1.0/24")
    made.allocate("c", "vm", Allocate("vm", durable=True))
    made.run(5)
    made.crash("c")
    made.run(8)
    made.answer("a", RemovePeers(("c",)))
    made.run(10)
    (heir,) = (name for name in "ab" if made.answer(name, GetAllocations()).allocations)
    assign(made, heir, "10.244.1.0/24")
    made.run(10)
    made.start("c")
    made.run(10)

    assert f"{heir} has inherited key vm" in made.answer("c", Release("vm")).detail
    assert isinstance(made.answer(heir, Release("vm")), Released)
    made.run(20)
    assert isinstance(made.answer("c", Release("vm")), Released)
    made.run(20)
    for name in "abc":
        assert not made.answer(name, GetAllocations()).allocations
        assert Conflicts((), (), ()) == made.answer(name, GetConflicts())
