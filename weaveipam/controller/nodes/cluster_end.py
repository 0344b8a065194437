"""
Detects that a cluster of daemons has ended because all its Kubernetes Nodes were deleted.

This happens when a Kubernetes cluster hibernates, or a node pool is scaled to zero and back. No host has a
member's data any more, so the new daemons would wait forever to join the old cluster.

By deleting a Node, an operator confirms that its host is powered off. The cluster has ended only if that is
confirmed for every member, so all of the following must hold for the whole grace period:

- The ConfigMaps `weaveipam-cluster` and `weaveipam-nodes` describe the same cluster.
- At least one member was bound to a Node (see `bindings`), and no Node with any of those UIDs exists.
- Every member that a controller has seen was bound, because others may run on hosts outside Kubernetes.

A member that joined while no controller was running may have been missed. So the controller does not just
clear `weaveipam-cluster`, but records the ID of the ended cluster in it. The next cluster then forms only
after *every* daemon that the DaemonSet should run has reported that it belongs to no cluster
(`weaveipam.daemon.kubernetes.formation`). A daemon that is still a member writes its cluster ID back.

This module performs no I/O.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from weaveipam.controller.nodes.bindings import NodesConfigMap
from weaveipam.controller.nodes.removal import GRACE_S, Bindings, MemberInfo, NodeInfo
from weaveipam.kube.events import Event


def find_unbound(
    members: Collection[MemberInfo], bindings: Bindings, before: Collection[str] = ()
) -> tuple[str, ...]:
    """
    Returns the sorted identities of members whose name has no binding. They may run outside Kubernetes.

    Args:
        members: One daemon's membership view, which is incomplete if that daemon has just joined.
        bindings: The bindings of all members.
        before: The previous result, which supplies the members that are missing from the view.
    """
    names = {identity.partition("#")[0] for identity in bindings}
    departed = {member.identity for member in members if member.state == "left" or member.is_removed}
    known = {member.identity for member in members}.union(before) - departed
    return tuple(sorted(identity for identity in known if identity.partition("#")[0] not in names))


class ClusterEndDetector:
    """Tracks whether the conditions for the end of a cluster hold, and since when."""

    def __init__(self, grace_s: float = GRACE_S) -> None:
        self._grace_s = grace_s
        self._cluster = ""
        self._since = math.inf

    def seems_ended(
        self,
        cluster: str,
        stored: NodesConfigMap,
        nodes: Collection[NodeInfo],
        now: float,
    ) -> bool:
        """
        Returns whether all conditions hold now. `is_due` reports whether they have held long enough.

        Args:
            cluster: The cluster ID in the `weaveipam-cluster` ConfigMap, or an empty string if it has none.
            stored: The content of the `weaveipam-nodes` ConfigMap.
            nodes: All Nodes, listed after the two ConfigMaps were read.
            now: The monotonic time, in seconds.
        """
        uids = {node.uid for node in nodes}
        all_bound = bool(cluster and cluster == stored.cluster and stored.bindings and not stored.unbound)
        if not all_bound or not uids.isdisjoint(stored.bindings.values()):
            self._since = math.inf
            return False
        if self._since == math.inf or self._cluster != cluster:
            self._cluster, self._since = cluster, now
        return True

    def is_due(self, now: float) -> bool:
        """Returns whether the conditions have held for the whole grace period."""
        return now >= self._since + self._grace_s


def ended_event(cluster: str) -> Event:
    """Returns the event that informs operators that a cluster has ended."""
    return Event(
        "ClusterOver",
        f"all nodes of the cluster {cluster} were deleted, so the daemons of new nodes form a new cluster",
        is_warning=False,
    )
