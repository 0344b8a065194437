"""A user of a real K3s, for the tests that follow docs/kubernetes/k3s.md."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from simulations.testbeds.kubernetes import probes
from simulations.testbeds.kubernetes.cluster import remove_leftovers
from simulations.testbeds.kubernetes.k3s import BINARIES, K3sCluster
from simulations.testbeds.waiting import wait_until
from support.kubernetes_page import PATIENCE_S, ROOT, User
from support.product_images import packaged
from support.supplied import supplied
from weaveipam import __version__

IMAGE = f"registry.example.org/weaveipam:{__version__}"


class K3sUser(User):
    """The administrator of a K3s cluster, with root access to its nodes."""

    cluster: K3sCluster

    def on_servers(self, commands: str) -> None:
        """Runs commands on one server at a time, and waits for its API server after each."""
        for node in self.cluster.servers:
            self.cluster.run(node, f"{commands}\nuntil kubectl get --raw /readyz; do sleep 1; done")

    def on_agents(self, commands: str) -> None:
        """Runs commands on each agent."""
        for node in self.nodes[len(self.cluster.servers) :]:
            self.cluster.run(node, commands)

    def calls(self, address: str) -> bool:
        """Whether a client on the LAN gets a response from an address."""
        return probes.fetch(self.cluster.network.control, address, 80, 3) is None

    def reach(self, address: str) -> None:
        """Waits until a client on the LAN gets a response from an address."""
        wait_until(lambda: self.calls(address), timeout_s=PATIENCE_S, pause_s=0.5)


@contextmanager
def user_of_k3s(
    checkout: Path,
    nodes: int,
    *,
    servers: int = 1,
    settings: str = "",
    is_dual_stack: bool = False,
    image: str = IMAGE,
) -> Iterator[K3sUser]:
    """Runs a K3s whose nodes have weaveipam's `image`, if any. Skips the test if a binary is missing."""
    (directory,) = {supplied(f"k3s/{name}").parent for name in BINARIES}
    packaged("ipset"), packaged("curl")
    shutil.copytree(ROOT / "deploy", checkout / "deploy")
    remove_leftovers()
    cluster = K3sCluster(f"k3s-{os.getpid()}", directory, servers_count=servers, settings=settings)
    try:
        cluster.start_k3s(nodes, is_dual_stack=is_dual_stack)
        if image:
            cluster.load(image)
        yield K3sUser(cluster, checkout)
    finally:
        cluster.stop()
