"""Creates pods and calls the CNI plugin for them, on a node that has no kubelet or container runtime."""

from __future__ import annotations

import json
import subprocess
from typing import Any

from cni.install import program_path
from simulations.testbeds.hosts.pod_cluster import PodCluster
from weaveipam.kube.client import PODS, Object

_NETWORK = {"cniVersion": "1.0.0", "name": "net", "type": "macvlan"}


class Kubelet:
    """The pods of one node, in the namespace `default`. A pod's name is also its container ID."""

    def __init__(self, cluster: PodCluster, node: str) -> None:
        self.cluster = cluster
        self.daemon = cluster.daemons[node]
        self.sandboxes: dict[str, str] = {}
        """The path of the network namespace of each pod that has one."""
        self.ipams: dict[str, Object] = {}
        """The settings in the `ipam` block of each interface that has any."""

    def create(self, name: str, spec: Object | None = None, **metadata: Any) -> str:
        """Creates the object of a pod, and returns its UID."""
        spec = {
            "nodeName": self.daemon.name,
            "containers": [{"name": "main", "image": "none"}],
            **(spec or {}),
        }
        pod = {"metadata": {"name": name, **metadata}, "spec": spec}
        created = self.cluster.administer(lambda client: client.create(PODS, pod, "default"))
        return str(created["metadata"]["uid"])

    def call(self, verb: str, name: str, uid: str, interface: str = "eth0") -> str:
        """Calls the CNI plugin for a pod. Returns the pod's address and prefix length, or the error."""
        environ = {
            "CNI_COMMAND": verb,
            "CNI_CONTAINERID": name,
            "CNI_IFNAME": interface,
            "CNI_PATH": "/",
            "CNI_NETNS": self.sandboxes.get(name, f"/var/run/netns/{name}"),
            "CNI_ARGS": f"IgnoreUnknown=1;K8S_POD_NAMESPACE=default;K8S_POD_NAME={name};K8S_POD_UID={uid}",
            "WEAVEIPAM_CNI_SOCKET": str(self.daemon.cni_socket),
        }
        config = json.dumps(
            {**_NETWORK, "ipam": {"type": "weaveipam", **self.ipams.get(interface, {})}}
        ).encode()
        ran = subprocess.run([program_path()], input=config, env=environ, stdout=subprocess.PIPE, check=False)
        result = json.loads(ran.stdout or "{}")
        if "ips" in result:
            return str(result["ips"][0]["address"])
        return "; ".join(result[field] for field in ("msg", "details") if result.get(field))
