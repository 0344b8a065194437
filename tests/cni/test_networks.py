"""Configurations that select a network, with the plugin in front of a real node."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from cni.framing import Call
from cni.outcomes import record_add
from cni.plugin import Plugin
from cni.sandboxes import Sandboxes
from cni.vanished_pods import VanishedPodDetector
from support.cluster import Cluster
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests import Request
from weaveipam.core.protocol.requests.allocation import Allocate, GetAllocations
from weaveipam.core.protocol.requests.conflicts import ReportPodMismatches
from weaveipam.core.protocol.requests.pools import ChangeNetwork, ChangePool
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, NAD_NAMESPACE_LABEL
from weaveipam.daemon.check.refusals import RefusalTracker

RANGE = "192.168.2.0/29"


@dataclass
class Host:
    """A node with the same range in the networks default, red and blue."""

    cluster: Cluster
    make_call: Callable[..., Call]
    conf: Callable[..., bytes]

    async def ask(self, request: Request) -> Any:
        """Sends a request to the node."""
        return self.cluster.answer("a", request)

    async def call(self, verb: str, pod: str, ipam: Any = (), ask: Any = None, **more: Any) -> Any:
        """The output of a CNI call for a secondary interface; None if there is none."""
        stdin = self.conf("1.1.0", {"type": "weaveipam", "range": RANGE, **dict(ipam)}, **more)
        args = f"IgnoreUnknown=1;K8S_POD_NAMESPACE=default;K8S_POD_NAME={pod}"
        call = self.make_call(verb, stdin, pod, CNI_IFNAME="net1", CNI_ARGS=args)
        return json.loads((await Plugin(ask or self.ask).handle(call)).stdout or "null")

    def networks(self) -> list[str]:
        """The network of each allocation."""
        return [it.network for it in self.cluster.answer("a", GetAllocations()).allocations]


@pytest.fixture
def node(make_call: Callable[..., Call], conf: Callable[..., bytes]) -> Host:
    """A host without allocations."""
    cluster, table = Cluster(), {"ranges": RANGE, "gateway": "none", "manual": True}
    pools = [parse_pool({**table, "name": name, "network": name}) for name in ("blue", "default", "red")]
    cluster.form("a", *pools)
    cluster.run(2)
    return Host(cluster, make_call, conf)


@pytest.mark.parametrize("key", ["network", "network_name"])
async def test_each_network_has_the_whole_range(node: Host, key: str) -> None:
    """Two VLANs use the same six addresses, each of them once."""
    for network in ("red", "blue"):
        results = [await node.call("ADD", f"{network}{index}", {key: network}) for index in range(6)]
        assert {f"192.168.2.{n}/29" for n in range(1, 7)} == {it["ips"][0]["address"] for it in results}


async def test_only_network_name_falls_back_to_the_default_network(node: Host) -> None:
    """A missing `network` is an error that names it."""
    assert "green" in (await node.call("ADD", "p", {"network": "green"}))["msg"]
    await node.call("ADD", "q", {"network_name": "green"})

    assert ["default"] == node.networks()


async def test_a_network_that_appears_during_an_add_is_not_bypassed(node: Host) -> None:
    """A daemon that is catching up gives a VLAN with its own network no address of the default network."""

    async def ask(request: Request) -> Any:
        if isinstance(request, Allocate):
            await node.ask(ChangeNetwork("green", exists=True))
        return await node.ask(request)

    assert 11 == (await node.call("ADD", "p", {"network_name": "green"}, ask))["code"]
    assert [] == node.networks()


@pytest.mark.parametrize("verb", ["DEL", "GC"])
@pytest.mark.parametrize("later", [{"network": "red"}, {"network": "blue"}, {}])
async def test_later_calls_find_the_network(node: Host, verb: str, later: Any) -> None:
    """Later calls find an allocation's network, even if the configuration has changed since the ADD."""
    result = await node.call("ADD", "p", {"network": "red"})

    assert await node.call("CHECK", "p", later, prevResult=result) is None
    assert await node.call(verb, "p", later, **{"cni.dev/valid-attachments": []}) is None
    assert [] == node.networks()


async def test_a_sticky_pod_keeps_its_address(node: Host) -> None:
    """A sticky pod keeps its address, because its name is stored in the selected network."""
    ipam = {"network": "red", "sticky": True}
    first = await node.call("ADD", "p", ipam)
    await node.call("DEL", "p", ipam)

    assert first["ips"] == (await node.call("ADD", "p", ipam))["ips"]
    assert ["red"] == node.networks()


def start_detector(node: Host, directory: Path, boot_id: str) -> VanishedPodDetector:
    """The detector of a daemon that starts with this boot ID. `directory` has all files of the host."""
    (directory / "boot_id").write_text(boot_id)
    sandboxes = Sandboxes(directory, directory / "cni.sock", directory / "results", directory / "boot_id")
    return VanishedPodDetector(node.ask, print, sandboxes)


async def test_a_reboot_releases_addresses_in_all_networks(node: Host, tmp_path: Path) -> None:
    """A reboot releases the addresses in all networks, and a restart of the daemon releases none."""
    for network in ("default", "red"):
        await node.call("ADD", network, {"network": network}, start_detector(node, tmp_path, "first").ask)

    for boot, left in (("first", ["default", "red"]), ("second", [])):
        node.cluster.crash("a")
        node.cluster.start("a")
        await start_detector(node, tmp_path, boot).check()
        assert left == node.networks()


async def test_leaks_are_found_in_all_networks(node: Host, tmp_path: Path) -> None:
    """`check` names the network in its advice, and the address of a vanished pod is released."""
    await node.call("ADD", "p", {"network": "red"})
    (problem,) = (await node.ask(ReportPodMismatches(("cni/net/p/net1",)))).problems
    assert problem.detail.endswith("--network red")

    netns, vanished = tmp_path / "netns", start_detector(node, tmp_path, "first")
    (tmp_path / "results").mkdir()
    (tmp_path / "results/other").write_text(json.dumps({"kind": "cniCacheV1", "containerId": "other"}))
    netns.touch()
    vanished.note_added("cni/net/p/net1", str(netns))
    netns.unlink()
    for _ in range(2):
        await vanished.check()

    assert [] == node.networks()


@pytest.mark.parametrize("has_pod_pool", [True, False])
async def test_a_range_without_a_pool_is_explained(node: Host, *, has_pod_pool: bool) -> None:
    """The error for a range without a pool names the missing addresses, not unrelated pools or settings."""
    if has_pod_pool:
        await node.ask(ChangePool("pods", None, parse_pool({"name": "pods", "ranges": "10.32.0.0/24"})))
    wider = await node.call("ADD", "p", {"range": "192.168.2.0/28"})
    new = await node.call("ADD", "p", {"range": "192.168.3.0/28"})

    assert "no pool contains 192.168.2.8-192.168.2.14" == wider["msg"]
    assert "no pool contains 192.168.3.1-192.168.3.14" == new["msg"]
    assert all("NetworkAttachmentDefinition" in error["details"] for error in (wider, new))


@pytest.mark.parametrize(
    ("rest", "settings", "expected"),
    [
        (".3-.6", {}, {1, 2, 3, 4, 5, 6}),
        (".3-.6", {"services": "local"}, {1, 2}),
        (".3-.6", {"labels": {MANAGED_BY_LABEL: "claims"}}, {1, 2}),
        (".3-.6", {"restricted": True, "node_selector": "rack=other"}, {1, 2}),
        (".3-.5", {}, {1, 2}),
        (".3-.5", {"name": "next", "labels": {NAD_NAMESPACE_LABEL: "other"}}, {1, 2, 3, 4, 5}),
    ],
)
async def test_a_range_can_span_pools(node: Host, rest: str, settings: Any, expected: set[int]) -> None:
    """Derived pools come first. An administrator's pool serves only if manual pools cover the whole range."""
    derived = {"name": "nad", "ranges": "10.9.0.1-10.9.0.2", "labels": {NAD_NAMESPACE_LABEL: "default"}}
    for table in (derived, {"name": "a", "ranges": rest.replace(".", "10.9.0."), **settings}):
        pool = parse_pool({"manual": True, **table})
        await node.ask(ChangePool(pool.name, None, pool))

    results = [await node.call("ADD", f"p{index}", {"range": "10.9.0.0/29"}) for index in range(7)]

    given = [int(it["ips"][0]["address"][7:-3]) for it in results if "ips" in it]
    assert ({1, 2}, expected) == (set(given[:2]), set(given))


@pytest.mark.parametrize(
    ("namespace", "is_peer_down", "reason"),
    [
        ("default", False, "range-full"),
        ("default", True, "exhausted"),
        ("platform", False, "exhausted"),
        ("", False, "exhausted"),
    ],
)
async def test_only_the_full_range_of_an_own_nad_pages_nobody(
    make_call: Callable[..., Call],
    conf: Callable[..., bytes],
    namespace: str,
    reason: str,
    *,
    is_peer_down: bool,
) -> None:
    """A shared NAD, an administrator's pool and a node that is down are no tenant's mistake."""
    labels = {NAD_NAMESPACE_LABEL: namespace} if namespace else {}
    pool = parse_pool({"name": "nad", "ranges": RANGE, "gateway": "none", "manual": True, "labels": labels})
    cluster = Cluster()
    cluster.form("abc", pool)
    cluster.run(2)
    if is_peer_down:
        cluster.crash("c")
        cluster.run(60)
    plugin = Plugin(Host(cluster, make_call, conf).ask)
    stdin = conf("1.1.0", {"type": "weaveipam", "range": RANGE})
    refusals = RefusalTracker(count(step=15).__next__)

    for index in range(9):
        args = "IgnoreUnknown=1;K8S_POD_NAMESPACE=default;K8S_POD_NAME=web"
        call = make_call("ADD", stdin, f"c{index}", CNI_IFNAME="net1", CNI_ARGS=args)
        reply = await plugin.handle(call)
        record_add(refusals, call, reply.error)

    error = json.loads(reply.stdout)
    assert (100, [reason]) == (error["code"], list(refusals.counts()))
    assert error["msg"].startswith("pod request rejected: ") is (reason == "range-full")


async def test_a_configuration_can_list_a_pool_for_each_rack(node: Host) -> None:
    """The pod gets an address from the first pool that selects its node."""
    for name, cidr, selector in (("other", "10.1.0.0/24", "rack=other"), ("own", "10.2.0.0/24", "!rack")):
        await node.ask(
            ChangePool(name, None, parse_pool({"name": name, "ranges": cidr, "node_selector": selector}))
        )

    result = await node.call("ADD", "p", {"range": None, "pools": ["other", "own"]})

    assert result["ips"][0]["address"].startswith("10.2.0.")


@pytest.mark.parametrize("args", ["", "IgnoreUnknown=1;K8S_POD_NAMESPACE=default;K8S_POD_NAME=p"])
async def test_a_pool_that_is_not_for_pods_serves_containers_only_on_request(node: Host, args: str) -> None:
    """That also applies to a container without a pod name, as Nomad and `cnitool` start it."""
    await node.ask(
        ChangePool("vms", None, parse_pool({"name": "vms", "ranges": "10.1.0.0/24", "pods": False}))
    )

    async def add(container: str, **ipam: Any) -> Any:
        stdin = node.conf("1.1.0", {"type": "weaveipam", **ipam})
        call = node.make_call("ADD", stdin, container, CNI_ARGS=args)
        return json.loads((await Plugin(node.ask).handle(call)).stdout)

    assert "vms is not for pods" in (await add("a"))["msg"]
    for result in (await add("b", pools=["vms"]), await add("c", range="10.1.0.16/28")):
        assert result["ips"][0]["address"].startswith("10.1.0.")


async def test_a_reboot_releases_an_imported_pod(node: Host, tmp_path: Path) -> None:
    """
    A reboot releases the addresses of an imported pod.

    The import does not record the boot, so the daemon does that while it runs.
    """
    vanished = start_detector(node, tmp_path, "first")
    await vanished.check()
    await node.call("ADD", "imported")
    await vanished.check()
    assert ["default"] == node.networks()

    await start_detector(node, tmp_path, "second").check()
    assert [] == node.networks()
