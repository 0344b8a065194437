"""
Facts about Kubernetes and kube-proxy that the daemon, `check` and `kubectl weaveipam preflight` share.

This module is part of the kubectl plugin's script, so it must run on Python 3.9 without dependencies.
"""

from __future__ import annotations

TEMPLATE_LABEL = "weaveipam.io/template"
"""A label that no node has. An FRRConfiguration whose `nodeSelector` requires it is a BGP template."""
EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
"""The label of the nodes that announce no Service address."""
ENFORCED_BY = "weaveipam.io/policies-enforced-by"
"""An annotation on weaveipam's DaemonSet, which declares that another program enforces NetworkPolicies."""
KUBE_ROUTER = "weaveipam-network-policy"
"""
The DaemonSet and the RBAC objects of the kube-router that 0.13.0 installed.

deploy/presets/network-policy sets `ENFORCED_BY` to this name, which therefore declares no other program.
"""
ENFORCE_BINDING = "weaveipam-enforce"
"""The ClusterRoleBinding in deploy/presets/network-policy. The daemons enforce policies while it exists."""
RELEASES, RELEASES_KEY = "weaveipam-service-releases", "releases"
"""The ConfigMap and its key, which list the addresses that Services have recently released."""
K3S_ARGUMENTS = "k3s.io/node-args"
"""The annotation in which K3s lists the flags with which it runs on a Node."""
HEALTH_PORT = 10256
"""The default port of kube-proxy's health endpoints."""
OPENSHIFT_HEALTH_PORT = 10255
"""That port on OpenShift. Elsewhere it can be the kubelet's read-only port, which has no `/livez`."""
NO_STRICT_ARP = (
    (
        "kube-proxy runs in IPVS mode without strictARP, so every node answers ARP for the addresses of "
        "Services, and connections break when a client switches nodes."
    ),
    "Set ipvs.strictARP to true and restart kube-proxy.",
)
INSTALL_MODULES = (
    "weaveipam needs the kernel modules nft_compat and xt_*.",
    "On RHEL, Rocky Linux and AlmaLinux 10, install them with `dnf install kernel-modules-extra-$(uname -r)`",
)
NO_POD_CIDR = (
    "kube-proxy has no pod CIDR, so pods reach the external address of a Service with "
    "externalTrafficPolicy: Local only from nodes that have one of its endpoints."
)


def how_to_configure_proxy(flag: str, distribution: str = "") -> tuple[str, ...]:
    """
    Returns instructions for changing a setting of kube-proxy.

    Args:
        flag: The setting as a flag without dashes, such as `cluster-cidr=10.244.0.0/16`.
        distribution: If empty, the instructions cover the common distributions.
    """
    kubeadm = (
        "With kubeadm: kubectl -n kube-system edit configmap kube-proxy && "
        "kubectl -n kube-system rollout restart daemonset kube-proxy"
    )
    rancher = f"With K3s or RKE2, restart each node's service with --kube-proxy-arg={flag}"
    talos = "With Talos, change the machine configuration, and run talosctl upgrade-k8s"
    known = {"kubeadm": kubeadm, "k3s": rancher, "rke2": rancher, "talos": talos}
    return (known[distribution],) if distribution in known else (f"{kubeadm}.", rancher)


def declared_enforcer(annotations: dict[str, str]) -> str:
    """Returns the other enforcer that the annotations of weaveipam's DaemonSet declare, or ""."""
    name = annotations.get(ENFORCED_BY, "")
    return "" if name == KUBE_ROUTER else name


def explain_shared_address(address: str, nodes: str) -> str:
    """Returns the cause and the fix for nodes whose kubelets report the same address."""
    return (
        f"{nodes} all have the address {address}, so their daemons cannot reach each other. Start each "
        "kubelet with --node-ip and an address at which the other nodes reach it"
    )
