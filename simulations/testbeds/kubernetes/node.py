"""
A Kubernetes test node, whose containerd, kubelet and kube-proxy can be started and killed separately.

A node is a set of namespaces, kept alive by the init process in `boot`, and a directory that serves as its
disk.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from simulations.testbeds.kubernetes import cgroups, nodefiles
from simulations.testbeds.kubernetes.certificates import Authority
from simulations.testbeds.kubernetes.layout import (
    DNS_ADDRESS,
    Layout,
    node_address,
    node_address_6,
    node_name,
)
from simulations.testbeds.kubernetes.network import Network
from simulations.testbeds.kubernetes.node_namespaces import CLONE_NEWPID, in_network, in_node
from simulations.testbeds.kubernetes.processes import Records, spawn
from simulations.testbeds.kubernetes.programs import CannotStartError, node_plugins, program
from simulations.testbeds.waiting import WaitTimeoutError, wait_until

CONTAINERD, KUBELET, PROXY = "containerd", "kubelet", "kube-proxy"
_INIT = "init"
"""The name of the node's init process. When it exits, the kernel kills all other processes on the node."""

_BOOT_TIMEOUT_S = 20.0


class Node:
    """A handle for one node of a cluster. Its state is on disk, so any root process can control the node."""

    def __init__(self, layout: Layout, network: Network, number: int) -> None:
        self.number = number
        self.name = node_name(number)
        self.address = node_address(number)
        self.directory = layout.directory / self.name
        self.logs = self.directory / "log"
        self._programs = self.directory / "bin"
        self._layout = layout
        self._network = network
        self.group = f"{layout.network}/{self.name}"
        """The cgroup under which the node's pods run."""
        self._records = Records(self.directory / "processes")

    @property
    def is_up(self) -> bool:
        """Whether the node is powered on."""
        return self._records.pid(_INIT) is not None

    @property
    def root(self) -> Path:
        """The root directory as the node sees it, including its /run. It exists only while the node is up."""
        return Path(f"/proc/{self._records.pid(_INIT)}/root")

    def boot(self) -> None:
        """
        Powers the node on by creating its namespaces and starting containerd. An existing disk is reused.

        Raises:
            CannotStartError: the node did not come up.
        """
        plugins = self.directory / "disk" / "opt" / "cni" / "bin"
        if not plugins.exists():
            shutil.copytree(node_plugins(), plugins)
        self.power_on()
        nodefiles.write(self.directory, self.group, Authority(self._layout).certificate)
        self.start_containerd()

    def power_on(self) -> None:
        """Creates the node's namespaces, and starts only its init process. Raises `CannotStartError`."""
        self._network.add_node(self.number)
        cgroups.create(self.group)
        command = [
            sys.executable,
            "-m",
            "simulations.testbeds.kubernetes.boot",
            str(self.directory),
            self.name,
        ]
        path = self._network.node(self.number)
        pid = in_network(path, lambda: spawn(command, self.logs / "boot.log"), CLONE_NEWPID)
        self._records.add(_INIT, pid)
        # The init process executes `sleep` when it has finished setting up the node.
        self._wait(lambda: _command_name(pid) == "sleep", "boot.log")

    def start_containerd(self) -> None:
        """Starts containerd and waits until it responds. Raises `CannotStartError` on failure."""
        # containerd looks for its shim on PATH, where the machine may have one from a different release.
        path = f"PATH={self._programs}{os.pathsep}{os.environ.get('PATH', os.defpath)}"
        config = f"--config={self.directory / nodefiles.CONTAINERD}"
        self.launch(CONTAINERD, program("env"), path, CONTAINERD, config)
        probe = [str(self._programs / "ctr"), "version"]
        self._wait(lambda: self.run(probe).returncode == 0, "containerd.log")

    def stop_containerd(self) -> None:
        """Stops containerd gracefully, so that its files are in a consistent state."""
        self._records.end([CONTAINERD])

    def link_images(self, other: Node) -> None:
        """Hard-links another node's images into this new node. The other's containerd must be stopped."""
        source, target = (node.directory / "disk" / "var" / "lib" / "containerd" for node in (other, self))
        target.parent.mkdir(parents=True)
        subprocess.run(["cp", "--archive", "--link", source, target], check=True)
        for database in target.rglob("*.db"):  # only these files are modified in place, so copy them
            database.unlink()
            shutil.copy2(source / database.relative_to(target), database)

    def start_kubelet(self, runtime_socket: str = "/run/containerd/containerd.sock") -> None:
        """Starts the kubelet, without waiting for it to register the node."""
        user = self.name
        if not self._layout.kubeconfig(user).exists():
            Authority(self._layout).create_user(user, f"/O=system:nodes/CN=system:node:{user}")
        ipv6_suffix = f",{node_address_6(self.number)}" if self._layout.variant.is_dual_stack else ""
        dns = [f"--cluster-dns={DNS_ADDRESS}", "--cluster-domain=cluster.local"]
        self.launch(
            KUBELET,
            str(self._programs / KUBELET),
            f"--config={self.directory / nodefiles.KUBELET}",
            f"--kubeconfig={self._layout.kubeconfig(user)}",
            f"--container-runtime-endpoint=unix://{runtime_socket}",
            f"--hostname-override={self.name}",
            f"--node-ip={self.address}{ipv6_suffix}",
            *(dns if self._layout.variant.has_dns else []),
            "--v=2",
        )

    def start_proxy(self, cluster_cidr: str = "") -> None:
        """Starts kube-proxy, optionally with a `clusterCIDR`, without waiting for it to become ready."""
        self.launch(
            PROXY,
            str(self._programs / PROXY),
            f"--kubeconfig={self._layout.kubeconfig('proxy')}",
            f"--hostname-override={self.name}",
            f"--proxy-mode={self._layout.variant.proxy_mode}",
            *([f"--cluster-cidr={cluster_cidr}"] if cluster_cidr else []),  # an empty value is an error
            "--conntrack-max-per-core=0",  # do not change the conntrack limit, which is machine-wide
        )

    def launch(self, name: str, *command: str) -> None:
        """Starts a process on the node. `name` identifies it for `kill`, and is the name of its log."""
        init = self._records.pid(_INIT)
        if init is None:
            raise CannotStartError(f"{self.name} has no power")
        log = self.logs / f"{name}.log"
        self._records.add(name, in_node(init, lambda: spawn([*command], log)))

    def kill(self, name: str) -> None:
        """Kills a process on this node with SIGKILL, such as `CONTAINERD`, `KUBELET` or `PROXY`."""
        self._records.end([name], signal.SIGKILL)

    def halt(self) -> None:
        """
        Simulates a power failure by killing every process on the node. Only the disk survives.

        Afterwards /run is empty, and the node's routes, firewall rules and interfaces are gone.
        """
        # Kill init last, because it cannot exit until the other processes in its PID namespace are reaped.
        others = [name for name in self._records.names() if name != _INIT]
        self._records.end([*others, _INIT], signal.SIGKILL)
        self._network.remove_node(self.number)
        cgroups.remove(self.group)

    def run(
        self, command: Sequence[str], *, text: str | None = None, timeout_s: float | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command on the node with `text` as its stdin, and returns its output and exit status."""
        return self._within(
            lambda: subprocess.run(
                command, check=False, input=text, capture_output=True, text=True, timeout=timeout_s
            )
        )

    def import_images(self, archive: Path) -> None:
        """
        Imports the images in an archive into the node's containerd.

        Raises:
            CannotStartError: containerd rejected the archive.
        """
        with archive.open("rb") as stream:
            command = [str(self._programs / "ctr"), "--namespace=k8s.io", "images", "import", "-"]
            result = self._within(
                lambda: subprocess.run(command, check=False, stdin=stream, capture_output=True, text=True)
            )
        if result.returncode != 0:
            raise CannotStartError(f"{self.name} cannot load {archive}: {result.stderr.strip()}")

    def _within(
        self, job: Callable[[], subprocess.CompletedProcess[str]]
    ) -> subprocess.CompletedProcess[str]:
        pid = self._records.pid(_INIT)
        if pid is None:
            raise CannotStartError(f"{self.name} has no power")
        return in_node(pid, job)

    def _wait(self, condition: Callable[[], bool], log: str) -> None:
        with suppress(WaitTimeoutError):
            wait_until(lambda: condition() or not self.is_up, timeout_s=_BOOT_TIMEOUT_S, pause_s=0.05)
        if not condition():
            text = (self.logs / log).read_text(errors="replace")
            raise CannotStartError(f"{self.name} did not start; {self.logs / log} ends with:\n{text[-800:]}")


def _command_name(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except OSError:
        return ""
