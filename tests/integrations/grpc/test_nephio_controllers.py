"""
The calls that Nephio's controllers make, through gRPC to a real daemon.

They are rebuilt from the sources: pkg/network of henderiw-nephio/network, which is the library of Nephio's
network controller; interface-fn, dnn-fn and ipam-fn of nephio-project/nephio; and the client of
nokia/k8s-ipam.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import sys
from collections.abc import AsyncIterator
from dataclasses import replace
from ipaddress import ip_interface, ip_network
from typing import Any

import pytest
import yaml

from simulations.testbeds.hosts.processes import Daemon
from support.grpc_calls import Caller, refusal, serving
from weaveipam.integrations.grpc import schemas

pytestmark = pytest.mark.slow

GROUP = {"group": "ipam.resource.nephio.org", "version": "v1alpha1"}
NUMBERS = itertools.count(1)
LINKS, LINKS6, POOLS, LOOPBACKS = "172.2.0.0/16", "172:2::/32", "10.0.0.0/8", "100.64.0.0/24"
ROUTING_TABLE = {LINKS: "network", LINKS6: "network", POOLS: "pool", LOOPBACKS: "loopback"}
"""The prefixes of a Network object, and the value of their label `nephio.org/prefix-kind`."""


def nephio(labels: dict[str, str]) -> dict[str, str]:
    """Labels with the prefix `nephio.org/`."""
    return {f"nephio.org/{key}": value for key, value in labels.items()}


def dashed(cidr: str) -> str:
    """A prefix in the form that object names use."""
    return cidr.replace("/", "-").replace(":", "-")


def owner_labels(name: str, kind: str) -> dict[str, str]:
    """The labels that the client adds to every claim."""
    kinds = {"gvk": "IPClaim", "owner-gvk": kind}
    labels = {key: f"{value}.v1alpha1.ipam.resource.nephio.org" for key, value in kinds.items()}
    for start_of_key in ("", "owner-"):
        labels |= {f"{start_of_key}nsn-name": name, f"{start_of_key}nsn-namespace": "default"}
    return nephio(labels)


class Nephio:
    """Simulates Nephio's controllers for one routing table. Like them, it never sends a status."""

    def __init__(self, caller: Caller) -> None:
        self.call = replace(caller, service=schemas.nephio())
        self.table = f"vpc-{next(NUMBERS)}"

    async def send(self, method: str, name: str, spec: dict[str, Any], owner: str = "IPClaim") -> Any:
        """Sends an IPClaim, and returns its new status."""
        about = {"name": name, "namespace": "default"}
        instance = {"networkInstance": {"name": self.table, "namespace": "default"}}
        document = {
            "kind": "IPClaim",
            "apiVersion": "ipam.resource.nephio.org/v1alpha1",
            "metadata": about | {"creationTimestamp": None},
            "spec": spec | instance | {"labels": spec.get("labels", {}) | owner_labels(name, owner)},
            "status": {},
        }
        kinds = {"gvk": GROUP | {"kind": "IPClaim"}, "ownerGvk": GROUP | {"kind": owner}}
        header = kinds | {"nsn": about, "ownerNsn": about}
        answer = await self.call(method, header=header, spec=json.dumps(document), expiryTime="never")
        return json.loads(answer.status)["status"]

    def aggregate(self, cidr: str) -> str:
        """The name of the claim for a prefix of the routing table."""
        return f"{dashed(cidr)}-{self.table}-aggregate"

    async def create_table(self) -> None:
        """Creates the routing table as the NetworkInstance controller does."""
        about = {"name": self.table, "namespace": "default"}
        header = {"gvk": GROUP | {"kind": "NetworkInstance"}, "nsn": about}
        await self.call(
            "CreateIndex", header=header, spec=json.dumps({"metadata": about}), expiryTime="never"
        )
        for cidr, kind in ROUTING_TABLE.items():
            spec = {"kind": "aggregate", "prefix": cidr, "prefixLength": ip_network(cidr).prefixlen}
            spec |= {"createPrefix": True, "labels": nephio({"prefix-kind": kind})}
            await self.send("Claim", self.aggregate(cidr), spec, "NetworkInstance")

    async def inside(self, parent: str, name: str, labels: dict[str, str], **spec: Any) -> str:
        """A claim of the network controller, which always selects its parent by name."""
        selector = {"matchLabels": nephio({"nsn-name": parent, "nsn-namespace": "default"})}
        spec = {"kind": "network", "selector": selector, "labels": labels, **spec}
        return str((await self.send("Claim", name, spec))["prefix"])

    async def link(self, cidr: str, link: str, node: str, length: int, **labels: str) -> tuple[str, str]:
        """The prefix of a link, and the address of one of its ends."""
        name = f"{dashed(cidr)}-{link}"
        own = nephio({"prefix-kind": "network", "purpose": "link prefix", **labels})
        prefix = await self.inside(self.aggregate(cidr), name, own, createPrefix=True, prefixLength=length)
        end = nephio({"gateway": "true", "purpose": "link address"})
        return prefix, await self.inside(name, f"{name}-{node}", end)

    async def cluster(self, name: str) -> list[str]:
        """The pool of a workload cluster, and its network and router in both families."""
        labels = {"cluster-name": name}
        pool = f"{dashed(POOLS)}-{self.table}-pool-{name}"
        spec: dict[str, Any] = {"kind": "pool", "createPrefix": True, "prefixLength": 16}
        return [
            await self.inside(self.aggregate(POOLS), pool, nephio(labels), **spec),
            *await self.link(LINKS, f"{name}-bd-irb", "gateway", 24, **labels),
            *await self.link(LINKS6, f"{name}-bd-irb", "gateway", 64, **labels),
        ]

    async def switch(self, node: str) -> str:
        """The loopback address of a switch. Its claim has the kind `network`."""
        labels = {"inv.nephio.org/node-name": node, "nephio.org/purpose": "node loopback address"}
        return await self.inside(self.aggregate(LOOPBACKS), f"{dashed(LOOPBACKS)}-{node}-system", labels)

    async def package(self, name: str, cluster: str, family: str, **spec: Any) -> Any:
        """A claim that interface-fn or dnn-fn has written into a package."""
        selector = {"matchLabels": nephio({"cluster-name": cluster, "address-family": family})}
        return await self.send("Claim", name, {"kind": "network", "selector": selector, **spec})

    async def look_up(self, labels: dict[str, str], **spec: Any) -> Any:
        """Looks up a claim as ipam-fn does for the annotation `nephio.org/action`."""
        selector = {"matchLabels": nephio(labels)}
        return await self.send(
            "GetClaim", "another-package", {"kind": "network", "selector": selector, **spec}
        )


@pytest.fixture
async def controllers(daemon: Daemon) -> AsyncIterator[Nephio]:
    """Clients of a running server."""
    async with serving(daemon) as caller:
        yield Nephio(caller)


async def test_a_network_and_its_workloads(controllers: Nephio) -> None:
    """Every call is served, and the controllers' next round gets the same responses."""
    for _ in range(2):
        await controllers.create_table()
        edge = ["10.0.0.0/16", "172.2.0.0/24", "172.2.0.1/24", "172:2::/64", "172:2::1/64"]
        assert await controllers.cluster("edge") == edge
        assert (await controllers.cluster("core"))[:3] == ["10.1.0.0/16", "172.2.1.0/24", "172.2.1.1/24"]
        nodes = ("leaf", "spine")
        assert [await controllers.switch(node) for node in nodes] == ["100.64.0.0/24", "100.64.0.1/24"]
        for cidr, length, first in ((LINKS, 31, "172.2.2."), (LINKS6, 127, "172:2:0:2::")):
            ends = [(await controllers.link(cidr, "fabric-0", node, length))[1] for node in nodes]
            assert ends == [str(ip_interface(f"{first}{host}/{length}")) for host in (0, 1)]

        n2 = {"prefix": "172.2.1.2/24", "gateway": "172.2.1.1"}
        assert await controllers.package("amf-n2-ipv4", "core", "ipv4") == n2
        n3 = {"prefix": "172:2::2/64", "gateway": "172:2::1"}
        assert await controllers.package("upf-n3-ipv6", "edge", "ipv6") == n3
        users = await controllers.package(
            "upf-pool", "core", "ipv4", kind="pool", createPrefix=True, prefixLength=24
        )
        assert users == {"prefix": "10.1.0.0/24"}

        assert await controllers.look_up({"nsn-name": "amf-n2-ipv4"}) == n2
        assert await controllers.look_up({"nsn-name": "upf-pool"}, kind="pool") == users
        router = await controllers.look_up({"purpose": "link address", "cluster-name": "core"})
        assert router["prefix"] == "172.2.1.1/24"
        assert (await refusal(controllers.look_up({"nsn-name": "nobody"})))[0] == "NOT_FOUND"


def config_map(controllers: Nephio) -> str:
    """The claims that k8s-ipam has stored. New claims would get other addresses."""
    routes: dict[str, dict[str, str]] = {}

    def store(name: str, kind: str, cidrs: str, labels: dict[str, str], owner: str = "IPClaim") -> None:
        for cidr in cidrs.split():
            routes[cidr] = owner_labels(name, owner) | nephio({"prefix-kind": kind, **labels})

    for cidr in ROUTING_TABLE:
        store(controllers.aggregate(cidr), "aggregate", cidr, {}, "NetworkInstance")
    edge, end = {"cluster-name": "edge"}, {"gateway": "true", "purpose": "link address"}
    store(f"{dashed(POOLS)}-{controllers.table}-pool-edge", "pool", "10.7.0.0/16", edge)
    for cidr, network, router in (
        (LINKS, "172.2.7.0/24 172.2.7.0/32 172.2.7.255/32", "172.2.7.254/32"),
        (LINKS6, "172:2:7::/64 172:2:7::/128 172:2:7:0:ffff:ffff:ffff:ffff/128", "172:2:7::9/128"),
    ):
        store(f"{dashed(cidr)}-edge-bd-irb", "network", network, edge | {"purpose": "link prefix"})
        store(f"{dashed(cidr)}-edge-bd-irb-gateway", "network", router, end)
    store(f"{dashed(LINKS)}-fabric-0", "network", "172.2.9.4/31", {"purpose": "link prefix"})
    store(f"{dashed(LINKS)}-fabric-0-leaf", "network", "172.2.9.5/32", end)
    store(
        f"{dashed(LOOPBACKS)}-leaf-system", "network", "100.64.0.7/32", {"purpose": "node loopback address"}
    )
    store("upf-n3-ipv4", "network", "172.2.7.3/32", {})
    store("lan", "network", "172.2.0.0/24 172.2.0.0/32 172.2.0.255/32", {"cluster-name": "lan"}, "IPPrefix")
    store("lan", "network", "172.2.0.9/32", {"cluster-name": "lan", "gateway": "true"}, "IPPrefix")
    about = {"name": f"ipam-{controllers.table}", "namespace": "default"}
    stored = {"kind": "ConfigMap", "metadata": about, "data": {"data": yaml.safe_dump(routes)}}
    other = {"kind": "ConfigMap", "metadata": {"name": "kube-root-ca.crt"}, "data": {"ca.crt": ""}}
    return yaml.safe_dump({"kind": "List", "items": [other, stored]})


async def take_over(daemon: Daemon, text: str) -> set[str]:
    """Runs the command of the manual, and returns the outcomes."""
    command = ("--socket", str(daemon.socket), "fill", "--from-k8s-ipam", "-o", "json", "-")
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "weaveipam", *command, stdin=pipe, stdout=pipe
    )
    printed, _ = await process.communicate(text.encode())
    return {row["outcome"] for row in json.loads(printed)["resources"]}


async def test_switch_from_k8s_ipam(controllers: Nephio, daemon: Daemon) -> None:
    """
    After an import from k8s-ipam, the controllers get their old addresses without sending them.

    Repetitions change no address.
    """
    stored = config_map(controllers)
    assert await take_over(daemon, stored) == {"allocated"}
    await controllers.create_table()
    assert (await controllers.cluster("new"))[0] == "10.6.0.0/16"
    edge = ["10.7.0.0/16", "172.2.7.0/24", "172.2.7.254/24", "172:2:7::/64", "172:2:7::9/64"]
    assert await controllers.cluster("edge") == edge
    assert await controllers.link(LINKS, "fabric-0", "leaf", 31) == ("172.2.9.4/31", "172.2.9.5/31")
    assert await controllers.switch("leaf") == "100.64.0.7/24"
    assert (await controllers.package("new", "lan", "ipv4"))["gateway"] == "172.2.0.9"

    assert await take_over(daemon, stored.replace("172.2.7.3/32", "172.2.7.4/32")) == {"kept", "failed"}
    n3 = await controllers.package("upf-n3-ipv4", "edge", "ipv4")
    assert n3 == {"prefix": "172.2.7.3/24", "gateway": "172.2.7.254"}
