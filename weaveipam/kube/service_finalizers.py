"""
The finalizers that other load balancers leave on Services.

Nothing removes such a finalizer once its load balancer is uninstalled, so a deleted Service stays, and keeps
its address. We do not remove it either, because the load balancer may still be running.
"""

from __future__ import annotations

import json

from weaveipam.kube.client import Object

_FINALIZERS = (
    "service.kubernetes.io/load-balancer-cleanup",  # every cloud provider, including K3s's and kube-vip's
    "svccontroller.k3s.cattle.io/daemonset",  # older releases of K3s
)


def leftover_finalizers(service: Object) -> list[str]:
    """Returns the finalizers of other load balancers that a Service has."""
    return [name for name in service["metadata"].get("finalizers") or () if name in _FINALIZERS]


def removal_command(service: Object) -> str:
    """Returns the command that removes a Service's `leftover_finalizers`, and keeps its other finalizers."""
    metadata = service["metadata"]
    patch = {"metadata": {"$deleteFromPrimitiveList/finalizers": leftover_finalizers(service)}}
    text = json.dumps(patch, separators=(",", ":"))
    return f"kubectl -n {metadata['namespace']} patch service {metadata['name']} -p '{text}'"
