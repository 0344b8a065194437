"""Runs the real MetalLB, from supplied binaries, on a test cluster."""

from __future__ import annotations

from typing import Any

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.metallb import BINARIES, NAMESPACE, definitions, layer2_pool, make_object
from support.kubernetes_page import User
from support.product_images import load_image
from support.supplied import supplied

_IMAGE = "registry.example.org/metallb/all:test"
_FIELDS = {"NODE": "spec.nodeName", "POD": "metadata.name", "IP": "status.podIP"}
_SPEAKER = """
echo 0123456789abcdef > /dev/shm/secretkey
exec metallb-speaker --namespace metallb-system --node-name $NODE --pod-name $POD --ignore-exclude-lb \
  --ml-bindaddr $IP --ml-labels component=speaker --ml-secret-key-path /dev/shm
"""
_CONTROLLER = "exec metallb-controller --namespace metallb-system --pod-name $POD --webhook-mode disabled"


def install_metallb(user: User, addresses: str) -> None:
    """Installs MetalLB with one layer 2 pool and without its webhook. Control plane nodes announce too."""
    load_image(user, _IMAGE, [supplied(name) for name in BINARIES])
    workload.apply(user.cluster, definitions())
    user.repeat("kubectl wait --for condition=Established crd --all")
    user.run(f"kubectl create namespace {NAMESPACE}")
    account = f"--serviceaccount {NAMESPACE}:default"
    user.run(f"kubectl create clusterrolebinding metallb --clusterrole cluster-admin {account}")
    objects = [
        *layer2_pool(addresses),
        _workload("Deployment", "controller", _CONTROLLER),
        _workload("DaemonSet", "speaker", _SPEAKER),
    ]
    workload.apply(user.cluster, objects)
    user.run(f"kubectl -n {NAMESPACE} rollout status deployment,daemonset --timeout 5m")


def _workload(kind: str, name: str, script: str) -> dict[str, Any]:
    labels = {"app": "metallb", "component": name}
    container = {
        "name": name,
        "image": _IMAGE,
        "command": ["sh", "-euc", script],
        "env": [
            {"name": key, "valueFrom": {"fieldRef": {"fieldPath": path}}} for key, path in _FIELDS.items()
        ],
        "readinessProbe": {"tcpSocket": {"port": 9120}, "initialDelaySeconds": 10, "periodSeconds": 2},
    }
    pod = {"hostNetwork": name == "speaker", "terminationGracePeriodSeconds": 2, "containers": [container]}
    template = {"metadata": {"labels": labels}, "spec": pod}
    return make_object("apps/v1", kind, name, {"selector": {"matchLabels": labels}, "template": template})
