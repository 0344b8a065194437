"""Determines from a Node object whether the node is cordoned, about to be deleted, or without a network."""

from __future__ import annotations

from weaveipam.kube.client import Object
from weaveipam.kube.objects import condition_of

DELETION_TAINTS = frozenset(
    (
        "ToBeDeletedByClusterAutoscaler",
        "karpenter.sh/disrupted",
        "karpenter.sh/disruption",  # before Karpenter 1.0
        "cloud.google.com/impending-node-termination",
    )
)
"""
The taints that autoscalers and cloud providers set before deleting a node, possibly without cordoning it.

`DeletionCandidateOfClusterAutoscaler` is not included, because such a node still gets pods and is often kept.
"""

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
"""The taint with which an operator confirms that a node is powered off."""


def taints_of(node: Object) -> set[str]:
    """Returns the keys of a Node's taints."""
    return {taint["key"] for taint in (node.get("spec") or {}).get("taints") or ()}


def is_terminating(node: Object) -> bool:
    """Returns whether a Node is being deleted, or is tainted for deletion."""
    return bool(node["metadata"].get("deletionTimestamp") or taints_of(node) & DELETION_TAINTS)


def is_network_unavailable(node: Object) -> bool:
    """Returns whether a Node has the condition `NetworkUnavailable`."""
    return condition_of(node, "NetworkUnavailable").get("status") == "True"


def is_cordoned(node: Object) -> bool:
    """Returns whether a Node may soon be removed, because it is unschedulable or terminating."""
    return bool((node.get("spec") or {}).get("unschedulable")) or is_terminating(node)
