"""Runs the real PureLB, from supplied binaries, on a test cluster."""

from __future__ import annotations

from typing import Any

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.base_image import BUSYBOX
from support.add_on import crd
from support.kubernetes_page import User
from support.product_images import load_image
from support.supplied import supplied

BINARIES = ("purelb-allocator", "purelb-lbnodeagent")
NAMESPACE = "purelb-system"
_IMAGE = "registry.example.org/purelb/all:test"
_ADD_DEVICE = "ip link show kube-lb0 || ip link add kube-lb0 type bridge"
"""Some kernels have no dummy devices, and PureLB accepts an existing device of any type."""


def install_purelb(user: User, groups: dict[str, dict[str, Any]]) -> None:
    """Installs PureLB with these group specs, without its BGP speaker. Its CRDs have no schemas."""
    load_image(user, _IMAGE, [supplied(name) for name in BINARIES])
    definitions = [crd("purelb.io", "v2", it, f"{it.lower()}s") for it in ("ServiceGroup", "LBNodeAgent")]
    definitions[0]["spec"]["versions"][0]["subresources"] = {"status": {}}
    workload.apply(user.cluster, definitions)
    user.repeat("kubectl wait --for condition=Established crd --all")
    user.run(f"kubectl create namespace {NAMESPACE}")
    account = f"--serviceaccount {NAMESPACE}:default"
    user.run(f"kubectl create clusterrolebinding purelb --clusterrole cluster-admin {account}")
    interfaces = {"local": {"localInterface": "default", "dummyInterface": "kube-lb0"}}
    objects = [
        *(_make_object("purelb.io/v2", "ServiceGroup", name, spec) for name, spec in groups.items()),
        _make_object("purelb.io/v2", "LBNodeAgent", "default", interfaces),
        _workload("Deployment", "allocator"),
        _workload("DaemonSet", "lbnodeagent"),
    ]
    workload.apply(user.cluster, objects)
    user.run(f"kubectl -n {NAMESPACE} rollout status deployment,daemonset --timeout 5m")


def _make_object(version: str, kind: str, name: str, spec: object) -> dict[str, Any]:
    metadata = {"name": name, "namespace": NAMESPACE}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}


def _workload(kind: str, name: str) -> dict[str, Any]:
    labels = {"app": "purelb", "component": name}
    container = {
        "name": name,
        "image": _IMAGE,
        "command": [f"purelb-{name}"],
        "env": [
            {"name": "DEFAULT_ANNOUNCER", "value": "PureLB"},
            {"name": "PURELB_NAMESPACE", "value": NAMESPACE},
            {"name": "PURELB_NODE_NAME", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}},
        ],
        "securityContext": {"capabilities": {"add": ["NET_ADMIN", "NET_RAW"]}},
    }
    pod: dict[str, Any] = {"containers": [container]}
    if kind == "DaemonSet":
        device = container | {"name": "device", "image": BUSYBOX, "command": ["sh", "-c", _ADD_DEVICE]}
        pod |= {"hostNetwork": True, "initContainers": [device]}
    template = {"metadata": {"labels": labels}, "spec": pod}
    return _make_object("apps/v1", kind, name, {"selector": {"matchLabels": labels}, "template": template})
