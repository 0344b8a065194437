"""Reads from a Node object whether it is cordoned."""

from __future__ import annotations

from weaveipam.kube.client import Object

DELETION_TAINTS = frozenset(("ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"))
"""Taints with which autoscalers announce that they will drain and delete a node."""

OUT_OF_SERVICE = "node.kubernetes.io/out-of-service"
"""The taint by which an operator confirms that a host is off."""


def taints_of(node: Object) -> set[str]:
    """The keys of the taints of a Node."""
    return {taint["key"] for taint in (node.get("spec") or {}).get("taints") or ()}


def is_cordoned(node: Object) -> bool:
    """Whether a Node may go soon: it is unschedulable, chosen by an autoscaler, or being deleted."""
    is_closed = (node.get("spec") or {}).get("unschedulable") or node["metadata"].get("deletionTimestamp")
    return bool(is_closed or taints_of(node) & DELETION_TAINTS)
