"""`weaveipam routes` blocks real pods from the ports of real daemons."""

from __future__ import annotations

import select
import shutil
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.pinger import ping_once
from simulations.testbeds.hosts.place import GOSSIP_PORT, within
from simulations.testbeds.hosts.routed_cluster import RoutedCluster

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
    pytest.mark.skipif(shutil.which("iptables") is None, reason="the programs of iptables are not installed"),
]

NODES = {"a": "172.30.0.1", "b": "172.30.1.1"}
PATIENCE_S = 30.0
IGNITION_PORT = 22623


def connects(cluster: RoutedCluster, sender: str, node: str, port: int = GOSSIP_PORT) -> bool:
    """Whether a port of a node accepts a connection before another port that is tried later."""
    address = NODES[node]
    server = within(cluster.namespace(node), lambda: socket.create_server((address, 0)))
    with server, within(sender, socket.socket) as client:
        client.setblocking(False)
        with suppress(BlockingIOError):
            client.connect((address, port))
        within(sender, lambda: socket.create_connection(server.getsockname(), PATIENCE_S)).close()
        return bool(select.select([], [client], [], 0)[1])


def test_pods_do_not_reach_daemons(program: Path, tmp_path: Path) -> None:
    """Pods cannot reach the closed ports until `routes --remove`, but nodes can, and the tunnel works."""
    hosts, arguments = {"a": (0, 1), "b": (1, 1)}, [f"--close-tcp-ports={IGNITION_PORT}"]
    with RoutedCluster(tmp_path, program, hosts, ["10.32.0.0/24"], arguments=arguments) as cluster:
        cluster.start()
        near, far = cluster.add_pod("a"), cluster.add_pod("b")
        pod, host = near.attachment.netns, cluster.namespace("a")

        cluster.daemons["a"].wait(lambda: ping_once(pod, far.addresses[0]), "reached through the tunnel")
        assert connects(cluster, host, "b")
        assert not connects(cluster, pod, "a")
        assert not connects(cluster, pod, "b")
        for node in NODES:
            with within(cluster.namespace(node), lambda: socket.create_server(("", IGNITION_PORT))):
                assert connects(cluster, host, node, IGNITION_PORT)
                assert not connects(cluster, pod, node, IGNITION_PORT)

        cluster.routes["a"].close()
        remove = [sys.executable, "-m", "weaveipam", "--socket", str(cluster.daemons["a"].socket)]
        within(host, lambda: subprocess.run([*remove, "routes", "--remove"], check=True, capture_output=True))
        assert connects(cluster, pod, "a")
