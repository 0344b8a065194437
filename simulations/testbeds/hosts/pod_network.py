"""A `PodCluster` with weaveipam as its pod network. Its pods are network namespaces."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from cni.conflists import Example, NetworkKind
from cni.install import install_programs
from simulations.testbeds.hosts.conflist import Attachment, ConflistRunner, addresses_of
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.hosts.routed_cluster import POD_MTU, RoutesProcess
from simulations.testbeds.installation import MANIFESTS, apply
from weaveipam.kube.client import NODES, PODS, Client, Object
from weaveipam.routing.state import read_state

_ENFORCER_RBAC = MANIFESTS.with_name("presets") / "network-policy" / "rbac.yaml"


class Sandbox(NamedTuple):
    """A pod that has its network."""

    pod: Object
    attachment: Attachment
    addresses: tuple[str, ...]

    @property
    def netns(self) -> str:
        """The name of the pod's network namespace."""
        return Path(self.attachment.netns).name


class PodNetwork(PodCluster):
    """Nodes with a daemon, a routes process and the CNI plugin. The pool `pods` has `ranges`."""

    def __init__(self, directory: Path, kubeconfig: Path, nodes: int, ranges: Sequence[str]) -> None:
        """Creates the nodes, without starting any process."""
        super().__init__(directory, kubeconfig, nodes, (f"pods={','.join(ranges)}",))
        self.routes = {
            name: self._stack.enter_context(RoutesProcess(daemon, ["--pool=pods", "--mode=vxlan"]))
            for name, daemon in self.daemons.items()
        }
        self._programs = directory / "bin"
        self._runtimes: dict[str, ConflistRunner] = {}
        self._sandbox_numbers = count(1)
        install_programs(self._programs, NetworkKind.VETH)
        self.administer(self._report_node_addresses)

    def host(self, node: str) -> str:
        """Returns the name of a node's network namespace."""
        return self._hosts[node]

    def conflist(self, node: str) -> dict[str, Any]:
        """Returns a node's CNI configuration."""
        return Example(self.daemons[node].cni_socket, network=NetworkKind.VETH, mtu=POD_MTU).document()

    def start(self) -> None:
        """Starts the processes of all nodes, and waits until pods can start. Raises DaemonError."""
        for name, daemon in self.daemons.items():
            daemon.start()
            self.routes[name].start()
        for name in self.daemons:
            self.wait_ready(name)

    def wait_ready(self, node: str) -> None:
        """Waits until pods can start on a node. Raises DaemonError."""
        daemon = self.daemons[node]
        daemon.wait_ready()
        daemon.wait(lambda: read_state(str(daemon.socket)).ready, "in all routes")

    def enable_enforcer(self) -> None:
        """Creates the RBAC objects that make the daemons enforce NetworkPolicies."""
        self.administer(lambda client: apply(client, _ENFORCER_RBAC))

    def schedule(self, pod: Object) -> Object:
        """Creates a Pod, which must have a namespace and a node, and returns it as stored."""
        return self.administer(lambda client: client.create(PODS, pod, pod["metadata"]["namespace"]))

    def add(self, pod: Object, capabilities: Mapping[str, Any] | None = None) -> Sandbox:
        """Gives a pod a new sandbox, without telling the API server. Raises PluginError."""
        metadata = pod["metadata"]
        names = f"K8S_POD_NAMESPACE={metadata['namespace']};K8S_POD_NAME={metadata['name']}"
        attachment = Attachment(
            f"sandbox-{next(self._sandbox_numbers)}",
            self.lab.add_pod(),
            args=f"IgnoreUnknown=1;{names};K8S_POD_UID={metadata['uid']}",
            capabilities=capabilities or {},
        )
        return Sandbox(pod, attachment, addresses_of(self._runtime(pod).add(attachment)))

    def run(self, pod: Object, capabilities: Mapping[str, Any] | None = None) -> Sandbox:
        """Schedules a pod, gives it a sandbox, and reports it as running. Raises PluginError."""
        sandbox = self.add(self.schedule(pod), capabilities)
        host_ip, pod_ips = self.addresses[pod["spec"]["nodeName"]], [{"ip": it} for it in sandbox.addresses]
        status = {"phase": "Running", "hostIP": host_ip, "podIP": sandbox.addresses[0], "podIPs": pod_ips}
        name, namespace = pod["metadata"]["name"], pod["metadata"]["namespace"]
        self.administer(lambda client: client.patch(PODS, name, {"status": status}, namespace, part="status"))
        return sandbox

    def delete(self, sandbox: Sandbox) -> None:
        """Removes a sandbox from the network, without telling the API server. Raises PluginError."""
        self._runtime(sandbox.pod).delete(sandbox.attachment)

    def _runtime(self, pod: Object) -> ConflistRunner:
        node = pod["spec"]["nodeName"]
        if node not in self._runtimes:
            path = self.directory / f"{node}.conflist"
            path.write_text(json.dumps(self.conflist(node)))
            self._runtimes[node] = ConflistRunner(path, [self._programs], self.host(node))
        return self._runtimes[node]

    async def _report_node_addresses(self, client: Client) -> None:
        for name, address in self.addresses.items():
            status = {"addresses": [{"type": "InternalIP", "address": address}]}
            await client.patch(NODES, name, {"status": status}, part="status")
