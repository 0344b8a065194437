"""The test workload: small web servers with a readiness probe, spread over the nodes, behind a Service."""

from __future__ import annotations

import json
from typing import Any

from simulations.testbeds.kubernetes.base_image import BUSYBOX
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.programs import CannotStartError

NAME = "web"
PORT = 8080
SERVICE_PORT = 80
_SERVER = f"mkdir -p /www; hostname > /www/index.html; exec httpd -f -p {PORT} -h /www"


def start(cluster: Cluster, pods_count: int) -> None:
    """
    Creates or scales the workload's Deployment and Service, without waiting for the pods.

    Raises:
        CannotStartError: the API server rejected the objects.
    """
    apply(cluster, [_deployment(pods_count), _service()])


def has(pod: str) -> bool:
    """Returns whether a pod, given as `NAMESPACE/NAME`, belongs to the workload."""
    return pod.startswith(f"default/{NAME}-")


def apply(cluster: Cluster, documents: list[dict[str, Any]]) -> None:
    """Applies objects with `kubectl apply`. Raises `CannotStartError` if they are rejected."""
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": documents})
    response = cluster.control.kubectl(["apply", "--filename=-"], text=text)
    if response.returncode != 0:
        raise CannotStartError(f"kubectl apply: {response.stderr.strip()}")


def sticky_pod(name: str, node: str) -> dict[str, Any]:
    """Returns the manifest for an idle pod on the given node, with a sticky address."""
    pod = idle_pod(name, node)
    pod["metadata"]["annotations"] = {"weaveipam.io/sticky": "true"}
    return pod


def idle_pod(name: str, node: str) -> dict[str, Any]:
    """Returns the manifest for a pod that runs on the given node and only sleeps."""
    container = {"name": "idle", "image": BUSYBOX, "imagePullPolicy": "Never", "command": ["sleep", "86400"]}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"nodeName": node, "terminationGracePeriodSeconds": 0, "containers": [container]},
    }


def _deployment(pods_count: int) -> dict[str, Any]:
    labels = {"app": NAME}
    container = {
        "name": "server",
        "image": BUSYBOX,
        "imagePullPolicy": "Never",
        "command": ["/bin/sh", "-c", _SERVER],
        "readinessProbe": {"httpGet": {"path": "/", "port": PORT}, "periodSeconds": 1},
    }
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": labels},
    }
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": NAME, "namespace": "default"},
        "spec": {
            "replicas": pods_count,
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {
                    "terminationGracePeriodSeconds": 0,
                    "topologySpreadConstraints": [spread],
                    "containers": [container],
                },
            },
        },
    }


def _service() -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": NAME, "namespace": "default"},
        "spec": {"selector": {"app": NAME}, "ports": [{"port": SERVICE_PORT, "targetPort": PORT}]},
    }
