"""
Runs a supplied K3s on the nodes of a test cluster, in place of the testbed's own Kubernetes components.

The namespace of the testbed's control plane remains as the LAN's router and client.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import yaml

from simulations.testbeds.kubernetes import base_image, image
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.layout import (
    API_PORT,
    CONTROL_ADDRESS,
    Variant,
    node_address,
    node_address_6,
)
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.programs import find, node_plugins
from simulations.testbeds.waiting import wait_until

BINARIES = ("k3s", "containerd-shim-runc-v2", "flannel")
"""The files that must be supplied: K3s's inner multi-call binary, its shim, and Flannel's CNI plugin."""

_DATA = "/var/lib/rancher/k3s"
_RELEASE = f"{_DATA}/data/current"
_PATH = f"{_DATA}/data/cni:{_RELEASE}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_PLUGINS = ("bandwidth", "bridge", "firewall", "flannel", "host-local", "loopback", "portmap")
_NEED_DOWNLOADS = ("traefik", "metrics-server", "local-storage", "coredns")
_START_TIMEOUT_S = 300.0

_MULTI_CALL = f'#!/bin/sh\nexec "{_RELEASE}/plugins/${{0##*/}}"\n'
"""Stands in for the binary `cni`, which contains all of K3s's plugins."""
_UNIT = 'while :; do k3s "$@" & echo $! > /run/k3s.pid; wait; sleep 2; done'
"""Like K3s's systemd unit, this restarts K3s whenever it exits, and leaves the containers alone."""
_HOST_COMMANDS = """
sudo() { "$@"; }
k3s() { "$@"; }
systemctl() {
  [ "$1" = restart ]
  old=$(cat /run/k3s.pid)
  kill "$old"
  while [ "$(cat /run/k3s.pid)" = "$old" ]; do sleep 1; done
  until [ "$(curl -s 127.0.0.1:10248/healthz)" = ok ]; do sleep 1; done
}
"""
"""Stand-ins for commands that the nodes lack. The wrapper `k3s` only starts the program that it is given."""
_SHIELD = f"""
for path in /proc/sys/vm /proc/sys/kernel /proc/sys/fs; do mount --rbind $path $path; done
for path in /proc/sys/vm /proc/sys/kernel /proc/sys/fs /sys; do mount -o remount,bind,ro $path; done
echo nameserver {CONTROL_ADDRESS} > /etc/resolv.conf
"""
"""Protects the machine's kernel settings. K3s would replace a loopback name server with a public one."""


class K3sCluster(Cluster):
    """A cluster whose first nodes are K3s servers, and whose other nodes are agents."""

    def __init__(self, name: str, supplied: Path, *, servers_count: int = 1, settings: str = "") -> None:
        """
        Creates a handle for a cluster that does not exist yet.

        Args:
            name: The cluster's name.
            supplied: The directory with the `BINARIES`.
            servers_count: The number of servers. Several servers use embedded etcd.
            settings: The text of each server's config.yaml.
        """
        super().__init__(name)
        self._supplied = supplied
        self._settings = settings
        self.servers = [self.node(number) for number in range(1, servers_count + 1)]

    def start_k3s(self, nodes_count: int, *, is_dual_stack: bool = False) -> None:
        """Starts all nodes with busybox's image, and waits until they are registered."""
        self._prepare(Variant(is_dual_stack=is_dual_stack, has_own_root=True))
        base_image.save(self.layout.directory / "busybox.tar", find("busybox"))
        for name in BINARIES:
            shutil.copy(self._supplied / name, self.layout.directory / name)
        for number in range(1, nodes_count + 1):
            self._install(self.node(number))
            self.resume(self.node(number))
            if number == 1:
                self._export_kubeconfig()
            self.wait_registered([number], _START_TIMEOUT_S)

    def resume(self, node: Node) -> None:
        """Powers a node on, and starts K3s without waiting for it."""
        node.power_on()
        self.run(node, _SHIELD)
        disabled = [f"--disable={name}" for name in _NEED_DOWNLOADS]
        arguments = ["server", *disabled] if node.number <= len(self.servers) else ["agent"]
        node.launch("k3s", "/usr/bin/env", f"PATH={_PATH}", "sh", "-c", _UNIT, "unit", *arguments)

    def run(self, node: Node, commands: str) -> str:
        """Runs commands as a node's administrator, and returns their output. Raises CalledProcessError."""
        command = ["env", "-i", "HOME=/var/lib", f"PATH={_PATH}", "bash", "-euc", _HOST_COMMANDS + commands]
        done = node.run(command, timeout_s=_START_TIMEOUT_S)
        if done.returncode:
            raise subprocess.CalledProcessError(done.returncode, f"{commands}\n{done.stdout}{done.stderr}")
        return done.stdout

    def import_images(self, archives: Sequence[Path]) -> None:
        """Imports image archives from the cluster's directory into all nodes."""
        for node in self.nodes:
            self.run(node, "\n".join(f"k3s ctr images import {archive}" for archive in archives))

    def load(self, name: str = image.NAME) -> None:
        """Builds the weaveipam image, and imports it into all nodes."""
        archive = self.layout.directory / "weaveipam.tar"
        image.Image(name).save(archive)
        self.import_images([archive])
        archive.unlink()

    def _install(self, node: Node) -> None:
        """Writes the files that K3s's installer and its self-extracting wrapper would leave."""
        disk = node.directory / "disk"
        data, release = (disk / path.lstrip("/") for path in (_DATA, _RELEASE))
        shutil.copytree(node_plugins(), release / "plugins")
        for directory in (release / "bin", data / "data" / "cni", data / "agent" / "images"):
            directory.mkdir(parents=True)
        for name in BINARIES:
            os.link(
                self.layout.directory / name, release / ("plugins" if name == "flannel" else "bin") / name
            )
        os.link(self.layout.directory / "busybox.tar", data / "agent" / "images" / "busybox.tar")
        _write(release / "bin" / "cni", _MULTI_CALL).chmod(0o755)
        for name in ("containerd", "ctr", "kubectl"):
            (release / "bin" / name).symlink_to("k3s")
        for name in ("cni", *_PLUGINS):
            (data / "data" / "cni" / name).symlink_to(f"{_RELEASE}/bin/cni")
        self._configure(node, data / "agent" / "etc")

    def _configure(self, node: Node, agent: Path) -> None:
        addresses = [node.address, *[node_address_6(node.number)] * self.layout.variant.is_dual_stack]
        config: dict[str, object] = {
            "token": "test",
            "pause-image": base_image.PAUSE,
            "node-ip": ",".join(map(str, addresses)),
        }
        if node.number > 1:
            config["server"] = f"https://{node_address(1)}:{API_PORT}"
        elif self.servers[1:]:
            config["cluster-init"] = True
        settings = self._settings if node.number <= len(self.servers) else ""
        _write(node.directory / "etc" / "rancher" / "k3s" / "config.yaml", yaml.safe_dump(config) + settings)
        kubelet = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "failCgroupV1": False,
            "cgroupRoot": f"/{node.group}",
            "enforceNodeAllocatable": [],
            "volumePluginDir": "/var/lib/kubelet/volume-plugins",
        }
        _write(agent / "kubelet.conf.d" / "50-testbed.conf", yaml.safe_dump(kubelet))
        runtime = "[plugins.'io.containerd.cri.v1.runtime']\nrestrict_oom_score_adj = true\n"
        _write(agent / "containerd" / "config-v3.toml.d" / "testbed.toml", runtime)

    def _export_kubeconfig(self) -> None:
        written = self.node(1).directory / "etc" / "rancher" / "k3s" / "k3s.yaml"
        text = wait_until(written.read_text, ignoring=FileNotFoundError, timeout_s=_START_TIMEOUT_S)
        self.layout.kubeconfig().write_text(text.replace("127.0.0.1", str(node_address(1))))


def _write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path
