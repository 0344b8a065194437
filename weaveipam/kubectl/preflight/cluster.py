"""Derives the facts that matter for an installation from a cluster's objects."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import NamedTuple, Union

from weaveipam.config.cluster_facts import (
    ENFORCE_BINDING,
    EXCLUDED,
    K3S_ARGUMENTS,
    KUBE_ROUTER,
    declared_enforcer,
)
from weaveipam.config.go_flags import is_true, parse_server_flags
from weaveipam.kubectl.objects import qualified_name, status_addresses
from weaveipam.kubectl.preflight.presets import PRESET_CIDRS
from weaveipam.kubectl.preflight.reader import Object, Reader, container_flags, scalar_in

Cidr = Union[IPv4Network, IPv6Network]

NODE_MARKS = {
    "k3s": K3S_ARGUMENTS,
    "rke2": "rke2.io/node-args",
    "microk8s": "microk8s.io/cluster",
    "openshift": "node.openshift.io/os_id",
    "talos": "Talos",
}
"""The label, annotation or operating system that identifies the Nodes of each distribution."""
POD_NETWORKS = {
    "Canal": "canal",
    "Cilium": "cilium-agent",
    "Calico": "calico-node",
    "Flannel": "kube-flannel",
    "Weave Net": "weave-kube",
    "OVN-Kubernetes": "ovnkube-node",
    "Kube-OVN": "kube-ovn-cni",
    "Antrea": "antrea-agent",
    "kindnet": "kindnet",
}
"""A word in the DaemonSet of each pod network. Canal comes first, because it contains two of the others."""
UNRECOGNIZED = "an unrecognized product"
_PROXY_KEYS = {
    "proxy-mode": "mode",
    "cluster-cidr": "clusterCIDR",
    "detect-local-mode": "detectLocalMode",
    "ipvs-strict-arp": "strictARP",
}
"""The key in kube-proxy's configuration file, by flag."""


class KubeProxy(NamedTuple):
    """The settings of kube-proxy."""

    mode: str
    cidrs: list[Cidr]
    detect_local_mode: str
    has_strict_arp: bool


class _Workload(NamedTuple):
    """A DaemonSet, or a static pod, whose name is empty."""

    name: str
    namespace: str
    spec: Object


class Cluster:
    """The facts about a cluster. Each is read on first use, and is empty if it cannot be determined."""

    def __init__(self, reader: Reader) -> None:
        self.reader = reader

    @cached_property
    def nodes(self) -> list[Object]:
        """The Nodes on which weaveipam can run, starting with the control plane."""
        nodes = self.reader.items("nodes", "--selector=kubernetes.io/os!=windows")
        return sorted(nodes, key=lambda node: "node-role.kubernetes.io/control-plane" not in _marks(node))

    @cached_property
    def excluded_nodes(self) -> list[Object]:
        """The Nodes whose label keeps them from announcing Services."""
        return [node for node in self.nodes if EXCLUDED in node["metadata"].get("labels", {})]

    @cached_property
    def enterprise_linux_10_nodes(self) -> list[str]:
        """The names of the Nodes that run RHEL 10 or a rebuild, except CoreOS, which has fixed packages."""
        pattern = r"(Red Hat Enterprise Linux|Rocky Linux|AlmaLinux|CentOS Stream) 10\b"
        nodes = (node for node in self.nodes if re.match(pattern, node["status"]["nodeInfo"]["osImage"]))
        return [node["metadata"]["name"] for node in nodes]

    @cached_property
    def distribution(self) -> str:
        """`kubeadm`, or a name that the chart accepts as its `distribution`."""
        marks = {mark for node in self.nodes for mark in _marks(node)}
        for name, mark in NODE_MARKS.items():
            if mark in marks:
                return name
        return "kubeadm" if self._kubeadm_config else ""

    @cached_property
    def _kubeadm_config(self) -> str:
        return self.reader.config_map("kubeadm-config").get("ClusterConfiguration", "")

    @cached_property
    def _server_flags(self) -> dict[str, list[str]]:
        for node in self.nodes:
            text = node["metadata"].get("annotations", {}).get(f"{self.distribution}.io/node-args", "")
            if (flags := parse_server_flags(text)) is not None:
                return flags
        return {}

    def server_flag(self, name: str) -> str:
        """Returns the comma-separated values of a K3s or RKE2 server's flag or configuration key."""
        return ",".join(self._server_flags.get(name, ()))

    @cached_property
    def _daemon_sets(self) -> list[Object]:
        """The DaemonSets, except those that were stopped, such as with a selector that matches no node."""
        return [item for item in self.reader.items("daemonsets", "--all-namespaces") if self._has_nodes(item)]

    def _has_nodes(self, daemon_set: Object) -> bool:
        status, spec = daemon_set["status"], daemon_set["spec"]["template"]["spec"]
        if status.get("currentNumberScheduled") or not self.nodes:
            return True
        selector = spec.get("nodeSelector", {}).items() - {("kubernetes.io/os", "linux")}
        return any(selector <= node["metadata"].get("labels", {}).items() for node in self.nodes)

    @cached_property
    def _workloads(self) -> list[_Workload]:
        """The DaemonSets, and the static pods on one control plane node."""
        on_node = [f"--field-selector=spec.nodeName={node['metadata']['name']}" for node in self.nodes[:1]]
        return [
            _Workload(
                item["metadata"]["name"], item["metadata"]["namespace"], item["spec"]["template"]["spec"]
            )
            for item in self._daemon_sets
        ] + [
            _Workload("", pod["metadata"]["namespace"], pod["spec"])
            for pod in self.reader.items("pods", *on_node)
            if "kubernetes.io/config.mirror" in pod["metadata"].get("annotations", {})
        ]

    def runs(self, *words: str) -> bool:
        """Returns whether the names of a system container, its image and its DaemonSet have all the words."""
        return any(
            all(
                re.search(rf"\b{it}\b", f"{name} {container['name']} {container.get('image')}")
                for it in words
            )
            for name, _, spec in self._workloads
            for container in spec["containers"]
        )

    def _containers(self, name: str) -> Iterator[tuple[Object, _Workload]]:
        """Yields each system container of this name, with its workload."""
        for workload in self._workloads:
            yield from ((it, workload) for it in workload.spec["containers"] if it["name"] == name)

    def flag(self, container: str, name: str) -> str:
        """Returns the value of a flag of a system container."""
        return next((container_flags(found).get(name, "") for found, _ in self._containers(container)), "")

    @cached_property
    def installation(self) -> Object:
        """The Deployment of weaveipam's controller."""
        return self.reader.get("deployment/weaveipam-controller")

    @cached_property
    def release(self) -> tuple[str, str]:
        """The name and namespace of weaveipam's Helm release."""
        notes = self.installation.get("metadata", {}).get("annotations", {})
        return notes.get("meta.helm.sh/release-name", ""), notes.get("meta.helm.sh/release-namespace", "")

    @cached_property
    def running_version(self) -> str:
        """The release of weaveipam's daemons, from Helm's label or else from the image's tag."""
        daemons = self.reader.get("daemonset/weaveipam")
        if not daemons.get("status", {}).get("currentNumberScheduled"):
            return ""
        image = daemons["spec"]["template"]["spec"]["containers"][0]["image"]
        tag = image.partition("@")[0].rpartition(":")[2]
        return str(daemons["metadata"].get("labels", {}).get("app.kubernetes.io/version", tag))

    @cached_property
    def has_built_in_flannel(self) -> bool:
        """Whether K3s runs Flannel in its own process."""
        return self.distribution == "k3s" and not self.server_flag("flannel-backend").endswith("none")

    @cached_property
    def pod_network(self) -> str:
        """The name of the pod network."""
        if self.installation:
            spec = self.installation["spec"]["template"]["spec"]
            if spec.get("hostNetwork") and "no-pod-network" not in container_flags(spec["containers"][0]):
                return "weaveipam"
        for name, word in POD_NETWORKS.items():
            if self.runs(word):
                return name
        if self.runs("kube-router") and is_true(self.flag("kube-router", "run-router") or "true"):
            return "kube-router"
        if self.has_built_in_flannel:
            return "Flannel"
        # A kubelet becomes ready only when the node has a CNI configuration.
        conditions = (entry for node in self.nodes for entry in node["status"].get("conditions", ()))
        is_ready = any((entry["type"], entry["status"]) == ("Ready", "True") for entry in conditions)
        return UNRECOGNIZED if is_ready else ""

    @cached_property
    def has_built_in_enforcer(self) -> bool:
        """Whether K3s enforces NetworkPolicies in its own process."""
        return self.distribution == "k3s" and not is_true(self.server_flag("disable-network-policy"))

    @cached_property
    def has_bundled_kube_router(self) -> bool:
        """Whether the kube-router of 0.13.0 is installed."""
        return bool(self.reader.get(f"daemonset/{KUBE_ROUTER}"))

    @cached_property
    def has_our_enforcer(self) -> bool:
        """Whether weaveipam's daemons enforce NetworkPolicies."""
        return bool(self.reader.get(f"clusterrolebinding/{ENFORCE_BINDING}"))

    @cached_property
    def other_enforcer(self) -> str:
        """The other enforcer of NetworkPolicies that weaveipam's DaemonSet declares."""
        metadata = self.reader.get("daemonset/weaveipam").get("metadata", {})
        return declared_enforcer(metadata.get("annotations", {}))

    @cached_property
    def policies(self) -> list[Object]:
        """The NetworkPolicies."""
        return self.reader.items("networkpolicies.networking.k8s.io", "--all-namespaces")

    @cached_property
    def pod_cidrs(self) -> list[Cidr]:
        """The cluster's pod CIDRs. kube-proxy's come last, because they may be wider."""
        if self.distribution == "openshift":
            spec = self.reader.get("networks.config.openshift.io/cluster").get("spec", {})
            return parse_cidrs(",".join(entry["cidr"] for entry in spec.get("clusterNetwork", ())))
        if self.distribution in {"k3s", "rke2"}:
            return parse_cidrs(self.server_flag("cluster-cidr") or PRESET_CIDRS[self.distribution])
        text = self.flag("kube-controller-manager", "cluster-cidr")
        cidrs = parse_cidrs(text or scalar_in(self._kubeadm_config, "podSubnet"))
        return cidrs or (self.proxy.cidrs if self.proxy else [])

    @cached_property
    def service_cidrs(self) -> list[Cidr]:
        """The CIDRs of cluster IPs. The ServiceCIDR API needs Kubernetes 1.33."""
        items = self.reader.items("servicecidrs.networking.k8s.io")
        return parse_cidrs(
            ",".join(cidr for item in items for cidr in item["spec"]["cidrs"])
            or self.flag("kube-apiserver", "service-cluster-ip-range")
            or self.server_flag("service-cidr")
            or scalar_in(self._kubeadm_config, "serviceSubnet")
        )

    @cached_property
    def proxy(self) -> KubeProxy | None:
        """The settings of kube-proxy, or None if it does not run or the API server does not show them."""
        if (flags := self._read_proxy_flags()) is None:
            return None
        return KubeProxy(
            flags.get("proxy-mode") or "default mode",  # planned to become nftables in Kubernetes 1.40
            parse_cidrs(flags.get("cluster-cidr", "")),
            flags.get("detect-local-mode") or "ClusterCIDR",
            is_true(flags.get("ipvs-strict-arp", "")),
        )

    def _read_proxy_flags(self) -> dict[str, str] | None:
        for container, (_, namespace, spec) in self._containers("kube-proxy"):
            flags = container_flags(container)
            if "config" not in flags:
                return flags
            file = flags["config"].rpartition("/")[2]
            names = (
                volume["configMap"]["name"] for volume in spec.get("volumes", ()) if "configMap" in volume
            )
            for name in names:
                if document := self.reader.config_map(name, f"--namespace={namespace}").get(file):
                    return {flag: scalar_in(document, key) for flag, key in _PROXY_KEYS.items()}
        if self.distribution != "k3s" or is_true(self.server_flag("disable-kube-proxy")):
            return None
        # An argument for the embedded kube-proxy that has dashes of its own looks like a flag of the server.
        flags = {flag: self.server_flag(flag) for flag in _PROXY_KEYS}
        flags["cluster-cidr"] = join_cidrs(self.pod_cidrs)
        flags |= container_flags(
            {"args": [f"--{text}" for text in self._server_flags.get("kube-proxy-arg", ())]}
        )
        return None if "config" in flags else flags

    @cached_property
    def cilium_config(self) -> dict[str, str]:
        """The settings of Cilium."""
        for item in self._daemon_sets:
            if any(it["name"] == "cilium-agent" for it in item["spec"]["template"]["spec"]["containers"]):
                return self.reader.config_map("cilium-config", f"--namespace={item['metadata']['namespace']}")
        return {}

    @cached_property
    def node_addresses(self) -> dict[str, str]:
        """The name of the Node that has each IP address or host name."""
        return {
            entry["address"]: node["metadata"]["name"]
            for node in self.nodes
            for entry in node["status"].get("addresses", ())
        }

    @cached_property
    def shared_node_addresses(self) -> dict[str, list[str]]:
        """The internal IPs that several running Nodes report, each with the names of those Nodes."""
        names: dict[str, list[str]] = {}
        for node in self.nodes:
            status = node["status"]
            conditions = {it["type"]: it["status"] for it in status.get("conditions", ())}
            internal = [it["address"] for it in status.get("addresses", ()) if it["type"] == "InternalIP"]
            if internal and conditions.get("Ready") != "Unknown":  # a dead node's address can be reused
                names.setdefault(internal[0], []).append(node["metadata"]["name"])
        return {address: nodes for address, nodes in names.items() if len(nodes) > 1}

    @cached_property
    def node_subnets(self) -> list[Cidr]:
        """The subnets that Calico has detected. Other node addresses are assumed to be in a /24 or /64."""
        notes = (node["metadata"].get("annotations", {}) for node in self.nodes)
        known = parse_cidrs(
            ",".join(it.get(f"projectcalico.org/IPv{n}Address", "") for it in notes for n in "46")
        )
        hosts = parse_cidrs(",".join(self.node_addresses))
        others = (host for host in hosts if not any(host[0] in subnet for subnet in known))
        return [*known, *dict.fromkeys(it.supernet(new_prefix={4: 24, 6: 64}[it.version]) for it in others)]

    @cached_property
    def control_plane_addresses(self) -> set[str]:
        """The virtual IPs of the API server, as far as kube-vip or kubeadm shows them."""
        found = {scalar_in(self._kubeadm_config, "controlPlaneEndpoint").partition(":")[0]}
        for settings in self._kube_vip_settings():
            if is_true(settings.get("cp_enable") or settings.get("controlplane", "")):
                found.update(
                    it for key in ("address", "vip_address", "vip") for it in settings.get(key, "").split(",")
                )
        return found - {"", *self.node_addresses}

    def _kube_vip_settings(self) -> Iterator[dict[str, str]]:
        """Yields the flags and the environment variables of each kube-vip container."""
        for found, _ in self._containers("kube-vip"):
            yield container_flags(found) | {it["name"]: it.get("value", "") for it in found.get("env", ())}

    @cached_property
    def has_service_pools(self) -> bool:
        """Whether weaveipam has a pool for Services, which can also be left from an earlier installation."""
        return any(pool["spec"].get("services") for pool in self.reader.items("weavepools.weaveipam.io"))

    @cached_property
    def metallb_controller(self) -> str:
        """The Deployment of MetalLB's controller as `NAMESPACE/NAME`, unless it is stopped."""
        return self._find_deployment("controller", "metallb")

    @cached_property
    def frr_k8s_namespace(self) -> str:
        """The namespace of FRR-K8s, or an empty string if it does not run."""
        for item in self._daemon_sets:
            images = (it["image"] for it in item["spec"]["template"]["spec"]["containers"])
            # OpenShift's images have only a digest, so the DaemonSet's name counts too.
            if any("frr-k8s" in name for name in (item["metadata"]["name"], *images)):
                return str(item["metadata"]["namespace"])
        return ""

    @cached_property
    def is_frr_k8s_outdated(self) -> bool:
        """Whether FRR-K8s is older than 0.0.18, which added the kind BGPSessionState."""
        crd = "customresourcedefinition/{}.frrk8s.metallb.io"
        if not self.reader.get(crd.format("frrconfigurations")):
            return False
        return not self.reader.get(crd.format("bgpsessionstates"))

    @cached_property
    def has_metallb_peers(self) -> bool:
        """Whether MetalLB is configured for BGP."""
        return bool(self.reader.items("bgppeers.metallb.io", "--all-namespaces"))

    @cached_property
    def purelb_allocator(self) -> str:
        """The Deployment of PureLB's allocator as `NAMESPACE/NAME`, unless it is stopped."""
        return self._find_deployment("allocator", "purelb")

    @cached_property
    def _deployments(self) -> list[Object]:
        return self.reader.items("deployments", "--all-namespaces")

    def _find_deployment(self, container_name: str, product: str) -> str:
        """Returns a running Deployment with this container, whose image or environment names the product."""
        for item in self._deployments:
            for container in item["spec"]["template"]["spec"]["containers"]:
                is_product = product in f"{container['image']} {container.get('env')}".lower()
                if item["spec"]["replicas"] and container["name"] == container_name and is_product:
                    return f"{item['metadata']['namespace']}/{item['metadata']['name']}"
        return ""

    @cached_property
    def load_balancers(self) -> list[str]:
        """The names of the other products that serve LoadBalancer Services."""
        is_bundled = self.distribution == "k3s" and "servicelb" not in self.server_flag("disable")
        kube_vip = (it.get("svc_enable") or it.get("services", "") for it in self._kube_vip_settings())
        has_lb_ipam = self.pod_network == "Cilium" and is_true(
            self.cilium_config.get("enable-lb-ipam", "true")
        )
        products = {
            # FRR-K8s is in MetalLB's registry too, but has no speaker.
            "MetalLB": self.runs("metallb", "speaker") or bool(self.metallb_controller),
            "PureLB": self.runs("lbnodeagent") or bool(self.purelb_allocator),
            "kube-vip": any(map(is_true, kube_vip)),
            "ServiceLB": is_bundled or is_true(self.server_flag("enable-servicelb")) or self.runs("svclb"),
            "Cilium's LB-IPAM": has_lb_ipam
            and bool(self.reader.items("ciliumloadbalancerippools.cilium.io")),
        }
        names = [name for name, is_present in products.items() if is_present]
        if names or self.installation:
            return names
        return [UNRECOGNIZED] if self._service_addresses.keys() - set(self.servicelb_leftovers) else []

    @cached_property
    def _service_addresses(self) -> dict[str, set[str]]:
        """The external addresses of each Service that has any, by `NAMESPACE/NAME`."""
        return {
            qualified_name(item): set(addresses)
            for item in self.reader.items("services", "--all-namespaces")
            if (addresses := status_addresses(item))
        }

    @cached_property
    def servicelb_leftovers(self) -> list[str]:
        """The Services that have a node IP as their external IP, as ServiceLB leaves them."""
        if self.distribution not in {"k3s", "rke2"}:
            return []
        return [name for name, found in self._service_addresses.items() if found & self.node_addresses.keys()]


def _marks(node: Object) -> set[str]:
    metadata, system = node["metadata"], node["status"]["nodeInfo"]["osImage"].partition(" ")[0]
    return {*metadata.get("labels", ()), *metadata.get("annotations", ()), system}


def parse_cidrs(text: str) -> list[Cidr]:
    """Returns the distinct CIDRs or addresses in a comma-separated list, and skips anything else."""
    cidrs = []
    for part in text.split(","):
        with suppress(ValueError):
            cidrs.append(ip_network(part.strip(), strict=False))
    return list(dict.fromkeys(cidrs))


def join_cidrs(cidrs: list[Cidr]) -> str:
    """Returns CIDRs as a comma-separated list."""
    return ",".join(map(str, cidrs))
