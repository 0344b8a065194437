"""A virtual machine that moves has two pods for a while, and keeps its address in every order of events."""

from __future__ import annotations

import json
from dataclasses import replace
from itertools import permutations
from random import Random
from typing import Any

import pytest

from cni.framing import Call
from cni.plugin import Plugin
from ring.address import parse_address
from support.cluster import MakeCluster, MakePool
from weaveipam.core.protocol.keys import idle_name_key, shared_key
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, GetAllocations, Release
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.core.protocol.requests.membership import DecisionProgress, RemovePeers
from weaveipam.core.protocol.values import Pool

SOURCE, TARGET, THIRD = "virt-launcher-vm1-bcdfg", "virt-launcher-vm1-hjklm", "virt-launcher-vm1-npqrs"
NAME = "ns/virt-launcher-vm1-*/eth0"
KEY = shared_key(NAME)
STICKY = {"type": "weaveipam", "sticky": True}


class Nodes:
    """The container runtimes of three nodes, whose daemons share the eight addresses of a pool."""

    def __init__(self, cluster: Any, make_pool: MakePool, blue: str = "10.0.0.0/29") -> None:
        self.it = cluster
        cluster.form("abc", make_pool("blue", blue), make_pool("names", "100::/64"))
        cluster.run(8 if cluster.loss else 3)

    async def call(self, verb: str, node: str, pod: str, ipam: dict[str, Any], **more: Any) -> Any:
        """The JSON output of the plugin at a node. The ID of the container is the name of the pod."""

        async def ask(request: Any) -> Any:
            return self.it.answer(node, request)

        arguments = f"IgnoreUnknown=1;K8S_POD_NAMESPACE=ns;K8S_POD_NAME={pod}"
        environ = {"CNI_COMMAND": verb, "CNI_CONTAINERID": pod, "CNI_IFNAME": "eth0", "CNI_NETNS": "/x"}
        environ["CNI_PATH"] = "/opt/cni/bin"
        document = {"cniVersion": "1.1.0", "name": "net", "type": "macvlan", "ipam": ipam, **more}
        call = Call({**environ, "CNI_ARGS": arguments}, json.dumps(document).encode())
        printed = (await Plugin(ask).handle(call)).stdout
        return json.loads(printed) if printed else None

    async def add(self, node: str, pod: str, ipam: dict[str, Any] = STICKY, **more: Any) -> Any:
        """The address of a new pod, or the code of the error."""
        printed = await self.call("ADD", node, pod, ipam, **more)
        return printed["ips"][0]["address"] if "ips" in printed else printed["code"]

    async def delete(self, node: str, pod: str) -> None:
        """Deletes a pod."""
        assert await self.call("DEL", node, pod, STICKY) is None

    def holders(self, address: str) -> list[tuple[str, str]]:
        """The keys that have an address, and their nodes."""
        family, number = parse_address(address.partition("/")[0])
        return [
            (node, allocation.key)
            for node in "abc"
            if self.it.hosts[node].node is not None
            for allocation in self.it.answer(node, GetAllocations()).allocations
            if any(
                assigned.family is family and number in assigned.range
                for assigned in allocation.client_addresses
            )
        ]

    def fill(self, node: str) -> int:
        """Allocate addresses to others until the pool is full. Returns their number."""
        count = 0
        while hasattr(self.it.answer(node, Allocate(f"other-{node}-{count}")), "allocation"):
            count += 1
        return count


@pytest.fixture
def nodes(cluster: MakeCluster, make_pool: MakePool) -> Nodes:
    """Three nodes."""
    return Nodes(cluster(), make_pool)


@pytest.mark.parametrize("target", ["a", "b"])
@pytest.mark.parametrize("first", [SOURCE, TARGET])
@pytest.mark.parametrize("pause", [0.0, 5.0])
async def test_a_machine_keeps_its_address(nodes: Nodes, target: str, first: str, pause: float) -> None:
    """
    A moving machine keeps its address, on one node or two, whichever pod ends first.

    No other pod gets the address.
    """
    places = {SOURCE: "a", TARGET: target}
    address = await nodes.add("a", SOURCE)
    assert address == await nodes.add(target, TARGET)
    assert {KEY} == {key for _, key in nodes.holders(address)}
    nodes.it.run(pause)
    assert [Check(())] * 3 == [nodes.it.answer(node, GetCheck()) for node in "abc"]

    await nodes.delete(places[first], first)
    nodes.it.run(pause)
    (left,) = {SOURCE, TARGET} - {first}
    assert (places[left], KEY) in nodes.holders(address)
    assert nodes.fill("c") == 7

    await nodes.delete(places[left], left)
    nodes.it.run(pause)
    assert address == await nodes.add("c", THIRD)
    nodes.it.run(5)
    assert [("c", KEY)] == nodes.holders(address)
    assert "address-in-use-twice" not in nodes.it.events()


@pytest.mark.parametrize("order", ["ab", "ba"])
@pytest.mark.parametrize("pause", [0.0, 0.05, 1.0])
async def test_a_machine_can_restart_on_a_third_node_at_once(nodes: Nodes, order: str, pause: float) -> None:
    """A machine can restart on a third node immediately, even if all daemons were restarted meanwhile."""
    pods = {"a": SOURCE, "b": TARGET}
    (address,) = {await nodes.add(node, pod) for node, pod in pods.items()}
    for node in "abc":
        nodes.it.crash(node)
    for node in "abc":
        nodes.it.start(node)
    nodes.it.run(3)
    for node in order:
        await nodes.delete(node, pods[node])
        nodes.it.run(pause)

    assert address == await nodes.add("c", THIRD)


@pytest.mark.parametrize("order", list(permutations("abc")))
async def test_a_machine_moves_on_before_its_pods_are_gone(nodes: Nodes, order: tuple[str, ...]) -> None:
    """A machine keeps its address while it has a pod on each of three nodes, which end in any order."""
    pods = dict(zip("abc", (SOURCE, TARGET, THIRD), strict=True))
    given = {await nodes.add(node, pod) for node, pod in pods.items()}
    nodes.it.run(1)
    for node in order:
        assert 1 == len(given | {await nodes.add(node, pods[node])})
        await nodes.delete(node, pods[node])
        nodes.it.run(3)
    nodes.it.crash(order[0])
    nodes.it.crash(order[1])

    assert given == {await nodes.add(order[2], "virt-launcher-vm1-ttttt")}
    assert "address-in-use-twice" not in nodes.it.events()


async def test_a_machine_moves_back(nodes: Nodes) -> None:
    """A machine can move back to a node on which its first pod still exists."""
    address = await nodes.add("a", SOURCE)
    assert address == await nodes.add("b", TARGET)
    assert address == await nodes.add("a", THIRD)
    await nodes.delete("a", SOURCE)
    await nodes.delete("b", TARGET)
    nodes.it.run(3)

    assert [("a", KEY)] == nodes.holders(address)


async def test_the_old_host_can_go_after_a_move(nodes: Nodes) -> None:
    """After a move the new host owns the address, so the machine can move on with the old host down."""
    address = await nodes.add("a", SOURCE)
    assert address == await nodes.add("b", TARGET)
    await nodes.delete("a", SOURCE)
    nodes.it.run(3)
    nodes.it.crash("a")
    nodes.it.run(5)

    assert address == await nodes.add("c", THIRD)


@pytest.mark.slow
async def test_a_source_that_is_unreachable_is_waited_for(nodes: Nodes) -> None:
    """While the source is unreachable, the target gets no other address, and the runtime keeps retrying."""
    address = await nodes.add("a", SOURCE)
    nodes.it.run(1)
    nodes.it.cut = {"a"}
    nodes.it.run(5)
    error = await nodes.call("ADD", "b", TARGET, STICKY)
    nodes.it.cut = set()
    nodes.it.run(5)

    assert 11 == error["code"]
    assert "has its addresses at a" in error["msg"] + error.get("details", "")
    assert address == await nodes.add("b", TARGET)


async def test_a_source_that_is_lost_for_good_is_removed(nodes: Nodes) -> None:
    """If a permanently lost source is removed, the target keeps the address, because the machine uses it."""
    address = await nodes.add("a", SOURCE)
    assert address == await nodes.add("b", TARGET)
    nodes.it.run(1)
    nodes.it.crash("a")
    nodes.it.run(10)
    assert isinstance(nodes.it.answer("b", RemovePeers(("a",))), DecisionProgress)
    nodes.it.run(10)

    assert nodes.fill("c") == 7
    assert address == await nodes.add("c", THIRD)


@pytest.mark.parametrize("down", ["a", "b", "ab"])
async def test_containers_are_remembered(nodes: Nodes, down: str) -> None:
    """Each pod of a moving machine counts until it is deleted, even if daemons are killed and restarted."""
    address = await nodes.add("a", SOURCE)
    assert address == await nodes.add("b", TARGET)
    assert address == await nodes.add("b", THIRD)
    for node in down:
        nodes.it.crash(node)
        nodes.it.start(node)
    nodes.it.run(5)
    await nodes.delete("b", TARGET)
    await nodes.delete("a", SOURCE)
    nodes.it.run(5)

    assert [("b", KEY)] == nodes.holders(address)
    assert nodes.fill("c") == 7
    assert (
        await nodes.call(
            "CHECK", "b", THIRD, STICKY, prevResult={"cniVersion": "1.1.0", "ips": [{"address": address}]}
        )
        is None
    )


async def test_a_lost_deletion_is_made_up_for(nodes: Nodes) -> None:
    """The runtime's garbage collection ends exactly the use by missing pods."""
    address = await nodes.add("a", SOURCE)
    assert address == await nodes.add("a", TARGET)
    valid = {"cni.dev/valid-attachments": [{"containerID": TARGET, "ifname": "eth0"}]}
    assert await nodes.call("GC", "a", "", STICKY, **valid) is None
    assert [("a", KEY)] == nodes.holders(address)
    await nodes.delete("a", TARGET)

    assert [("a", idle_name_key(NAME))] == nodes.holders(address)


async def test_a_moving_machine_gets_no_other_address(nodes: Nodes) -> None:
    """A moving machine gets no other address, even if its network has changed, and the error says why."""
    address = await nodes.add("a", SOURCE)
    other = {**STICKY, "ranges": [[{"subnet": "10.0.0.0/29", "rangeStart": "10.0.0.5"}]]}
    assert address < "10.0.0.5"
    codes = [await nodes.add(node, TARGET, other) for node in "ab"]
    assert {True} == {isinstance(code, int) for code in codes}, codes
    await nodes.delete("a", SOURCE)
    await nodes.delete("b", TARGET)
    nodes.it.run(5)

    assert await nodes.add("b", TARGET, other) in {"10.0.0.5/29", "10.0.0.6/29"}


async def test_nobody_else_uses_a_machines_address(nodes: Nodes) -> None:
    """A client with the machine's name that does not share the address is refused."""
    await nodes.add("a", SOURCE)
    await nodes.add("b", TARGET)
    for _ in range(2):
        for node in "abc":
            answer = nodes.it.answer(node, Allocate(f"vm-{node}", name=NAME, sticky=True))
            assert not hasattr(answer, "allocation"), (node, answer)
        await nodes.delete("a", SOURCE)


def test_a_reboot_ends_the_use_by_pods_of_the_host(nodes: Nodes) -> None:
    """A reboot ends only that host's use of the address, which the name and the other host's pod keep."""
    first, second = (
        Allocate(f"cni/net/{pod}/eth0", sticky=True, sticky_name=NAME, shared=True, boot="1")
        for pod in (SOURCE, TARGET)
    )
    given = nodes.it.allocate("a", first.key, first).client_addresses
    assert given == nodes.it.allocate("b", second.key, second).client_addresses
    nodes.it.crash("a")
    nodes.it.start("a")
    nodes.it.run(1)
    released = nodes.it.answer("a", Collect("cni/", (), boot="2"))
    nodes.it.run(5)

    assert [KEY] == [allocation.key for allocation in released.allocations]
    held = nodes.it.answer("b", GetAllocations()).allocations
    assert [(KEY, given)] == [(allocation.key, allocation.client_addresses) for allocation in held]


@pytest.mark.parametrize("target", ["a", "b"])
async def test_the_target_may_name_the_address(nodes: Nodes, target: str) -> None:
    """
    Some controllers request the source's address with the `ips` capability.

    Other addresses are refused.
    """
    address = await nodes.add("a", SOURCE)
    ips = [address.partition("/")[0]]

    assert address == await nodes.add(target, TARGET, runtimeConfig={"ips": ips})
    assert await nodes.add(target, THIRD, runtimeConfig={"ips": ["10.0.0.6"]}) == 103


async def test_a_full_node_takes_no_machine(cluster: MakeCluster, make_pool: MakePool) -> None:
    """
    A pool's node_limit also counts for the target, and the error says so.

    The move succeeds when there is room.
    """

    def limited(name: str, cidr: str) -> Pool:
        made: Pool = make_pool(name, cidr)
        return replace(made, node_limit=1 if name == "blue" else None)

    nodes = Nodes(cluster(), limited)
    address = await nodes.add("a", SOURCE)
    nodes.it.allocate("b", "other")
    error = await nodes.call("ADD", "b", TARGET, STICKY)
    nodes.it.answer("b", Release("other"))

    assert (100, True) == (error["code"], "node_limit of pool blue" in error["msg"])
    assert address == await nodes.add("b", TARGET)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
async def test_a_machine_moves_at_random(cluster: MakeCluster, make_pool: MakePool, seed: int) -> None:
    """
    A machine keeps its address while its pods start and end randomly on three nodes.

    Daemons are killed, and some seeds also lose packets.
    """
    rng = Random(seed)
    nodes = Nodes(cluster(seed, loss=0.2 * (seed % 2)), make_pool)
    risk = 0.0
    nodes.it.dies = lambda _: rng.random() < risk
    given: set[str] = set()
    pods: dict[str, str] = {}
    for number in range(40):
        risk = 0.0
        for node in "abc":
            if nodes.it.hosts[node].node is None:
                nodes.it.start(node)
        pod, node = f"virt-launcher-vm1-{number:05}", rng.choice("abc")
        if len(pods) < 3 and isinstance(answer := await nodes.add(node, pod), str):
            given.add(answer)
            pods[pod] = node
        else:
            await nodes.delete(node, pod)
        if pods and rng.random() < 0.6:
            gone = rng.choice(sorted(pods))
            await nodes.delete(pods.pop(gone), gone)
        risk = rng.choice((0.0, 0.02))
        nodes.it.run(rng.choice((0.0, 0.3, 3.0)))

    assert 1 == len(given)
    assert not {"address-in-use-twice", "name-lost"} & nodes.it.events()


async def test_an_ipv6_address_that_follows_its_machine_is_not_free(
    cluster: MakeCluster, make_pool: MakePool
) -> None:
    """An IPv6 address that follows its machine is not free, although it shares a ring with its name."""
    nodes = Nodes(cluster(), make_pool, "fd00::/125")
    address = await nodes.add("a", SOURCE)
    await nodes.add("b", TARGET)
    await nodes.delete("a", SOURCE)
    nodes.it.run(10)

    assert nodes.fill("b") == 7
    assert [("b", KEY)] == nodes.holders(address)
