"""Pods and Services survive restarts and reloads of systemd-networkd, NetworkManager and firewalld."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.announcing_cluster import OTHER_PORT, AnnouncingCluster, find_address
from simulations.testbeds.hosts.namespaces import ping, why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.routed_cluster import Pod, RoutedCluster
from simulations.testbeds.network_services import (
    FIREWALLD,
    NETWORK_MANAGER,
    NETWORKD,
    NetworkServices,
    SystemService,
    why_not_unpacked,
)
from support.holding import ip
from weaveipam.kube.service_status import Announced
from weaveipam.routing.check.allow_rules import NODES
from weaveipam.routing.main import CHECK_S

MISSING = why_unavailable() or why_not_unpacked()

pytestmark = [
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.skipif(MISSING is not None, reason=f"{MISSING}"),
    pytest.mark.parametrize(
        "service", [NETWORKD, NETWORK_MANAGER, FIREWALLD], ids=["networkd", "NetworkManager", "firewalld"]
    ),
]

RBAC = Path(__file__).parents[2] / "deploy" / "services" / "node-rights.yaml"
MODES = {
    find_address(f"{prefix}{start}", ["node-1", "node-2"]): mode
    for mode, start in (("local", 200), ("layer2", 220))
    for prefix in ("172.30.0.", "fd30::")
}
"""The mode of each Service address. Their home is node-1."""
ROUTER = ("172.30.1.254", "fd30:1::254")
"""The router has no route to pods, so it replies only to masqueraded packets."""
RELOADS = {
    NETWORKD: "networkctl reconfigure eth0",
    NETWORK_MANAGER: "nmcli device reapply eth0",
    FIREWALLD: "firewall-cmd --reload",
}
ACTIVATE = "nmcli connection up lan"
"""Removes all addresses of the host, and adds its own again unless another host appears to use them."""
NETWORK_FILE = """
[Match]
Name=eth0
[Network]
Address=172.30.0.1/24
Address=fd30::1/64
Gateway=172.30.0.254
Gateway=fd30::254
IPv6AcceptRA=no
"""
ADD_CONNECTION = """
umask 077
nmcli --offline connection add type ethernet con-name lan ifname eth0 \
  ip4 172.30.0.1/24 gw4 172.30.0.254 ip6 fd30::1/64 gw6 fd30::254 \
  ipv4.may-fail no ipv6.may-fail no ipv4.dad-timeout 2000 \
  > /etc/NetworkManager/system-connections/lan.nmconnection
"""


@contextmanager
def running(service: SystemService, daemon: Daemon, root: Path) -> Iterator[NetworkServices]:
    """Runs a service with its default settings on the daemon's host, which must have 172.30.0.1."""
    assert daemon.plan.place.namespace is not None
    with NetworkServices(daemon.plan.place.namespace, root) as host:
        host.write("/etc/systemd/network/lan.network", NETWORK_FILE)
        host.run(ADD_CONNECTION)
        host.start(service)
        if service is NETWORK_MANAGER:  # it only observes a device that is already configured
            host.run(ACTIVATE)
        yield host


def disruptions(host: NetworkServices, service: SystemService) -> Iterator[str]:
    """Restarts and reloads a service, and yields the name of each step after it has finished."""
    host.start(service)
    yield "restart"
    host.run(RELOADS[service])
    host.wait_ready(service)
    yield "reload"


def check(daemon: Daemon) -> str:
    """Returns the output of `weaveipam check` on a daemon's host, as JSON."""
    words = ("--socket", daemon.socket, "check", "-o", "json")
    return within(daemon.plan.place.namespace, lambda: forks.run(*words)).stdout


def open_firewall(host: NetworkServices, daemon: Daemon) -> None:
    """Runs the commands that `check` suggests for firewalld."""
    commands = re.findall(r'firewall-cmd[^"]*--reload', check(daemon))
    assert commands
    for command in dict.fromkeys(commands):
        host.run("set +e; " + command.replace(NODES, "fd30::/16" if "ipv6" in command else "172.30.0.0/16"))
    assert "firewall-drops" not in check(daemon)


def unreachable(pods: Sequence[Pod]) -> list[tuple[str, str]]:
    """Returns the host and destination of each path to or from the first pod that stays broken."""
    first, *others = pods
    paths = [(first, address) for pod in others for address in pod.addresses]
    paths += [(first, address) for address in ROUTER]
    paths += [(pod, address) for pod in others for address in first.addresses]
    return [(pod.host, to) for pod, to in paths if ping(pod.attachment.netns, to, CHECK_S / 2) is None]


def test_pods_stay_connected(service: SystemService, program: Path, tmp_path: Path) -> None:
    """Direct routes, the tunnel and masquerading work in both IP families after each disruption."""
    hosts = {"a": (0, 1), "direct": (0, 2), "tunnel": (1, 1)}
    with (
        RoutedCluster(tmp_path, program, hosts, ("10.32.0.0/24", "fd00:32::/112")) as cluster,
        running(service, cluster.daemons["a"], tmp_path / "root") as host,
    ):
        cluster.start()
        pods = [cluster.add_pod(name) for name in hosts]
        if service is FIREWALLD:
            assert ping(pods[1].attachment.netns, pods[0].addresses[0]) is None
            open_firewall(host, cluster.daemons["a"])
            stranger = cluster.lab.add("stranger", 0, 100)
            ip(stranger, "route add 10.32.0.0/24 via 172.30.0.1")
            assert ping(stranger, pods[0].addresses[0]) is not None, "it is in the network of the nodes"
            ip(stranger, "address add 192.0.2.1/32 dev eth0")
            ip(stranger, "route replace 10.32.0.0/24 via 172.30.0.1 src 192.0.2.1")
            ip(cluster.namespace("a"), "route add 192.0.2.1 dev eth0")
            assert ping(stranger, pods[0].addresses[0]) is None
        assert [] == unreachable(pods)

        for step in disruptions(host, service):
            assert [] == unreachable(pods), step

        if service is NETWORK_MANAGER:
            host.run(ACTIVATE)
        assert [] == unreachable([cluster.add_pod("a"), *pods])


def test_service_addresses_stay(service: SystemService, own_api_server: ApiServer, tmp_path: Path) -> None:
    """A node keeps its `local` and `layer2` addresses and their connections, although their pod has moved."""
    with (
        AnnouncingCluster(tmp_path, own_api_server.kubeconfig, 2, "lan") as cluster,
        running(service, cluster.daemons["node-1"], tmp_path / "root") as host,
    ):
        cluster.allow(RBAC)
        cluster.proxy(MODES)
        cluster.start("node-1", "node-2")
        if service is FIREWALLD:
            open_firewall(host, cluster.daemons["node-1"])
        cluster.wait_for_profiles()
        for mode in ("local", "layer2"):
            cluster.add_service(
                mode, [Announced(key, mode) for key in MODES if MODES[key] == mode], ["node-1"]
            )
        assert {"node-1"} == responders(cluster)
        for mode in ("local", "layer2"):
            cluster.move_endpoints(mode, ["node-2"])

        with cluster.callers([*MODES]) as callers:
            cluster.wait(lambda: callers.has_served("node-1"), "connections are open")
            for step in disruptions(host, service):
                assert {"node-1"} == responders(cluster), step
                assert not any(cluster.reach(address, OTHER_PORT) for address in MODES), step

        assert [] == callers.failures
        assert "address-announced" not in cluster.routes["node-2"].log.read_text()

        if service is NETWORK_MANAGER:  # the other node keeps probing the host's address meanwhile
            host.run(ACTIVATE)
            assert responders(cluster)


def responders(cluster: AnnouncingCluster) -> set[str]:
    """Waits until a client with an empty neighbour cache reaches all addresses, and returns their nodes."""
    cluster.ip("client", "neighbour", "flush", "all")
    return {cluster.wait(partial(cluster.reach, address), f"{address} responds") for address in MODES}
