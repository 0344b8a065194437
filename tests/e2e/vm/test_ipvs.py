"""
Both layer 2 modes work with a real kube-proxy in IPVS mode, on a VLAN of a bond.

    [vm: bond0.30 - bond0 - eth0, eth1] == tagged switch -- untagged segment: client, node-1, node-2

The Service's backend runs on node-2, which never announces it. Without a kube-proxy, node-1 serves clients
itself. So a response from node-2 has passed through the machine's IPVS.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import OTHER_PORT, PORT, AnnouncingCluster
from simulations.testbeds.hosts.callers import OPEN, Callers
from simulations.testbeds.hosts.namespaces import SWITCH
from simulations.testbeds.hosts.segments import bridge_of
from simulations.testbeds.hosts.wires import Wires
from simulations.testbeds.vm.machine import NAME, VirtualMachine
from support.kubernetes_page import ROOT
from support.virtual_machine import ADDRESS, ADDRESS_V6, configure
from support.virtual_node import MARKS, create_node, start_node
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.kube.client import NODES, Client
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.service_status import SERVICES, Announced, Mode

pytestmark = MARKS

OTHER, BACKEND = "node-1", "node-2"
PRESET = "wan"
"""Under load, an emulated daemon pauses for seconds. With `lan`, it could be declared dead."""
PAUSE_S = 0.4
"""The client's pace. At its default, forwarding the packets starves an emulated machine's processes."""
VLAN = 30
INTERFACE = f"bond0.{VLAN}"
ADDRESSES = "172.30.0.200", "fd30::200"
ENDPOINTS = {"IPv4": "172.30.0.2", "IPv6": "fd30::2"}
NETWORKD = {
    "bond.netdev": "[NetDev]\nName=bond0\nKind=bond\n[Bond]\nMode=active-backup\nMIIMonitorSec=0.1\n",
    "vlan.netdev": f"[NetDev]\nName={INTERFACE}\nKind=vlan\n[VLAN]\nId={VLAN}\n",
    "ports.network": "[Match]\nName=eth*\n[Network]\nBond=bond0\n",
    "bond.network": f"[Match]\nName=bond0\n[Network]\nVLAN={INTERFACE}\nLinkLocalAddressing=no\n",
}


async def add_node(client: Client) -> None:
    """Creates the machine's Node, and keeps the backend from announcing."""
    await create_node(client)
    await client.patch(NODES, BACKEND, {"metadata": {"labels": {EXCLUDED: ""}}})


async def add_service(client: Client) -> None:
    """Creates the dual-stack Service `web`, without load balancer addresses."""
    spec = {"type": "LoadBalancer", "ipFamilyPolicy": "RequireDualStack", "ports": [{"port": PORT}]}
    await client.create(SERVICES, {"metadata": {"name": "web"}, "spec": spec}, "default")
    for family, address in ENDPOINTS.items():
        endpoints = {
            "metadata": {"name": family.lower(), "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": family,
            "ports": [{"port": PORT}],
            "endpoints": [{"addresses": [address], "nodeName": NAME}],
        }
        await client.create(SLICES[0], endpoints, "default")


@pytest.fixture(scope="module")
def cluster(api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnnouncingCluster]:
    """The nodes in namespaces, whose segment is a VLAN of the bridge `SWITCH`."""
    with (
        AnnouncingCluster(
            tmp_path_factory.mktemp("nodes"), api_server.kubeconfig, 2, PRESET, ["--no-pod-network"]
        ) as made,
        Wires() as wires,
    ):
        switch = made.lab.switch
        wires.cable(switch, "trunk", switch, "access")
        wires.tag("trunk", VLAN)
        for port, bridge in (("trunk", SWITCH), ("access", bridge_of(0))):
            subprocess.run(["ip", "-netns", switch, "link", "set", port, "master", bridge, "up"], check=True)
        made.allow(ROOT / "deploy/services/node-rights.yaml")
        made.administer(add_node)
        made.administer(add_service)
        made.proxy(ADDRESSES)
        made.start(OTHER, BACKEND)
        yield made


@pytest.fixture(scope="module")
def machine(
    api_server: ApiServer, cluster: AnnouncingCluster, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[VirtualMachine]:
    """A node with weaveipam, kube-proxy, and a server that belongs to no Service."""
    peer = cluster.daemons[OTHER]
    with VirtualMachine(cluster.lab, [SWITCH, SWITCH], tmp_path_factory.mktemp("vm")) as made:
        configure(made, INTERFACE, peer)
        for name, text in NETWORKD.items():
            made.write(f"/etc/systemd/network/{name}", text)
        start_node(made, api_server, peer, "WEAVEIPAM_ROUTES_POD_NETWORK=false")
        made.run(f"systemd-run busybox nc -ll -p {OTHER_PORT} -e echo -n {NAME}")
        made.repeat("grep Masq /proc/net/ip_vs")
        yield made


def set_mode(machine: VirtualMachine, cluster: AnnouncingCluster, mode: Mode) -> None:
    """Makes the machine announce the addresses in a mode. Only `local` puts them on its interface."""
    cluster.assign("web", [Announced(address, mode) for address in ADDRESSES])
    drain(cluster, OTHER, NAME)
    for address in ADDRESSES:
        found = f"$(ip -oneline address show dev {INTERFACE} to {address} | wc -l)"
        machine.repeat(f"test {found} = {int(mode == 'local')}")


def drain(cluster: AnnouncingCluster, source: str, target: str) -> None:
    """Moves the addresses by cordoning one node, and listing the endpoints as those of the other."""

    async def move_endpoints(client: Client) -> None:
        for family, address in ENDPOINTS.items():
            endpoints = [{"addresses": [address], "nodeName": target}]
            await client.patch(SLICES[0], family.lower(), {"endpoints": endpoints}, "default")

    cluster.administer(move_endpoints)
    with cluster.cordoned(source):
        wait_for_announcer(cluster, target)


def wait_for_announcer(cluster: AnnouncingCluster, name: str) -> None:
    """Waits until a node is the only one that announces the addresses, and serves the client."""
    holders, server = ([], BACKEND) if name == NAME else ([name], name)

    def is_so() -> bool:
        entries = cluster.daemons[BACKEND].ask("GET", "/v1/announcements")["addresses"]
        found = [(entry["node"], entry["announced"], entry["second"]) for entry in entries]
        served = [(cluster.holders(address), cluster.reach(address)) for address in ADDRESSES]
        return found == [(name, True, None)] * 2 and served == [(holders, server)] * 2

    cluster.wait(is_so, f"only {name} announces")


def wait_for_traffic(cluster: AnnouncingCluster, callers: Callers, server: str) -> None:
    """Waits until the client has used its open connections again, and a server has accepted new ones."""
    count = OPEN + max(responses[server] for responses in callers.responses.values())
    cluster.wait(lambda: callers.failures or callers.has_served(server, count), f"{server} serves")
    assert callers.failures == []


@pytest.fixture(params=["local", "layer2"])
def mode(request: pytest.FixtureRequest, machine: VirtualMachine, cluster: AnnouncingCluster) -> Any:
    """The mode in which the machine announces the addresses."""
    set_mode(machine, cluster, request.param)
    return request.param


@pytest.fixture
def callers(cluster: AnnouncingCluster, mode: Mode) -> Iterator[Callers]:  # noqa: ARG001 - must be set first
    """A client that has flushed its neighbour cache, and has open connections through the machine."""
    cluster.ip("client", "neighbour", "flush", "all")
    with cluster.callers(ADDRESSES, PAUSE_S) as running:
        wait_for_traffic(cluster, running, BACKEND)
        yield running


@pytest.mark.usefixtures("mode")
def test_the_host_is_closed_and_healthy(machine: VirtualMachine, cluster: AnnouncingCluster) -> None:
    """The host's own ports do not respond at a Service address, and `check` finds no fault in its network."""
    for own, address in zip((ADDRESS, ADDRESS_V6), ADDRESSES, strict=True):
        assert cluster.wait(partial(cluster.reach, own, OTHER_PORT), "the host responds") == NAME
        assert not any(cluster.reach(address, OTHER_PORT) for _ in range(10))
    assert json.loads(machine.run("weaveipam check -o json")) == []


def test_the_bond_loses_a_port(machine: VirtualMachine, cluster: AnnouncingCluster, callers: Callers) -> None:
    """The addresses and their connections stay on the machine when the bond changes its active port."""
    port = machine.run("cat /sys/class/net/bond0/bonding/active_slave")
    machine.run(f"ip link set {port} down")
    cluster.ip("client", "neighbour", "flush", "all")
    wait_for_traffic(cluster, callers, BACKEND)
    machine.run(f"ip link set {port} up")

    assert all(responses.keys() == {BACKEND} for responses in callers.responses.values())


def test_the_mode_changes(
    machine: VirtualMachine, cluster: AnnouncingCluster, callers: Callers, mode: Mode
) -> None:
    """No connection fails when the addresses switch to the other mode."""
    set_mode(machine, cluster, "local" if mode == "layer2" else "layer2")
    wait_for_traffic(cluster, callers, BACKEND)


def test_the_nodes_are_drained(cluster: AnnouncingCluster, callers: Callers) -> None:
    """No connection fails when the addresses leave the machine, or when they return to it."""
    drain(cluster, NAME, OTHER)
    wait_for_traffic(cluster, callers, OTHER)

    with cluster.callers(ADDRESSES, PAUSE_S) as later:
        wait_for_traffic(cluster, later, OTHER)
        drain(cluster, OTHER, NAME)
        wait_for_traffic(cluster, later, BACKEND)
    wait_for_traffic(cluster, callers, BACKEND)
