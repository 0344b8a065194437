"""
Host ports after random histories, with a real daemon, `weaveipam routes`, `portmap`, iptables and conntrack.

Pods start, restart and end, an operator saves and loads the rules, and `routes` restarts.
"""

from __future__ import annotations

import logging
import random
import re
import select
import shutil
import socket
import subprocess
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count, product
from pathlib import Path
from typing import NamedTuple

import pytest

from cni.conflists import Example, NetworkKind
from cni.install import install_programs
from simulations.demo import why_no_namespaces
from simulations.testbeds.hosts.conflist import DEBIAN_PLUGINS, Attachment, ConflistRunner
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import POD_MTU, RoutedCluster
from simulations.testbeds.waiting import wait_until
from support.patience import PATIENCE_S

NODE: dict[int, str] = {socket.AF_INET: "172.30.0.11", socket.AF_INET6: "fd30::11"}
HOST_PORTS = (8001, 8002)
SUFFIXES = (50, 51, 52)
"""The last parts of the pods' addresses. There are few, so that old rules often lead to a running pod."""
STEPS = 16
PROBE_S = 0.2
LOG = logging.getLogger(__name__)
"""Records the steps, which pytest shows after a failure."""
LOG.setLevel(logging.INFO)
MISSING = [name for name in ("ip", "ip6tables", "iptables") if shutil.which(name) is None]

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}"),
    pytest.mark.skipif(why_no_namespaces() is not None, reason=f"{why_no_namespaces()}"),
]


class Pod(NamedTuple):
    """A running pod, with its TCP and UDP servers, and both ends of its connections."""

    attachment: Attachment
    suffix: int
    listener: socket.socket
    receiver: socket.socket
    connections: list[tuple[socket.socket, socket.socket]]


class History:
    """A node with at most one pod for each host port, and a client outside the cluster."""

    def __init__(self, cluster: RoutedCluster, directory: Path, sockets: ExitStack, seed: int) -> None:
        self.cluster, self.sockets = cluster, sockets
        self.random = random.Random(seed)
        self.numbers = count()
        conflist = directory / "pods.conflist"
        example = Example(cluster.daemons["a"].cni_socket, ["pods"], NetworkKind.VETH, POD_MTU)
        conflist.write_bytes(example.content())
        self.runtime = ConflistRunner(conflist, (directory / "bin", DEBIAN_PLUGINS), cluster.namespace("a"))
        self.pods: dict[int, Pod] = {}
        self.saved: list[dict[str, str]] = []
        self.streams = {key: self.open_client(key[1], socket.SOCK_DGRAM) for key in product(HOST_PORTS, NODE)}
        """For each port and family, a UDP client that keeps its source port, and so its conntrack entry."""

    def open_client(self, family: int, kind: int) -> socket.socket:
        client = within(self.cluster.namespace("outside"), partial(socket.socket, family, kind))
        return self.sockets.enter_context(client)

    def run(self, *command: str, text: str = "") -> str:
        """The output of a command on the node."""
        return within(
            self.cluster.namespace("a"), lambda: subprocess.check_output(command, input=text, text=True)
        )

    def start(self, port: int, container: str = "") -> None:
        suffix = self.random.choice(sorted(set(SUFFIXES) - {pod.suffix for pod in self.pods.values()}))
        mappings = [{"hostPort": port, "containerPort": 80, "protocol": name} for name in ("tcp", "udp")]
        attachment = Attachment(
            container or f"pod{next(self.numbers)}",
            self.cluster.lab.add_pod(),
            args=f"IP=10.32.0.{suffix},fd00:32::{suffix}",
            capabilities={"portMappings": mappings},
        )
        LOG.info("start %s with port %s and address %s", attachment.container_id, port, suffix)
        self.runtime.add(attachment)
        servers = []
        for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
            server = within(Path(attachment.netns).name, partial(socket.socket, socket.AF_INET6, kind))
            self.sockets.enter_context(server).bind(("::", 80))
            servers.append(server)
        servers[0].listen()
        self.pods[port] = Pod(attachment, suffix, servers[0], servers[1], [])

    def change_pod(self) -> None:
        """Starts, deletes or replaces the pod of a port, or restarts it with the same ID as Podman does."""
        port = self.random.choice(HOST_PORTS)
        if (old := self.pods.pop(port, None)) is None:
            self.start(port)
            return
        LOG.info("delete %s", old.attachment.container_id)
        self.runtime.delete(old.attachment)
        container = self.random.choice([None, "", old.attachment.container_id, old.attachment.container_id])
        if container is not None:
            self.start(port, container)

    def save_rules(self) -> None:
        LOG.info("save rules %s", len(self.saved))
        self.saved.append({name: self.run(f"{name}-save", "-t", "nat") for name in ("iptables", "ip6tables")})

    def load_rules(self) -> None:
        number = self.random.randrange(len(self.saved))
        LOG.info("load rules %s", number)
        for name, rules in self.saved[number].items():
            self.run(f"{name}-restore", "-w", text=rules)

    def toggle_routes(self) -> None:
        """Stops or starts `routes`, so that any other steps can happen while it is down."""
        routes = self.cluster.routes["a"]
        LOG.info("stop routes" if routes.pid else "start routes")
        if routes.pid:
            routes.close()
        else:
            routes.start()

    def reaches(self, port: int, family: int) -> bool:
        """Whether the port's UDP stream and a new TCP connection, which stays open, reach the pod."""
        pod, message = self.pods[port], str(next(self.numbers)).encode()
        self.streams[port, family].sendto(message, (NODE[family], port))
        while select.select([pod.receiver], [], [], PROBE_S)[0]:
            if pod.receiver.recv(64) == message:
                break
        else:
            return False
        client = self.open_client(family, socket.SOCK_STREAM)
        client.settimeout(PROBE_S)
        with suppress(OSError):
            client.connect((NODE[family], port))
            while select.select([pod.listener], [], [], PROBE_S)[0]:
                server, peer = pod.listener.accept()
                self.sockets.enter_context(server)
                if peer[1] == client.getsockname()[1]:
                    pod.connections.append((client, server))
                    return True
        client.close()
        return False

    def has_only_wanted_rules(self) -> bool:
        rules = self.run("iptables", "-w", "-t", "nat", "-S") + self.run("ip6tables", "-w", "-t", "nat", "-S")
        ids = {pod.attachment.container_id for pod in self.pods.values()}
        has_extra_targets = rules.count("--to-destination") > 2 * len(NODE) * len(ids)
        return set(re.findall(r"pod\d+", rules)) == ids and not has_extra_targets

    def verify(self) -> None:
        """Each port comes to reach its pod, and the connections to running pods have survived."""
        LOG.info("verify")
        for (port, family), stream in self.streams.items():
            stream.sendto(b"follows the present rules", (NODE[family], port))
        if not self.cluster.routes["a"].pid:
            self.toggle_routes()
        elif not self.has_only_wanted_rules() or not all(
            self.reaches(*it) for it in product(self.pods, NODE)
        ):
            # A pod's end makes `routes` compare the rules now, rather than within 10 seconds.
            passing = Attachment("passing", self.cluster.lab.add_pod(), args="IP=10.32.0.99,fd00:32::99")
            self.runtime.add(passing)
            self.runtime.delete(passing)
        wait = partial(wait_until, timeout_s=PATIENCE_S, details=self.cluster.routes["a"].log.read_text)
        for port, family in product(self.pods, NODE):
            wait(partial(self.reaches, port, family), f"port {port} of {NODE[family]} reaches its pod")
        wait(self.has_only_wanted_rules, "the stale rules are gone")
        for pod in self.pods.values():
            for client, server in pod.connections:
                # The server sends first, because a client's packet could recreate a deleted entry.
                for sender, receiver in ((server, client), (client, server)):
                    receiver.settimeout(PATIENCE_S)
                    sender.send(b"alive")
                    assert receiver.recv(64) == b"alive"


@pytest.mark.parametrize("seed", range(30))
def test_each_port_reaches_its_pod_after_any_history(program: Path, tmp_path: Path, seed: int) -> None:
    """After any history, each host port reaches its pod, and no running pod has lost a connection."""
    cluster = RoutedCluster(tmp_path, program, {"a": (0, 11)}, ["10.32.0.0/24", "fd00:32::/112"])
    with cluster, ExitStack() as sockets:
        cluster.lab.add("outside", 0, 100)
        install_programs(tmp_path / "bin", NetworkKind.VETH)
        cluster.start()
        history = History(cluster, tmp_path, sockets, seed)
        for port in HOST_PORTS:
            history.start(port)
        history.save_rules()
        weights = {
            history.change_pod: 4,
            history.save_rules: 1,
            history.load_rules: 3,
            history.toggle_routes: 1,
            history.verify: 3,
        }
        for step in history.random.choices([*weights], [*weights.values()], k=STEPS):
            step()
        for step in (history.verify, history.load_rules, history.verify):
            step()
