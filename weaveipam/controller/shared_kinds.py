"""
Informer sources and labels that several controllers share.

Controllers that use the same source share one watch, so each source keeps every field that any of them needs.
"""

from __future__ import annotations

from weaveipam.config.cluster_facts import EXCLUDED, K3S_ARGUMENTS
from weaveipam.kube.client import NAMESPACES, NODES, Object
from weaveipam.kube.informer import Source
from weaveipam.kube.objects import only_identity

OWN_LABELS = {"app.kubernetes.io/name": "weaveipam-controller"}
"""The labels of the objects in which the controller stores its state. They match the manifests."""

DAEMON_PODS = "app.kubernetes.io/name=weaveipam"
"""The label selector for the pods of the DaemonSet."""

_NODE_KEYS = ("weaveipam.io/", K3S_ARGUMENTS, EXCLUDED)
_CONDITIONS = ("Ready", "NetworkUnavailable")


def _strip_namespace(item: Object) -> Object:
    stripped = only_identity(item)
    stripped["metadata"] |= {key: item["metadata"].get(key) or {} for key in ("labels", "annotations")}
    return stripped


def _strip_node(item: Object) -> Object:
    """Strips a Node to the fields in use. The rest, mostly images, would waste memory in a large cluster."""
    stripped, spec, status = only_identity(item), item.get("spec") or {}, item.get("status") or {}
    for field in ("annotations", "labels"):
        entries = (item["metadata"].get(field) or {}).items()
        stripped["metadata"][field] = {key: text for key, text in entries if key.startswith(_NODE_KEYS)}
    stripped["spec"] = {key: spec.get(key) for key in ("unschedulable", "taints")}
    conditions = [
        {"type": condition["type"], "status": condition["status"]}
        for condition in status.get("conditions") or ()
        if condition["type"] in _CONDITIONS
    ]
    return {**stripped, "status": {"addresses": status.get("addresses") or [], "conditions": conditions}}


ALL_NAMESPACES = Source(NAMESPACES, _strip_namespace)
ALL_NODES = Source(NODES, _strip_node)
