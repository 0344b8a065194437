"""Common network configurations, from the CNI plugin to a node."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from cni.framing import Call
from cni.plugin import Plugin
from ring.address import format_address, parse_cidr
from support.cluster import Cluster, MakeCluster
from weaveipam.config.pool_patch import apply_patch
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.codec import decode_record, encode_record
from weaveipam.core.protocol.records import ConfigRecord
from weaveipam.core.protocol.requests import Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, GetAllocations, Release, Want
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged
from weaveipam.core.protocol.requests.status import Status
from weaveipam.core.protocol.values import Pool, PoolRange, is_identical


class Runtime:
    """Calls the plugin of one node, as a container runtime does."""

    def __init__(self, cluster: Cluster, *pools: str | Pool, nodes: str = "a") -> None:
        """Pools are written `NAME=CIDR[,CIDR...]`. Calls go to the node in `node`, at first "a"."""
        self.cluster = cluster
        self.node = "a"
        made = [pool for pool in pools if isinstance(pool, Pool)]
        for pool in (pool for pool in pools if isinstance(pool, str)):
            name, _, cidrs = pool.partition("=")
            parsed = [parse_cidr(cidr) for cidr in cidrs.split(",")]
            made.append(Pool(name, "default", tuple(PoolRange(*cidr) for cidr in parsed)))
        cluster.form(nodes, *made)
        self.plugin = Plugin(self.ask)

    async def ask(self, request: Request) -> Response:
        """Passes a request of the plugin to the node."""
        answer: Response = self.cluster.answer(self.node, request)
        if isinstance(answer, Status) and not answer.ready:
            self.cluster.run(1)  # virtual time must pass while the plugin polls
        return answer

    async def call(
        self,
        verb: str,
        container: str,
        ipam: dict[str, Any],
        ifname: str = "eth0",
        pod: str = "",
        **more: Any,
    ) -> Any:
        """The JSON output of a call, or None without output."""
        environ = {"CNI_COMMAND": verb, "CNI_CONTAINERID": container, "CNI_IFNAME": ifname, "CNI_NETNS": "/x"}
        if pod:
            environ["CNI_ARGS"] = f"IgnoreUnknown=1;K8S_POD_NAMESPACE=db;K8S_POD_NAME={pod}"
        document = {"cniVersion": "1.0.0", "name": "net", "type": "macvlan", "ipam": ipam, **more}
        reply = await self.plugin.handle(Call(environ, json.dumps(document).encode()))
        return json.loads(reply.stdout) if reply.stdout else None

    async def add(self, container: str, ipam: dict[str, Any], **more: Any) -> Any:
        """The addresses of an ADD, or the code of its error."""
        printed = await self.call("ADD", container, ipam, **more)
        return [ip["address"] for ip in printed["ips"]] if "ips" in printed else printed["code"]

    def keys(self) -> list[str]:
        """The keys that have addresses."""
        return [allocation.key for allocation in self.cluster.answer(self.node, GetAllocations()).allocations]


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        ("pool", "zz", 7),
        ("range", "10.2.0.0/24", ["10.2.0.1/24"]),
        ("Subnet", "10.2.0.0/24", ["10.2.0.2/24"]),
        ("addresses", [{"address": "10.2.0.9/24"}], ["10.2.0.9/24"]),
        ("ranges", [[{"SUBNET": "10.2.0.0/24", "RangeStart": "10.2.0.30"}]], ["10.2.0.30/24"]),
        ("ipRanges", [{"range": "10.2.0.0/24", "exclude": ["10.2.0.0/28"]}], ["10.2.0.16/24"]),
        ("rangeStrat", "10.2.0.30", 7),
        ("dataDir", "/var/lib/cni/networks", ["10.1.0.0/24"]),
    ],
)
async def test_every_key_counts_or_is_refused(
    cluster: MakeCluster, key: str, value: Any, expected: list[str] | int
) -> None:
    """A container never gets an address of another pool than its configuration names."""
    runtime = Runtime(cluster(), "aa=10.1.0.0/24", "zz=10.2.0.0/24")

    assert expected == await runtime.add("c", {"type": "weaveipam", key: value})


async def test_a_gateway_named_beside_pools_is_given_to_nobody(cluster: MakeCluster) -> None:
    """A gateway that is configured beside pools is in every ADD result, and no client is allocated it."""
    runtime = Runtime(cluster(), "pods=10.22.0.0/29")
    gateway = {"type": "weaveipam", "gateway": "10.22.0.1"}

    answers = [await runtime.add(f"c{number}", gateway) for number in range(8)]
    refusal = await runtime.ask(Allocate("vm"))

    assert [[f"10.22.0.{number}/29"] for number in (0, 2, 3, 4, 5, 6, 7)] + [100] == answers
    assert isinstance(refusal, Refusal)


async def test_nobody_asks_for_the_gateway(cluster: MakeCluster) -> None:
    """An ADD that requests the gateway of its configuration is refused."""
    runtime = Runtime(cluster(), "pods=10.22.0.0/29")
    wanted = {"runtimeConfig": {"ips": ["10.22.0.1"]}}

    assert await runtime.add("c", {"type": "weaveipam", "gateway": "10.22.0.1"}, **wanted) == 7
    assert await runtime.add("c", {"type": "weaveipam"}, type="ptp", **wanted) == 101


@pytest.mark.parametrize(
    "plugin",
    [{"type": "bridge", "isGateway": True}, {"type": "bridge", "isDefaultGateway": True}, {"type": "ptp"}],
)
async def test_the_main_plugin_has_the_gateway_that_it_needs(
    cluster: MakeCluster, plugin: dict[str, Any]
) -> None:
    """
    For the main plugin, a pool without a gateway uses the subnet's first address.

    The result contains that gateway, and no pod gets it.
    """
    runtime = Runtime(cluster(), "pods=10.22.0.0/24,fd00::/64")
    printed = [
        await runtime.call("ADD", f"c{number}", {"type": "weaveipam"}, **plugin) for number in range(4)
    ]

    assert [{"10.22.0.1", "fd00::1"}] * 4 == [{ip["gateway"] for ip in result["ips"]} for result in printed]
    addresses = [ip["address"].partition("/")[0] for result in printed for ip in result["ips"]]
    assert not {"10.22.0.1", "fd00::1"}.intersection(addresses)
    assert ["gateway/net/10.22.0.1", "gateway/net/fd00::1"] == runtime.keys()[-2:]


@pytest.mark.parametrize("ipam", [{"range": "10.22.0.0/25"}, {"addresses": [{"address": "10.22.0.9/25"}]}])
async def test_ranges_without_a_gateway_have_one_if_it_is_needed(
    cluster: MakeCluster, ipam: dict[str, Any]
) -> None:
    """Ranges without a gateway get one if the plugin needs it. Otherwise the result has no gateway."""
    runtime = Runtime(cluster(), "pods=10.22.0.0/24")
    needed = await runtime.call("ADD", "c1", {"type": "weaveipam", **ipam}, type="ptp")
    await runtime.call("DEL", "c1", {"type": "weaveipam", **ipam})
    unneeded = await runtime.call("ADD", "c2", {"type": "weaveipam", **ipam})

    assert ["10.22.0.1", None] == [result["ips"][0].get("gateway") for result in (needed, unneeded)]


async def test_a_container_does_not_get_its_pools_gateway(cluster: MakeCluster) -> None:
    """A router may claim a pool's gateway address, but a container may not: it would be its own gateway."""
    a = cluster()
    runtime = Runtime(a)
    (family, what, length), address = parse_cidr("10.22.0.0/24"), parse_cidr("10.22.0.1/32")[1]
    pool = Pool("pods", "default", (PoolRange(family, what, length, address.start, (), (address,)),))
    await runtime.ask(ChangePool("pods", None, pool))

    assert await runtime.add("c", {"type": "weaveipam"}, runtimeConfig={"ips": ["10.22.0.1"]}) == 7
    assert runtime.keys() == []


async def test_a_subnet_without_room_for_a_gateway_is_refused(cluster: MakeCluster) -> None:
    """A subnet without room for a gateway is rejected, naming the pool, and nothing stays allocated."""
    runtime = Runtime(cluster(), "pods=10.22.0.8/31")
    error = await runtime.call("ADD", "c", {"type": "weaveipam"}, type="ptp")

    assert (7, []) == (error["code"], runtime.keys())
    assert "pool change pods --gateway" in error["details"]


@pytest.mark.parametrize(
    ("end", "shown"),
    [("10.22.5.30", "10.22.5.30"), ("10.22.5.31", "10.22.5.30/31"), ("10.22.5.32", "10.22.5.30-10.22.5.32")],
)
async def test_a_full_range_is_named(cluster: MakeCluster, end: str, shown: str) -> None:
    """The error names a full range, even if it has only one address, which the client did not request."""
    runtime = Runtime(cluster(), "pods=10.22.0.0/16")
    ipam = {"type": "weaveipam", "subnet": "10.22.5.0/24", "rangeStart": "10.22.5.30", "rangeEnd": end}
    for number in range(30, int(end[-2:]) + 1):
        assert [f"10.22.5.{number}/24"] == await runtime.add(f"c{number}", ipam)

    error = await runtime.call("ADD", "one-more", ipam)

    assert (100, True) == (error["code"], f"range {shown} is full" in error["msg"])


@pytest.mark.parametrize(
    ("ips", "expected"),
    [
        ([], ["10.60.0.0/24", "fd00::/64"]),
        (["10.60.0.55"], ["10.60.0.55/24", "fd00::/64"]),
        (["fd00::55"], ["10.60.0.0/24", "fd00::55/64"]),
        (["10.60.0.55", "fd00::55"], ["10.60.0.55/24", "fd00::55/64"]),
    ],
)
async def test_an_address_of_one_family_brings_the_other(
    cluster: MakeCluster, ips: list[str], expected: list[str]
) -> None:
    """A request for a specific address also gets the other usual families, even when it is repeated."""
    runtime = Runtime(cluster(), "pods=10.60.0.0/24,fd00::/64")
    answers = [await runtime.add("c", {"type": "weaveipam"}, runtimeConfig={"ips": ips}) for _ in range(2)]

    assert [expected] * 2 == answers


async def test_a_pool_of_ipv6_alone_changes_nothing(cluster: MakeCluster) -> None:
    """An IPv6-only pool that is created later adds no family to pods, so they still start when it is full."""
    runtime = Runtime(cluster(), "pods=10.60.0.0/24")
    runtime.cluster.run(10)
    new = Pool("new", "default", (PoolRange(*parse_cidr("fd00::/127")),))
    assert PoolChanged(new) == await runtime.ask(ChangePool("new", None, new))

    assert [["10.60.0.0/24"], ["10.60.0.1/24"], ["10.60.0.2/24"]] == [
        await runtime.add(f"c{number}", {"type": "weaveipam"}) for number in range(3)
    ]
    assert ["10.60.0.3/24", "fd00::/127"] == await runtime.add("c3", {"type": "weaveipam", "family": "dual"})


@pytest.mark.parametrize(("release", "families"), [("0.1.0", 2), ("with default gateways", 1)])
async def test_an_ipv6_pool_serves_pods_as_in_the_release_that_created_it(
    cluster: MakeCluster, release: str, families: int
) -> None:
    """An IPv6 pool serves pods as in the release that created it, even after a change and at a new node."""
    more = {"gateway": "none"} if release == "0.1.0" else {}
    four = parse_pool({"name": "four", "ranges": ["10.60.0.0/24"], **more})
    six = parse_pool({"name": "six", "ranges": ["fd00::/64"], "gateway": "fd00::1"})
    runtime = Runtime(cluster(), four)
    runtime.cluster.run(10)
    assert PoolChanged(six) == await runtime.ask(ChangePool("six", None, six))
    runtime.cluster.crash("a")
    disk = runtime.cluster.hosts["a"].disk
    for key, record in [(key, decode_record(value)) for key, value in disk.items()]:
        if isinstance(record, ConfigRecord):  # as both releases wrote it
            disk[key] = encode_record(ConfigRecord(replace(record.config, pools=(four, six))))
    runtime.cluster.start("a")
    runtime.cluster.run(10)
    assert families == len(await runtime.add("c1", {"type": "weaveipam"}))

    changed = apply_patch(six, {"vlan": 7})
    assert PoolChanged(changed) == await runtime.ask(ChangePool("six", six, changed))
    runtime.cluster.add("b", join="a")
    runtime.cluster.run(10)
    runtime.node = "b"
    assert families == len(await runtime.add("c2", {"type": "weaveipam"}))


async def test_a_change_that_only_excludes_the_gateway_is_stored(cluster: MakeCluster) -> None:
    """
    A change that only excludes the gateway reaches every member.

    A later change of the gateway therefore does not make the old address allocatable.
    """
    before = parse_pool({"name": "p", "ranges": ["10.65.0.0/29"], "gateway": "10.65.0.1"})
    after = apply_patch(before, {"exclude": "10.65.0.1"})
    runtime = Runtime(cluster(), before, nodes="ab")
    runtime.cluster.run(10)

    assert PoolChanged(after) == await runtime.ask(ChangePool("p", before, after))
    runtime.cluster.run(1)
    for name in "ab":
        assert is_identical([after], [use.pool for use in runtime.cluster.answer(name, GetPools()).pools])


async def test_a_cluster_formed_with_a_pool_for_each_family_is_dual_stack(cluster: MakeCluster) -> None:
    """Pods get an address of each family, also after a restart and after another pool was created."""
    runtime = Runtime(cluster(), "four=10.60.0.0/24", "six=fd00::/64")
    assert ["10.60.0.0/24", "fd00::/64"] == await runtime.add("c1", {"type": "weaveipam"})
    runtime.cluster.crash("a")
    runtime.cluster.start("a")
    runtime.cluster.run(3)
    new = Pool("new", "default", (PoolRange(*parse_cidr("10.61.0.0/24")),))
    assert PoolChanged(new) == await runtime.ask(ChangePool("new", None, new))

    assert ["10.60.0.1/24", "fd00::1/64"] == await runtime.add("c2", {"type": "weaveipam"})


def sticky(*pools: str) -> dict[str, Any]:
    """An `ipam` block that requests sticky addresses."""
    return {"type": "weaveipam", "pools": list(pools), "sticky": True}


STICKY_POOLS = ("old=10.1.0.0/24,fd01::/64", "new=10.2.0.0/24", "names=100::/64")


async def test_a_pod_moves_to_its_networks_new_pool(cluster: MakeCluster) -> None:
    """A pod whose network has a new pool releases its old address, and keeps the new one from then on."""
    runtime = Runtime(cluster(), *STICKY_POOLS)
    assert ["10.1.0.0/24"] == await runtime.add("c1", sticky("old"), pod="web-0")
    await runtime.call("DEL", "c1", sticky("old"))

    for container in ("c2", "c3"):
        assert ["10.2.0.0/24"] == await runtime.add(container, sticky("new"), pod="web-0")
        assert [f"cni/net/{container}/eth0"] == runtime.keys()
        await runtime.call("DEL", container, sticky("new"))


async def test_a_pod_moves_to_another_node_and_pool_at_once(cluster: MakeCluster) -> None:
    """A pod that changes both node and pool releases its old address, and its name moves to the new node."""
    runtime = Runtime(cluster(), *STICKY_POOLS, nodes="abc")
    runtime.cluster.run(5)
    (before,) = await runtime.add("c1", sticky("old"), pod="web-0")
    await runtime.call("DEL", "c1", sticky("old"))

    runtime.node = "b"
    (after,) = await runtime.add("c2", sticky("new"), pod="web-0")
    assert (before[:5], after[:5], ["cni/net/c2/eth0"]) == ("10.1.", "10.2.", runtime.keys())
    await runtime.call("DEL", "c2", sticky("new"))

    runtime.node = "c"
    assert [after] == await runtime.add("c3", sticky("new"), pod="web-0")


async def test_a_pod_keeps_what_still_fits(cluster: MakeCluster) -> None:
    """A pod keeps an address that still fits its network, and gets one of a second family."""
    runtime = Runtime(cluster(), *STICKY_POOLS)
    await runtime.add("other", sticky("old"), pod="web-1")
    assert ["10.1.0.1/24"] == await runtime.add("c1", sticky("old"), pod="web-0")
    await runtime.call("DEL", "c1", sticky("old"))

    assert ["10.1.0.1/24", "fd01::/64"] == await runtime.add(
        "c2", {**sticky("old"), "family": "dual"}, pod="web-0"
    )


async def test_a_full_new_pool_takes_nothing_from_a_pod(cluster: MakeCluster) -> None:
    """If the new pool is full, a pod's old address stays reserved for it until it has a new one."""
    runtime = Runtime(cluster(), "old=10.1.0.0/24", "new=10.2.0.0/32", "names=100::/64")
    await runtime.add("c1", sticky("old"), pod="web-0")
    await runtime.call("DEL", "c1", sticky("old"))
    await runtime.ask(Allocate("vm", wants=()))
    await runtime.add("x", {"type": "weaveipam", "pools": ["new"]})

    assert await runtime.add("c2", sticky("new"), pod="web-0") == 100
    assert ["10.1.0.0/24"] == await runtime.add("c3", sticky("old"), pod="web-0")


async def test_each_interface_of_a_pod_has_its_addresses_back(cluster: MakeCluster) -> None:
    """Each interface of a pod gets its addresses back in each new container, whatever the pools are."""
    runtime = Runtime(cluster(), *STICKY_POOLS)
    interfaces = {"eth0": sticky("old"), "net1": sticky("new"), "net2": sticky("old")}
    seen = []
    for container in ("c1", "c2"):
        seen.append(
            [
                await runtime.add(container, ipam, ifname=name, pod="web-0")
                for name, ipam in interfaces.items()
            ]
        )
        again = [
            await runtime.add(container, ipam, ifname=name, pod="web-0") for name, ipam in interfaces.items()
        ]
        assert seen[-1] == again
        for name, ipam in interfaces.items():
            await runtime.call("DEL", container, ipam, name)
        await runtime.ask(Allocate(f"between-{container}"))

    assert [["10.1.0.0/24"], ["10.2.0.0/24"], ["10.1.0.1/24"]] == seen[0]
    assert seen[0] == seen[1]


async def run_pod(runtime: Runtime, node: str, interfaces: str, pool: str = "") -> dict[str, Any]:
    """
    Starts and stops a sticky pod, and returns its addresses by network.

    `interfaces` lists `IFNAME=NETWORK`. A network uses `pool`, or else the pool with its own name.
    """
    runtime.node = node
    networks = dict(text.split("=") for text in interfaces.split())
    addresses = {
        name: await runtime.add("c", sticky(pool or name), ifname=ifname, pod="web-0", name=name)
        for ifname, name in networks.items()
    }
    for ifname, name in networks.items():
        await runtime.call("DEL", "c", {}, ifname, name=name)
    return addresses


def three_networks(cluster: Cluster) -> Runtime:
    """The nodes a, b and c, with the pools x, y and z."""
    runtime = Runtime(cluster, "x=10.1.0.0/24", "y=10.2.0.0/24", "z=10.3.0.0/24", nodes="abc")
    cluster.run(10)
    return runtime


EDITS = [
    ("one=x two=y", "two=y"),
    ("net1=y", "eth0=x net1=y"),
    ("eth0=x net1=y", "net1=y"),
    ("net1=x net2=y", "net1=y"),
    ("net1=x net2=y", "net1=y net2=x"),
    ("net1=y", "data=y"),
]
"""The sticky interfaces of a pod, before and after an edit."""
INSERTION = ("eth0=x net1=y", "eth0=x net1=z net2=y")


@pytest.mark.parametrize(
    ("before", "after", "pool"), [*((*edit, pool) for edit in EDITS for pool in ("", "x")), (*INSERTION, "")]
)
async def test_an_address_does_not_depend_on_other_interfaces(
    cluster: MakeCluster, before: str, after: str, pool: str
) -> None:
    """Each network keeps its address when a pod moves, and its interfaces are edited and then restored."""
    runtime = three_networks(cluster())
    first = await run_pod(runtime, "a", before, pool)
    second = await run_pod(runtime, "b", after, pool)

    assert all(isinstance(addresses, list) for addresses in second.values())
    assert first | second == second | first
    assert first == await run_pod(runtime, "c", before, pool)
    assert second == await run_pod(runtime, "c", after, pool)


@pytest.mark.parametrize(("before", "after"), [*EDITS, INSERTION])
async def test_names_without_a_known_interface_keep_their_addresses(
    cluster: MakeCluster, before: str, after: str
) -> None:
    """Names as 0.8.0 stored them are found from another node, even if the pod's interfaces have changed."""
    runtime = three_networks(cluster())
    stored: dict[str, list[str]] = {}
    for ifname, pool in (text.split("=") for text in before.split()):
        name = f"db/web-0/{ifname}" if stored else "db/web-0"
        request = Allocate("old", wants=(Want(pools=(pool,)),), name=name, sticky=True)
        (assigned,) = runtime.cluster.allocate("a", "old", request).client_addresses
        stored[pool] = [f"{format_address(assigned.family, assigned.range.start)}/24"]
        await runtime.ask(Release("old"))

    found = await run_pod(runtime, "b", after)

    assert stored | found == found | stored
    assert stored == await run_pod(runtime, "c", before)


async def test_new_names_are_spelled_as_in_earlier_releases(cluster: MakeCluster) -> None:
    """The first sticky interface gets the pod's own name, under which a daemon of 0.8.0 looks for it."""
    runtime = three_networks(cluster())
    await run_pod(runtime, "a", "net1=x net2=y")

    assert ["name/db/web-0", "name/db/web-0/net2"] == runtime.keys()


async def test_an_interface_waits_for_the_node_that_has_its_name(cluster: MakeCluster) -> None:
    """An interface gets no new address while its name is on a node that is down, but new pods start."""
    runtime = three_networks(cluster())
    first = await run_pod(runtime, "a", "net1=x net2=y")
    await runtime.ask(Release("name/db/web-0"))
    runtime.cluster.crash("a")
    runtime.cluster.run(30)

    assert {"y": 11} == await run_pod(runtime, "b", "net1=y")
    assert isinstance(await runtime.add("new", sticky("y"), ifname="net1", pod="web-1"), list)
    runtime.cluster.start("a")
    runtime.cluster.run(30)
    assert {"y": first["y"]} == await run_pod(runtime, "b", "net1=y")


async def test_an_isolated_node_serves_the_names_that_it_has(cluster: MakeCluster) -> None:
    """A pod restarts on an isolated node, although the name of its removed interface cannot be read."""
    runtime = three_networks(cluster())
    await run_pod(runtime, "a", "net1=x net2=y")
    before = await run_pod(runtime, "b", "net1=y")
    for node in "ac":
        runtime.cluster.crash(node)

    assert before == await run_pod(runtime, "b", "net1=y")


async def test_new_pods_start_right_after_a_node_has_failed(cluster: MakeCluster) -> None:
    """A new pod does not wait for gossip to notice that the owner of an unused name is down."""
    runtime = three_networks(cluster())
    await run_pod(runtime, "a", "net1=x")
    runtime.cluster.crash("c")

    for pod in ("web-1", "web-2", "web-3"):
        assert isinstance(await runtime.add(pod, sticky("x"), ifname="net1", pod=pod), list)


async def test_a_pod_that_runs_elsewhere_is_not_served_twice(cluster: MakeCluster) -> None:
    """A pod's new container waits until the old container on another node has released the addresses."""
    runtime = Runtime(cluster(), *STICKY_POOLS)
    await runtime.add("c1", sticky("old"), pod="web-0")

    assert await runtime.add("c2", sticky("old"), pod="web-0") == 101
    await runtime.ask(Release("cni/net/c1/eth0"))
    assert ["10.1.0.0/24"] == await runtime.add("c2", sticky("old"), pod="web-0")


LAN = parse_pool({"name": "lan", "ranges": ["10.5.0.0/24"]})
FIXED_LAN = apply_patch(LAN, {"preallocate": {"db/web-0": "10.5.0.40"}})
LAN_CONFIGURATIONS = [{"range": "10.5.0.0/24"}, {"subnet": "10.5.0.0/24"}, {"pools": ["lan"]}]


@pytest.mark.parametrize("ipam", LAN_CONFIGURATIONS, ids=repr)
@pytest.mark.parametrize("is_sticky", [False, True])
async def test_one_interface_gets_the_preallocated_address(
    cluster: MakeCluster, ipam: dict[str, Any], *, is_sticky: bool
) -> None:
    """On any node, the first interface gets the pre-allocated address, and a second container must wait."""
    runtime, ipam = Runtime(cluster(), FIXED_LAN, nodes="ab"), {**ipam, "sticky": is_sticky}
    runtime.cluster.run(5)
    for node in "ba":
        runtime.node = node
        found = [await runtime.add("c", ipam, ifname=name, pod="web-0") for name in ("net1", "net2") * 2]

        assert ["10.5.0.40/24"] == found[0] != found[1]
        assert isinstance(found[1], list)
        assert found[:2] == found[2:]
        assert await runtime.add("next", ipam, ifname="net1", pod="web-0") == 101
        for name in ("net1", "net2"):
            await runtime.call("DEL", "c", ipam, name)


async def test_a_preallocation_outside_the_range_is_ignored(cluster: MakeCluster) -> None:
    """A pod gets an address in its network's range, even if another one is pre-allocated to it."""
    runtime = Runtime(cluster(), FIXED_LAN)
    ipam = {"range": "10.5.0.0/24", "range_start": "10.5.0.50"}

    assert ["10.5.0.50/24"] == await runtime.add("c", ipam, pod="web-0")


@pytest.mark.parametrize("ipam", LAN_CONFIGURATIONS, ids=repr)
async def test_a_sticky_address_outranks_a_preallocation(cluster: MakeCluster, ipam: dict[str, Any]) -> None:
    """A pod gets a newly pre-allocated address only after its sticky name has been released."""
    runtime, ipam = Runtime(cluster(), LAN), {**ipam, "sticky": True}
    runtime.cluster.run(10)
    before = await runtime.add("c1", ipam, pod="web-0")
    assert PoolChanged(FIXED_LAN) == await runtime.ask(ChangePool("lan", LAN, FIXED_LAN))

    for container in ("c1", "c2"):
        assert before == await runtime.add(container, ipam, pod="web-0")
        await runtime.call("DEL", container, ipam)
    await runtime.ask(Release("name/db/web-0"))
    assert ["10.5.0.40/24"] == await runtime.add("c3", ipam, pod="web-0")


def range_set(*subnets: str) -> dict[str, Any]:
    """An `ipam` block with one set of ranges."""
    return {"type": "weaveipam", "ranges": [[{"subnet": subnet} for subnet in subnets]]}


@pytest.mark.parametrize("pools", [["p=10.1.0.0/24"], ["p=10.1.0.0/29", "q=10.1.0.8/29"]])
@pytest.mark.parametrize("starts", [(0, 8), (8, 0)])
async def test_a_set_of_ranges_is_used_in_its_order(
    cluster: MakeCluster, pools: list[str], starts: tuple[int, int]
) -> None:
    """A range set is used in its listed order, regardless of gateways and pool names."""
    runtime = Runtime(cluster(), *pools)
    ipam = range_set(*(f"10.1.0.{start}/29" for start in starts))

    assert [[f"10.1.0.{start + host}/29"] for start in starts for host in range(2, 7)] == [
        await runtime.add(f"c{number}", ipam) for number in range(10)
    ]


async def test_each_network_has_its_own_position(cluster: MakeCluster) -> None:
    """A network's position in its ranges is not moved by other networks, or by requests for one address."""
    runtime = Runtime(cluster(), "p=10.1.0.0/16")
    first, second = range_set("10.1.1.0/24", "10.1.3.0/24"), range_set("10.1.2.0/24")
    found = []
    for number in range(2):
        found += await runtime.add(f"a{number}", first, name="first")
        found += await runtime.add(f"b{number}", second, name="second")
        found += await runtime.add(f"c{number}", {"type": "weaveipam"})
        await runtime.add(f"d{number}", first, name="first", runtimeConfig={"ips": [f"10.1.3.{9 + number}"]})

    assert ["1.2/24", "2.2/24", "0.0/16", "1.3/24", "2.3/24", "0.1/16"] == [text[5:] for text in found]


async def test_a_network_stays_in_its_subnet_after_a_restart(cluster: MakeCluster) -> None:
    """After a restart, a network continues after its newest address, though an earlier range has room."""
    runtime = Runtime(cluster(), "p=10.1.0.0/24")
    ipam = range_set("10.1.0.0/30", "10.1.0.8/29")
    assert [["10.1.0.2/30"], ["10.1.0.10/29"]] == [await runtime.add(name, ipam) for name in "xy"]
    await runtime.call("DEL", "x", ipam)
    runtime.cluster.crash("a")
    runtime.cluster.start("a")
    runtime.cluster.run(60)

    assert ["10.1.0.11/29"] == await runtime.add("z", ipam)


async def test_a_node_without_addresses_of_a_set_gets_those_of_its_first_range(cluster: MakeCluster) -> None:
    """A node without addresses of a range set gets some of its first range, as the donor keeps the order."""
    runtime = Runtime(cluster(), "p=10.1.0.0/16", nodes="ab")
    runtime.cluster.run(3)
    runtime.node = "b"

    (address,) = await runtime.add("c", range_set("10.1.1.0/24", "10.1.2.0/24"))
    assert address.startswith("10.1.1.")


@pytest.mark.parametrize(
    ("ipam", "named", "main", "gateway"),
    [
        ({"range": "10.1.0.0/24"}, {}, "macvlan", None),
        ({"ipRanges": [{"range": "10.1.0.128/25"}]}, {"prefix_length": 23}, "macvlan", None),
        ({"addresses": [{"address": "10.1.0.9/24"}]}, {}, "macvlan", None),
        ({"range": "10.1.0.0/24", "gateway": "10.1.0.1"}, {}, "macvlan", "10.1.0.1"),
        ({"range": "10.1.0.0/24"}, {"gateway": "10.1.0.1"}, "macvlan", "10.1.0.1"),
        ({"range": "10.1.0.0/24"}, {}, "ptp", "10.1.0.1"),
        ({"subnet": "10.1.0.0/24"}, {}, "macvlan", "10.1.0.1"),
        ({}, {}, "macvlan", "10.1.0.1"),
    ],
    ids=repr,
)
async def test_whereabouts_and_static_get_no_gateway_that_nobody_named(
    cluster: MakeCluster, ipam: dict[str, Any], named: dict[str, Any], main: str, gateway: str | None
) -> None:
    """
    Configurations for whereabouts and static get no gateway unless they specify one.

    Other configurations get the pool's default gateway, and so does a plugin that needs one.
    """
    runtime = Runtime(cluster(), parse_pool({"name": "p", "ranges": ["10.1.0.0/24"], **named}))

    printed = await runtime.call("ADD", "c", {"type": "weaveipam", **ipam}, type=main)
    assert [gateway] == [ip.get("gateway") for ip in printed["ips"]]
