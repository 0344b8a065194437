"""The tunnel between real hosts accepts the packets of members from any address, and no other packets."""

from __future__ import annotations

import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_address
from pathlib import Path

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.pinger import Pinger, ping_once
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import Pod, RoutedCluster, RoutesProcess
from simulations.testbeds.waiting import wait_until
from support.patience import PATIENCE_S
from support.releases import PREVIOUS, check_out
from weaveipam.routing.pods.tunnel_peers import mac_of

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
    pytest.mark.skipif(not all(map(shutil.which, ("nft", "iptables"))), reason="nft or iptables is missing"),
]

HOSTS = {"a": (0, 1), "b": (1, 1)}
SECOND = {"a": "172.30.0.2", "b": "172.30.1.2"}
"""Another address of each host."""
PORT = 5000


def run(namespace: str, script: str) -> str:
    """Returns the output of a shell script on a host."""
    return within(namespace, lambda: subprocess.check_output(["sh", "-ec", script], text=True))


def send_from_second_address(cluster: RoutedCluster, name: str) -> None:
    """Makes a host's tunnel use another address than its daemon advertises."""
    run(cluster.namespace(name), f"ip address add {SECOND[name]}/24 dev eth0")
    arguments = ["--pool", "pods", "--node-address", SECOND[name]]
    cluster.routes[name] = RoutesProcess(cluster.daemons[name], arguments)


def add_stranger(cluster: RoutedCluster, pod: Pod, family: int = 4) -> str:
    """Adds a host with a VXLAN device that leads to a pod on a, and has the MAC address of b's tunnel."""
    stranger = cluster.lab.add("stranger", 1, 9, family=family)
    a, b = ("172.30.0.1", "172.30.1.1") if family == 4 else ("fd30::1", "fd30:1::1")
    target = pod.addresses[0]
    run(
        stranger,
        f"ip link add vx address {mac_of(ip_address(b)).hex(':')} up type vxlan id 87 dstport 6785 remote "
        f"{a};ip route add {target} dev vx; ip neigh add {target} dev vx lladdr "
        f"{mac_of(ip_address(a)).hex(':')}",
    )
    run(
        cluster.namespace("a"),
        "sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.weaveipam0.rp_filter=0",
    )
    return stranger


@contextmanager
def udp_socket(namespace: str) -> Iterator[socket.socket]:
    """Opens a UDP socket in a namespace."""
    with within(namespace, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as opened:
        yield opened


def gets_in(stranger: str, pod: Pod) -> bool:
    """Whether the pod receives a datagram from the stranger."""
    with udp_socket(pod.attachment.netns) as server, udp_socket(stranger) as client:
        server.bind(("", PORT))
        server.settimeout(0.5)
        client.sendto(b"hello", (pod.addresses[0], PORT))
        try:
            return server.recv(16) == b"hello"
        except TimeoutError:
            return False


def start_pods(cluster: RoutedCluster) -> tuple[Pod, Pod]:
    """Returns a pod on each host, once they reach each other."""
    near, far = cluster.add_pod("a"), cluster.add_pod("b")
    cluster.daemons["a"].wait(lambda: ping_once(near.attachment.netns, far.addresses[0]), "connected")
    return near, far


def findings(cluster: RoutedCluster, name: str) -> list[str]:
    """The details of the findings about the tunnel's sources on a host."""
    problems = cluster.daemons[name].ask("GET", "/v1/check")
    return [problem["detail"] for problem in problems if problem["kind"] == "tunnel-source-unexpected"]


def replace_routes(cluster: RoutedCluster, name: str, sources: Path | None = None) -> None:
    """Restarts a host's routes process, from the sources of an earlier release or from the current ones."""
    cluster.routes[name].close()
    cluster.routes[name].start(() if sources is None else ("env", "-C", str(sources)))
    cluster.wait_ready(name)


@pytest.mark.parametrize("family", [4, 6])
def test_a_stranger_reaches_no_pod(program: Path, tmp_path: Path, family: int) -> None:
    """A member's MAC address does not help, nor does a firewall reload, and no process has to run."""
    with RoutedCluster(tmp_path, program, HOSTS, ["10.32.0.0/24"], family=family) as cluster:
        cluster.start()
        near, far = start_pods(cluster)
        stranger, host = add_stranger(cluster, near, family), cluster.namespace("a")
        assert not any(gets_in(stranger, near) for _ in range(6))
        assert [] == findings(cluster, "a")

        run(host, "nft list ruleset | nft -c -f -; nft flush ruleset")
        wait_until(lambda: "strangers" in run(host, "nft list ruleset"))
        cluster.routes["a"].kill()
        assert not gets_in(stranger, near)
        assert ping_once(near.attachment.netns, far.addresses[0], PATIENCE_S)

        run(host, "nft flush ruleset")
        assert gets_in(stranger, near)


def test_members_that_send_from_other_addresses_prove_them(program: Path, tmp_path: Path) -> None:
    """Both hosts drop the other's packets at first. They find the addresses, keep them, and report them."""
    with RoutedCluster(tmp_path, program, HOSTS, ["10.32.0.0/24"]) as cluster:
        for name in HOSTS:
            send_from_second_address(cluster, name)
        cluster.start()
        near, far = start_pods(cluster)

        wait_until(lambda: findings(cluster, "a"))
        assert "of b come from 172.30.1.2 instead of 172.30.1.1, so the" in findings(cluster, "a")[0]
        assert not gets_in(add_stranger(cluster, near), near)
        with Pinger(near.attachment.netns, far.addresses[0]) as pinger:
            replace_routes(cluster, "a")
            wait_until(lambda: findings(cluster, "a") and pinger.sent > 120)
        assert [] == pinger.lost


def test_the_filter_survives_an_upgrade_and_a_rollback(program: Path, tmp_path: Path) -> None:
    """Each release takes over the other's filter, so a member loses no packet and a stranger stays out."""
    released = check_out(PREVIOUS, tmp_path / "released")
    with RoutedCluster(tmp_path, program, HOSTS, ["10.32.0.0/24"]) as cluster:
        send_from_second_address(cluster, "b")
        cluster.cluster.start()
        for name in HOSTS:
            replace_routes(cluster, name, released)
        near, far = start_pods(cluster)
        stranger = add_stranger(cluster, near)

        with Pinger(near.attachment.netns, far.addresses[0]) as pinger:
            for sources in (None, released):
                replace_routes(cluster, "a", sources)
                assert not any(gets_in(stranger, near) for _ in range(10))
        assert [] == pinger.lost
