"""The pods for a run's checks: small web servers with a probe, spread over the nodes, behind a Service."""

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
    Creates this many pods and their Service, and returns at once.

    Raises:
        CannotStartError: the API server refuses.
    """
    apply(cluster, [_deployment(pods_count), _service()])


def has(pod: str) -> bool:
    """Whether a pod, named with its namespace, is one of these."""
    return pod.startswith(f"default/{NAME}-")


def apply(cluster: Cluster, documents: list[dict[str, Any]]) -> None:
    """Applies objects; errors as of `start`."""
    text = json.dumps({"apiVersion": "v1", "kind": "List", "items": documents})
    response = cluster.control.kubectl(["apply", "--filename=-"], text=text)
    if response.returncode != 0:
        raise CannotStartError(f"kubectl apply: {response.stderr.strip()}")


def sticky_pod(name: str, node: str) -> dict[str, Any]:
    """A pod on a certain node, whose address belongs to its name."""
    pod = idle_pod(name, node)
    pod["metadata"]["annotations"] = {"weaveipam.io/sticky": "true"}
    return pod


def idle_pod(name: str, node: str) -> dict[str, Any]:
    """A pod on a certain node, which only sleeps."""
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
