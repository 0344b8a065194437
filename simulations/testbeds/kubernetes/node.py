"""One node: namespaces, containerd, kubelet and kube-proxy, which are started, killed and started again."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from simulations.testbeds.kubernetes import cgroups, nodefiles
from simulations.testbeds.kubernetes.certificates import Authority
from simulations.testbeds.kubernetes.layout import Layout, node_address, node_address_6, node_name
from simulations.testbeds.kubernetes.network import Network
from simulations.testbeds.kubernetes.node_namespaces import CLONE_NEWPID, in_network, in_node
from simulations.testbeds.kubernetes.processes import Records, spawn
from simulations.testbeds.kubernetes.programs import CannotStartError, node_plugins, program

CONTAINERD, KUBELET, PROXY = "containerd", "kubelet", "kube-proxy"
_INIT = "init"
"""The node's first process: when it ends, all others of the node are killed."""

_BOOT_TIMEOUT_S = 20.0


class Node:
    """A node of a cluster, by its number; any process with root privileges can control it."""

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
        """The control group of its pods."""
        self._records = Records(self.directory / "processes")

    @property
    def is_up(self) -> bool:
        """Whether the node has power."""
        return self._records.pid(_INIT) is not None

    def boot(self) -> None:
        """
        Makes the node's namespaces and starts containerd; the disk is as it was when it last had power.

        Raises:
            CannotStartError: the node did not come up.
        """
        plugins = self.directory / "disk" / "opt" / "cni" / "bin"
        if not plugins.exists():
            shutil.copytree(node_plugins(), plugins)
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
        # The program that prepares the node becomes `sleep` when it is done.
        self._wait(lambda: _command_name(pid) == "sleep", "boot.log")
        nodefiles.write(self.directory, self.group, Authority(self._layout).certificate)
        self.start_containerd()

    def start_containerd(self) -> None:
        """Starts the container runtime and waits until it answers; errors as of `boot`."""
        # containerd looks for its shim on PATH, where the machine may have that of another release.
        path = f"PATH={self._programs}{os.pathsep}{os.environ.get('PATH', os.defpath)}"
        config = f"--config={self.directory / nodefiles.CONTAINERD}"
        self._launch(CONTAINERD, program("env"), path, CONTAINERD, config)
        ask = [str(self._programs / "ctr"), "version"]
        self._wait(lambda: self.run(ask).returncode == 0, "containerd.log")

    def stop_containerd(self) -> None:
        """Stops the container runtime cleanly, so that its files are complete."""
        self._records.end([CONTAINERD])

    def take_images(self, other: Node) -> None:
        """Gives a new node the images of another one, whose containerd is stopped, as links."""
        source, target = (node.directory / "disk" / "var" / "lib" / "containerd" for node in (other, self))
        target.parent.mkdir(parents=True)
        subprocess.run(["cp", "--archive", "--link", source, target], check=True)
        for database in target.rglob("*.db"):  # the only kind of file that is written again
            database.unlink()
            shutil.copy2(source / database.relative_to(target), database)

    def start_kubelet(self) -> None:
        """Starts the kubelet, which registers the node, and returns at once."""
        user = self.name
        if not self._layout.kubeconfig(user).exists():
            Authority(self._layout).admit(user, f"/O=system:nodes/CN=system:node:{user}")
        second = f",{node_address_6(self.number)}" if self._layout.variant.is_dual_stack else ""
        self._launch(
            KUBELET,
            str(self._programs / KUBELET),
            f"--config={self.directory / nodefiles.KUBELET}",
            f"--kubeconfig={self._layout.kubeconfig(user)}",
            "--container-runtime-endpoint=unix:///run/containerd/containerd.sock",
            f"--hostname-override={self.name}",
            f"--node-ip={self.address}{second}",
            "--v=2",
        )

    def start_proxy(self, cluster_cidr: str = "") -> None:
        """Starts kube-proxy, optionally with a `clusterCIDR`, and returns immediately."""
        self._launch(
            PROXY,
            str(self._programs / PROXY),
            f"--kubeconfig={self._layout.kubeconfig('proxy')}",
            f"--hostname-override={self.name}",
            f"--proxy-mode={self._layout.variant.proxy_mode}",
            *([f"--cluster-cidr={cluster_cidr}"] if cluster_cidr else []),  # it rejects an empty value
            "--conntrack-max-per-core=0",  # this is the machine's setting, not the node's
        )

    def kill(self, name: str) -> None:
        """Kills a program of the node by `SIGKILL`: `CONTAINERD`, `KUBELET` or `PROXY`."""
        self._records.end([name], signal.SIGKILL)

    def halt(self) -> None:
        """
        Cuts the power: every process of the node is killed at once, and its disk stays.

        Nothing else stays: /run is empty afterwards, and the kernel has none of its routes, rules or devices.
        """
        # The first process ends last: the kernel waits until all others have been reaped.
        others = [name for name in self._records.names() if name != _INIT]
        self._records.end([*others, _INIT], signal.SIGKILL)
        self._network.remove_node(self.number)
        cgroups.remove(self.group)
        shutil.rmtree(self.directory / "disk" / "run", ignore_errors=True)

    def run(
        self, command: Sequence[str], *, text: str | None = None, timeout_s: float | None = None
    ) -> subprocess.CompletedProcess[str]:
        """The output of a command on the node, and its exit status."""
        return self._within(
            lambda: subprocess.run(
                command, check=False, input=text, capture_output=True, text=True, timeout=timeout_s
            )
        )

    def import_images(self, archive: Path) -> None:
        """
        Loads the images of an archive.

        Raises:
            CannotStartError: containerd refuses it.
        """
        with archive.open("rb") as stream:
            command = [str(self._programs / "ctr"), "--namespace=k8s.io", "images", "import", "-"]
            done = self._within(
                lambda: subprocess.run(command, check=False, stdin=stream, capture_output=True, text=True)
            )
        if done.returncode != 0:
            raise CannotStartError(f"{self.name} cannot load {archive}: {done.stderr.strip()}")

    def _within(
        self, job: Callable[[], subprocess.CompletedProcess[str]]
    ) -> subprocess.CompletedProcess[str]:
        pid = self._records.pid(_INIT)
        if pid is None:
            raise CannotStartError(f"{self.name} has no power")
        return in_node(pid, job)

    def _launch(self, name: str, *command: str) -> None:
        init = self._records.pid(_INIT)
        if init is None:
            raise CannotStartError(f"{self.name} has no power")
        log = self.logs / f"{name}.log"
        self._records.add(name, in_node(init, lambda: spawn([*command], log)))

    def _wait(self, holds: Callable[[], bool], log: str) -> None:
        deadline = time.monotonic() + _BOOT_TIMEOUT_S
        while not holds():
            if not self.is_up or time.monotonic() > deadline:
                text = (self.logs / log).read_text(errors="replace")
                raise CannotStartError(
                    f"{self.name} did not start; {self.logs / log} ends with:\n{text[-800:]}"
                )
            time.sleep(0.05)


def _command_name(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except OSError:
        return ""
