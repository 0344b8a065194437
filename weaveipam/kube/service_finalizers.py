"""
The finalizers that other load balancers leave on Services.

Nothing removes such a finalizer once its load balancer is uninstalled, so a deleted Service stays, and keeps
its address. Only the user can have it removed, because the load balancer may still be running.

This module is part of the kubectl plugin's script, so it must run on Python 3.9 without dependencies.
"""

from __future__ import annotations

from typing import Any

_FINALIZERS = (
    "service.kubernetes.io/load-balancer-cleanup",  # every cloud provider, including K3s's and kube-vip's
    "svccontroller.k3s.cattle.io/daemonset",  # older releases of K3s
)


def leftover_finalizers(service: dict[str, Any]) -> list[str]:
    """Returns the finalizers of other load balancers that a Service has."""
    return [name for name in service["metadata"].get("finalizers") or () if name in _FINALIZERS]


def removal_command(service: dict[str, Any]) -> str:
    """Returns the command that removes a Service's `leftover_finalizers`, and keeps its other finalizers."""
    metadata = service["metadata"]
    return f"kubectl weaveipam take-over {metadata['namespace']}/{metadata['name']}"
