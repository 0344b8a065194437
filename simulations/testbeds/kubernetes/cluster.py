"""A cluster of real nodes: started, controlled and removed, by this command or by a later one."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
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

_OWNER = "owner"
"""The file that names the process with which the cluster ends; there is none if it stays until `down`."""

_IMAGES = "images"
"""The file that lists the image archives of new nodes."""

_WEAVEIPAM = "weaveipam.tar"
"""The archive with weaveipam's image."""


class Cluster:
    """The cluster of a name."""

    def __init__(self, name: str) -> None:
        self.layout = Layout(name)
        self.network = Network(self.layout)
        self.control = ControlPlane(self.layout, self.network)

    @property
    def exists(self) -> bool:
        """Whether there is a cluster of this name, or something left of one."""
        return any(self.layout.directory.glob("*"))

    @property
    def is_leftover(self) -> bool:
        """Whether the command that should have removed it was killed."""
        try:
            pid, started_ticks = map(int, (self.layout.directory / _OWNER).read_text().split())
        except (FileNotFoundError, ValueError):
            return False
        return not Process(pid, started_ticks).runs

    @property
    def nodes(self) -> list[Node]:
        """Every node, by its number."""
        numbers = [int(path.name.removeprefix("node-")) for path in self.layout.directory.glob("node-*/")]
        return [self.node(number) for number in sorted(numbers)]

    def node(self, number: int) -> Node:
        """A node by its number, whether there is one or not."""
        return Node(self.layout, self.network, number)

    def start(
        self,
        nodes_count: int,
        say: Callable[[str], None],
        images: Path | None = None,
        *,
        with_image: bool = False,
        variant: Variant | None = None,
    ) -> None:
        """
        Starts the control plane and the nodes, and waits until every node is registered.

        Args:
            nodes_count: How many nodes there are at first.
            say: Called with a sentence about each step.
            images: The directory of image archives; None: the one beside the programs, if there is one.
            with_image: Whether the nodes have weaveipam's image.
            variant: None: the default one.

        Raises:
            CannotStartError: something did not start; the parts that did are still there.
        """
        variant = variant or Variant()
        if variant.proxy_mode == "nftables" and find("nft") is None:
            raise CannotStartError("nft is missing: apt-get install nftables")
        self._prepare(variant)
        self.control.start()
        archives = [self._base_images(images)]
        if with_image:
            archives.append(self.layout.directory / _WEAVEIPAM)
            image.Image().save(archives[-1])
            say("weaveipam's image is built")
        self._note_images(archives)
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
        """Gives a node power again, with the disk that it had; errors as of `start`."""
        node.boot()
        self._start_agents(node)

    def add(self) -> Node:
        """Starts one more node; errors as of `start`."""
        node = self.node(self.nodes[-1].number + 1)
        self._boot_anew(node)
        self._start_agents(node)
        return node

    def replace(self, node: Node) -> None:
        """Starts another node in place of a halted one, with an empty disk; errors as of `start`."""
        shutil.rmtree(node.directory)
        self._boot_anew(node)
        self._start_agents(node)

    def _prepare(self, variant: Variant) -> None:
        """Makes directories, keys and the network, so that programs can start."""
        self.layout.directory.mkdir(parents=True, exist_ok=True)
        # In memory: a disk would write everything when a node ends, only to delete it.
        options = ["-t", "tmpfs", "-o", "mode=755,size=80%", "tmpfs"]
        subprocess.run([program("mount"), *options, self.layout.directory], check=True)
        owner = identify(os.getpid())
        assert owner is not None
        (self.layout.directory / _OWNER).write_text(f"{owner.pid} {owner.started_ticks}\n")
        self.layout.store_variant(variant)
        authority = Authority(self.layout)
        authority.create()
        authority.admit("admin", "/O=system:masters/CN=admin")
        authority.admit("proxy", "/CN=system:kube-proxy")
        self.network.build()
        scripts.write(self.layout, self.network)

    def _base_images(self, images: Path | None) -> Path:
        """The archive with `pause` and `busybox`. It is built if the directory of images has none."""
        archive = images_directory(images) / BASE_IMAGES
        if not archive.exists():
            archive = self.layout.directory / BASE_IMAGES
            base_image.save(archive, find("busybox"))
        return archive

    def _boot_all(self, nodes: Sequence[Node]) -> None:
        """Boots the first node with all images, and the others with links to its files."""
        first, *others = nodes
        self._boot_anew(first)
        if others:
            first.stop_containerd()

        def boot(node: Node) -> None:
            node.take_images(first)
            node.boot()

        with ThreadPoolExecutor(max_workers=os.cpu_count()) as pool:
            list(pool.map(boot, others))
        if others:
            first.start_containerd()

    def _boot_anew(self, node: Node) -> None:
        """Makes a node with containerd and all images."""
        node.boot()
        for archive in self._images():
            node.import_images(archive)

    def _start_agents(self, node: Node) -> None:
        node.start_kubelet()
        node.start_proxy()

    def wait_registered(self, numbers: Iterable[int], timeout_s: float = 60.0) -> None:
        """Waits until the API server knows these nodes, and pods can be made; errors as of `start`."""
        names = {f"node/{self.node(number).name}" for number in numbers}
        deadline = time.monotonic() + timeout_s
        while True:
            known = self.control.kubectl(["get", "nodes", "--output=name"]).stdout.split()
            account = self.control.kubectl(["get", "serviceaccount", "default", "--namespace=default"])
            if names <= set(known) and account.returncode == 0:
                return
            if time.monotonic() > deadline:
                absent = ", ".join(sorted(names - set(known))) or "the default service account"
                raise CannotStartError(f"after {timeout_s:.0f} s the API server does not know {absent}")
            time.sleep(0.2)

    def load(self, name: str = image.NAME) -> None:
        """Builds weaveipam's image from this installation, and loads it everywhere; errors as of `start`."""
        built = image.Image(name)
        update, whole = (self.layout.directory / file for file in ("update.tar", _WEAVEIPAM))
        built.save_update(update)
        built.save(whole)
        self._note_images([*self._images(), whole])

        def load(node: Node) -> None:
            try:
                node.import_images(update)
            except CannotStartError:  # the node has had no such image yet
                node.import_images(whole)

        with ThreadPoolExecutor(max_workers=os.cpu_count()) as pool:
            list(pool.map(load, self.nodes))

    def _images(self) -> list[Path]:
        """The archives with the images of new nodes."""
        return [Path(line) for line in (self.layout.directory / _IMAGES).read_text().splitlines()]

    def _note_images(self, archives: Iterable[Path]) -> None:
        names = dict.fromkeys(map(str, archives))
        (self.layout.directory / _IMAGES).write_text("\n".join(names))

    def detach(self) -> None:
        """Lets the cluster run after this process has ended, until `down`."""
        (self.layout.directory / _OWNER).unlink()

    def stop(self) -> None:
        """Ends and removes everything that belongs to the cluster; may be called repeatedly."""
        with ThreadPoolExecutor() as pool:
            ends = [pool.submit(node.halt) for node in self.nodes]
            ends.append(pool.submit(self.control.stop))
        for end in ends:
            end.result()
        self.network.remove()
        cgroups.remove(self.layout.network)
        if self.layout.directory.is_mount():
            # This works even while a process has files in it open.
            subprocess.run([program("umount"), "--lazy", self.layout.directory], check=True)
        shutil.rmtree(self.layout.directory, ignore_errors=True)
        with suppress(OSError):  # other clusters are there
            CLUSTERS.rmdir()


def all_clusters() -> list[Cluster]:
    """Every cluster of this machine, by name."""
    return [Cluster(path.name) for path in sorted(CLUSTERS.glob("*/"))]


def remove_leftovers() -> list[str]:
    """Removes the clusters of commands that were killed, and returns their names."""
    leftovers = [cluster for cluster in all_clusters() if cluster.is_leftover]
    for cluster in leftovers:
        cluster.stop()
    return [cluster.layout.name for cluster in leftovers]
