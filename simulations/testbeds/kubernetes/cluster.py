"""
Starts, controls and removes a cluster of real Kubernetes nodes.

All of a cluster's state is kept in its directory, so a later command can control a cluster that an earlier
one started.
"""

from __future__ import annotations

import operator
import os
import shutil
import subprocess
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from simulations.testbeds.kubernetes import base_image, cgroups, image, runtime, scripts
from simulations.testbeds.kubernetes.certificates import Authority
from simulations.testbeds.kubernetes.control_plane import ControlPlane
from simulations.testbeds.kubernetes.layout import CLUSTERS, Layout, Variant
from simulations.testbeds.kubernetes.network import Network
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.processes import Process, identify
from simulations.testbeds.kubernetes.programs import (
    BASE_IMAGES,
    CannotStartError,
    find,
    images_directory,
    program,
)
from simulations.testbeds.waiting import WaitTimeoutError, wait_until

_OWNER = "owner"
"""The file that identifies the process that must remove the cluster. A detached cluster has no such file."""

_IMAGES = "images"
"""The file that lists the image archives to import into new nodes."""

_WEAVEIPAM = "weaveipam.tar"
"""The file name of the archive that contains the weaveipam image."""


class Cluster:
    """A handle for the cluster with a given name, which may not exist yet."""

    def __init__(self, name: str) -> None:
        self.layout = Layout(name)
        self.network = Network(self.layout)
        self.control = ControlPlane(self.layout, self.network)

    @property
    def exists(self) -> bool:
        """Whether a cluster with this name exists, at least in part."""
        return any(self.layout.directory.glob("*"))

    @property
    def is_leftover(self) -> bool:
        """Whether the process that should have removed the cluster was killed."""
        try:
            pid, started_ticks = map(int, (self.layout.directory / _OWNER).read_text().split())
        except (FileNotFoundError, ValueError):
            return False
        return not Process(pid, started_ticks).runs

    @property
    def nodes(self) -> list[Node]:
        """All nodes, including those that are powered off, sorted by number."""
        numbers = [int(path.name.removeprefix("node-")) for path in self.layout.directory.glob("node-*/")]
        return [self.node(number) for number in sorted(numbers)]

    def node(self, number: int) -> Node:
        """Returns a handle for the node with the given number, which may not exist yet."""
        return Node(self.layout, self.network, number)

    def start(
        self,
        nodes_count: int,
        say: Callable[[str], None],
        images: Path | None = None,
        *,
        with_image: bool = False,
        image_name: str = image.NAME,
        variant: Variant | None = None,
    ) -> None:
        """
        Starts the control plane and the nodes, and waits until every node is registered.

        Args:
            nodes_count: The initial number of nodes.
            say: A callback that receives a progress message for each step.
            images: The directory with the image archives, or None for the default of `images_directory`.
            with_image: Whether to build the weaveipam image and import it into the nodes.
            image_name: The name of that image.
            variant: The cluster's options, or None for the defaults.

        Raises:
            CannotStartError: a component did not start. The other components are left running.
        """
        variant = variant or Variant()
        if variant.proxy_mode == "nftables" and find("nft") is None:
            raise CannotStartError("nft is missing: apt-get install nftables")
        self._prepare(variant)
        self.control.start()
        archives = [self._base_images(images)]
        if with_image:
            archives.append(self.layout.directory / _WEAVEIPAM)
            image.Image(image_name).save(archives[-1])
            say("weaveipam's image is built")
        self._record_images(archives)
        numbers = range(1, nodes_count + 1)
        self._boot_all([self.node(number) for number in numbers])
        say(f"containerd {runtime.version()} runs on every node")
        self.control.wait_ready()
        say("the API server is ready")
        for number in numbers:
            self._start_agents(self.node(number))
        self.wait_registered(numbers)
        say("every node is registered")

    def resume(self, node: Node) -> None:
        """Powers a halted node on again with its existing disk. Raises `CannotStartError` on failure."""
        node.boot()
        self._start_agents(node)

    def add(self) -> Node:
        """Starts an additional node and returns it. Raises `CannotStartError` on failure."""
        node = self.node(self.nodes[-1].number + 1)
        self._boot_fresh(node)
        self._start_agents(node)
        return node

    def replace(self, node: Node) -> None:
        """Replaces a halted node with one that has an empty disk. Raises `CannotStartError` on failure."""
        shutil.rmtree(node.directory)
        self._boot_fresh(node)
        self._start_agents(node)

    def _prepare(self, variant: Variant) -> None:
        """Creates the directory, certificates and network that the cluster's components need."""
        self.layout.directory.mkdir(parents=True, exist_ok=True)
        # Use a tmpfs, because a real disk would flush everything when a node halts, only to delete it.
        options = ["-t", "tmpfs", "-o", "mode=755,size=80%", "tmpfs"]
        subprocess.run([program("mount"), *options, self.layout.directory], check=True)
        owner = identify(os.getpid())
        assert owner is not None
        (self.layout.directory / _OWNER).write_text(f"{owner.pid} {owner.started_ticks}\n")
        self.layout.store_variant(variant)
        authority = Authority(self.layout)
        authority.create()
        authority.create_user("admin", "/O=system:masters/CN=admin")
        authority.create_user("proxy", "/CN=system:kube-proxy")
        self.network.build()
        scripts.write(self.layout, self.network)

    def _base_images(self, images: Path | None) -> Path:
        """Returns the archive with `pause` and `busybox`, building it if the image directory has none."""
        archive = images_directory(images) / BASE_IMAGES
        if not archive.exists():
            archive = self.layout.directory / BASE_IMAGES
            base_image.save(archive, find("busybox"))
        return archive

    def _boot_all(self, nodes: Sequence[Node]) -> None:
        """Boots all nodes. Only the first one imports the images, and the others hard-link to its files."""
        first, *others = nodes
        self._boot_fresh(first)
        if others:
            first.stop_containerd()

        def boot(node: Node) -> None:
            node.link_images(first)
            node.boot()

        with ThreadPoolExecutor(max_workers=os.cpu_count()) as pool:
            list(pool.map(boot, others))
        if others:
            first.start_containerd()

    def _boot_fresh(self, node: Node) -> None:
        """Boots a node with an empty disk, and imports all images into it."""
        node.boot()
        for archive in self._images():
            node.import_images(archive)

    def _start_agents(self, node: Node) -> None:
        node.start_kubelet()
        if self.layout.variant.has_proxy:
            node.start_proxy(self.layout.variant.pod_cidrs)

    def wait_registered(self, numbers: Iterable[int], timeout_s: float = 60.0) -> None:
        """
        Waits until the given nodes are registered, and the `default` service account exists.

        Pods cannot be created without that account. Raises `CannotStartError` on timeout.
        """
        names = {f"node/{self.node(number).name}" for number in numbers}

        def find_absent() -> list[str]:
            known = self.control.kubectl(["get", "nodes", "--output=name"]).stdout.split()
            if absent := names.difference(known):
                return sorted(absent)
            account = self.control.kubectl(["get", "serviceaccount", "default", "--namespace=default"])
            return ["the default service account"] if account.returncode else []

        try:
            wait_until(find_absent, accept=operator.not_, timeout_s=timeout_s, pause_s=1)
        except WaitTimeoutError as error:
            absent = ", ".join(error.last)
            raise CannotStartError(f"after {timeout_s:.0f} s the API server does not know {absent}") from None

    def load(self, name: str = image.NAME) -> None:
        """Builds the weaveipam image and imports it into all nodes. Raises `CannotStartError` on failure."""
        built = image.Image(name)
        update, whole = (self.layout.directory / file for file in ("update.tar", _WEAVEIPAM))
        built.save_update(update)
        built.save(whole)
        self._record_images([*self._images(), whole])

        def load(node: Node) -> None:
            try:
                node.import_images(update)
            except CannotStartError:  # the node does not have the base layer yet
                node.import_images(whole)

        with ThreadPoolExecutor(max_workers=os.cpu_count()) as pool:
            list(pool.map(load, self.nodes))

    def _images(self) -> list[Path]:
        """Returns the image archives to import into new nodes."""
        return [Path(line) for line in (self.layout.directory / _IMAGES).read_text().splitlines()]

    def _record_images(self, archives: Iterable[Path]) -> None:
        names = dict.fromkeys(map(str, archives))
        (self.layout.directory / _IMAGES).write_text("\n".join(names))

    def detach(self) -> None:
        """Lets the cluster outlive this process, until `kubernetes down` removes it."""
        (self.layout.directory / _OWNER).unlink()

    def stop(self) -> None:
        """Stops the cluster and removes everything that belongs to it. Safe to call more than once."""
        with ThreadPoolExecutor() as pool:
            futures = [pool.submit(node.halt) for node in self.nodes]
            futures.append(pool.submit(self.control.stop))
        for future in futures:
            future.result()
        self.network.remove()
        cgroups.remove(self.layout.network)
        if self.layout.directory.is_mount():
            # A lazy unmount succeeds even if a process still has files open there.
            subprocess.run([program("umount"), "--lazy", self.layout.directory], check=True)
        shutil.rmtree(self.layout.directory, ignore_errors=True)
        with suppress(OSError):  # the directory still contains other clusters
            CLUSTERS.rmdir()


def all_clusters() -> list[Cluster]:
    """Returns all clusters on this machine, sorted by name."""
    return [Cluster(path.name) for path in sorted(CLUSTERS.glob("*/"))]


def remove_leftovers() -> list[str]:
    """Removes the clusters that killed commands have left behind, and returns their names."""
    leftovers = [cluster for cluster in all_clusters() if cluster.is_leftover]
    for cluster in leftovers:
        cluster.stop()
    return [cluster.layout.name for cluster in leftovers]
