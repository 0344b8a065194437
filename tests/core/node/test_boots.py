"""The allocations of pods end with the boot of their host."""

from __future__ import annotations

from typing import Any

from support.cluster import Cluster, MakeCluster
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, GetAllocations, Released
from weaveipam.core.protocol.values import Pool

POD = (("namespace", "n"),)


def held(it: Cluster) -> list[str]:
    """The keys that have addresses at "a"."""
    return [allocation.key for allocation in it.answer("a", GetAllocations()).allocations]


def reboot(it: Cluster, boot: str) -> list[str]:
    """Restart the host. The first call of the new boot returns the allocations that it ends."""
    it.crash("a")
    it.start("a")
    return begin(it, boot)


def begin(it: Cluster, boot: str) -> list[str]:
    """Do what the plugin does before it serves a call."""
    answer = it.answer("a", Collect("cni/", (), boot=boot))
    assert isinstance(answer, Released)
    return [allocation.key for allocation in answer.allocations]


def test_pods_of_earlier_boots_are_released(three: Cluster) -> None:
    """Pods that were attached in this boot keep their addresses, also if they had them before."""
    it = three
    for key in ("cni/n/old/eth0", "cni/n/again/eth0"):
        it.allocate("a", key, Allocate(key, boot="1"))
    assert [] == begin(it, "1")
    it.crash("a")
    it.start("a")
    it.allocate("a", "cni/n/again/eth0", Allocate("cni/n/again/eth0", boot="2"))
    it.allocate("a", "cni/n/new/eth0", Allocate("cni/n/new/eth0", boot="2"))

    assert ["cni/n/old/eth0"] == begin(it, "2")
    assert ["cni/n/again/eth0", "cni/n/new/eth0"] == held(it)
    assert [] == begin(it, "2")
    assert ["cni/n/again/eth0", "cni/n/new/eth0"] == reboot(it, "3")


def test_their_addresses_begin_a_cooldown(cluster: MakeCluster, make_pool: Any) -> None:
    """Addresses released by a reboot cool down, so no other pod gets one while others are free."""
    it = cluster()
    it.add("a", seeds="a", pools=(make_pool("p", "10.0.0.0/28"),))
    it.run(3)
    old = it.allocate("a", "cni/n/c/eth0", Allocate("cni/n/c/eth0", boot="1")).addresses[0].range
    assert ["cni/n/c/eth0"] == reboot(it, "2")
    given = [it.allocate("a", f"k{number}").addresses[0].range for number in range(15)]

    assert old not in given


def test_other_allocations_stay(three: Cluster) -> None:
    """A reboot keeps API keys, durable and imported allocations, and addresses that are kept for names."""
    it = three
    requests = (
        Allocate("vm"),
        Allocate("cni/n/durable/eth0", durable=True, boot="1"),
        Allocate("cni/n/imported/eth0"),
    )
    for request in requests:
        it.allocate("a", request.key, request)
    assert [] == reboot(it, "2")
    assert [] == reboot(it, "3")
    assert sorted(request.key for request in requests) == held(it)


def test_a_sticky_name_keeps_the_addresses_of_its_pod(cluster: MakeCluster, make_pool: Any) -> None:
    """After a reboot, the next pod with the same sticky name gets the same address."""
    it = cluster()
    names = Pool("names", "default", make_pool("names", "100::/64").ranges)
    it.add("a", seeds="a", pools=(names, make_pool("p", "10.0.0.0/28")))
    it.run(3)
    first = Allocate("cni/n/one/eth0", name="db", sticky=True, boot="1")
    old = it.allocate("a", first.key, first)
    assert [first.key] == reboot(it, "2")
    assert [] == reboot(it, "3")
    second = Allocate("cni/n/two/eth0", name="db", sticky=True, boot="3")
    assert old.client_addresses == it.allocate("a", second.key, second).client_addresses
    assert [second.key] == reboot(it, "4")


def test_pods_of_an_earlier_release_belong_to_the_boot_of_the_upgrade(three: Cluster) -> None:
    """Pods whose records come from an earlier release and name no boot stay until the next reboot."""
    it = three
    it.allocate("a", "cni/n/c/eth0", Allocate("cni/n/c/eth0", labels=POD))
    assert [] == reboot(it, "1")
    assert [] == reboot(it, "1")
    assert ["cni/n/c/eth0"] == reboot(it, "2")
