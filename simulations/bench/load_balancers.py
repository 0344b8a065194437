"""Installs and starts weaveipam or MetalLB, each with its defaults, on the nodes of a test bed."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import yaml

from simulations.testbeds import metallb
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.processes import WEAVEIPAM, Daemon
from simulations.testbeds.installation import MANIFESTS, NAMESPACE, apply, define, install_controller
from simulations.testbeds.third_party import find_supplied
from weaveipam.kube.client import LEASES, NAMESPACES, PODS, Client, Kind, Object

POOL = "198.18.0.1-198.18.7.254"


class LoadBalancer(ABC):
    """A product, whose processes end when `stack` is closed. `kubeconfig` is that of the administrator."""

    def __init__(self, stack: ExitStack, cluster: AnnouncingCluster, kubeconfig: Path) -> None:
        self._stack, self._cluster, self._admin = stack, cluster, kubeconfig
        self._kubeconfig = kubeconfig.with_name("product.conf")
        self.nodes: dict[str, list[int]] = {}
        """The PIDs of each node's processes."""
        self.controllers: list[int] = []
        """The PIDs of the leader and of any standby."""

    @abstractmethod
    async def install(self, client: Client) -> None:
        """Creates the product's objects, including a pool."""

    @abstractmethod
    def start(self) -> None:
        """Starts the nodes' processes and one controller, without waiting for them."""

    def start_standby(self) -> None:  # noqa: B027 - most products have none
        """Starts the other controller replica."""

    def _launch(self, node: Daemon, name: str, command: Sequence[str]) -> int:
        command = ["env", f"KUBECONFIG={self._kubeconfig}", *command]
        process = node.launch(command, self._admin.with_name(f"{name}-{node.plan.name}.log"))
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process.pid


class Weaveipam(LoadBalancer):
    """An add-on install with Services as its only feature."""

    mode = "layer2"

    async def install(self, client: Client) -> None:
        self._kubeconfig.write_text(await install_controller(client, MANIFESTS, self._admin.read_text()))
        services = MANIFESTS.with_name("services")
        names = yaml.safe_load((services / "kustomization.yaml").read_text())["resources"]
        await apply(client, *(services / name for name in names))
        # `apply` has marked the Lease as released, which a new install's is not.
        await client.delete(LEASES, "weaveipam-controller", NAMESPACE)
        await client.create(LEASES, {"metadata": {"name": "weaveipam-controller"}}, NAMESPACE)
        pool = {"metadata": {"name": "lan"}, "spec": {"ranges": [POOL], "services": self.mode}}
        kind = {"apiVersion": "weaveipam.io/v1", "kind": "WeavePool"}
        await client.create(Kind("weavepools", "weaveipam.io"), {**kind, **pool})

    def start(self) -> None:
        for name, daemon in self._cluster.daemons.items():
            daemon.plan = replace(daemon.plan, pools=(), seeds=(), join=(), keyring=None)
            daemon.start()
            assert daemon.pid is not None
            self.nodes[name] = [daemon.pid, self._run(daemon, "routes")]
        self.start_standby()  # the first replica becomes the leader

    def start_standby(self) -> None:
        daemon = [*self._cluster.daemons.values()][len(self.controllers)]
        flags = (f"--namespace={NAMESPACE}", "--http=127.0.0.1:6786")
        self.controllers.append(self._run(daemon, "controller", *flags))

    def _run(self, daemon: Daemon, name: str, *flags: str) -> int:
        return self._launch(
            daemon, name, [*WEAVEIPAM, name, "--no-pod-network", f"--socket={daemon.socket}", *flags]
        )


class MetalLB(LoadBalancer):
    """MetalLB from supplied binaries, without FRR and without its webhook."""

    objects: Sequence[Object] = metallb.layer2_pool(POOL)
    speaker_variables: Sequence[str] = ()

    async def install(self, client: Client) -> None:
        await define(client, *metallb.definitions())
        await client.create(NAMESPACES, {"metadata": {"name": metallb.NAMESPACE}})
        for item in self.objects:
            await client.create(metallb.kind_of(item), item, metallb.NAMESPACE)
        # The processes look up their own pods, and the speakers find each other through them.
        for number, name in enumerate(("controller", *self._cluster.daemons)):
            metadata = {"name": name, "labels": {"component": "speaker" if number else name}}
            spec = {"nodeName": name, "containers": [{"name": "metallb", "image": "metallb"}]}
            await client.create(PODS, {"metadata": metadata, "spec": spec}, metallb.NAMESPACE)
            status = {"status": {"podIP": f"172.30.0.{number}"}}
            await client.patch(PODS, name, status, metallb.NAMESPACE, part="status")
        self._kubeconfig.write_text(self._admin.read_text())
        self._admin.with_name("secretkey").write_text("0123456789abcdef")

    def start(self) -> None:
        controller, speaker = (
            [str(find_supplied(it)), f"--namespace={metallb.NAMESPACE}"] for it in metallb.BINARIES
        )
        speaker += ["--ml-labels=component=speaker", f"--ml-secret-key-path={self._admin.parent}"]
        for number, (name, node) in enumerate(self._cluster.daemons.items(), 1):
            own = [f"--node-name={name}", f"--pod-name={name}", f"--ml-bindaddr=172.30.0.{number}"]
            self.nodes[name] = [self._launch(node, "speaker", [*self.speaker_variables, *speaker, *own])]
        # The controller uses the same ports as a speaker, so it runs on the client's host.
        host = ["ip", "netns", "exec", str(self._cluster.lab.place("client").namespace)]
        flags = ["--pod-name=controller", "--webhook-mode=disabled"]
        self.controllers = [self._launch(node, "controller", [*host, *controller, *flags])]
