"""
Detects that a cluster of daemons has ended because all its Kubernetes nodes were deleted.

This happens after a hibernation, or when a node pool is scaled to zero and back: no host has the data of a
member, and new daemons wait for a member in vain.  This module has no I/O.

By deleting a Node, an operator confirms that its host is off.  A cluster has ended only if that is true for
every member.  So all of this must hold for the whole grace time:

- The ConfigMaps `weaveipam-cluster` and `weaveipam-nodes` are about the same cluster.
- At least one member was bound to a Node, and none of these Nodes exists, by UID.
- Every member that a controller has seen was bound.  Others may run on hosts outside Kubernetes.

A controller may have missed a member that joined while no controller was running.  Therefore the object is
not just emptied: it names the ended cluster. Then the next one is formed only after *every* daemon that the
DaemonSet wants has said that it belongs to none (`weaveipam.daemon.kubernetes.formation`).  If one of them
is a member, it writes its cluster into the object again.
"""

from __future__ import annotations

import math
from collections.abc import Collection

from weaveipam.controller.nodes.bindings import NodesConfigMap
from weaveipam.controller.nodes.removal import GRACE_S, Bindings, MemberInfo, NodeInfo
from weaveipam.kube.events import Event


def unbound(
    members: Collection[MemberInfo], bindings: Bindings, before: Collection[str] = ()
) -> tuple[str, ...]:
    """
    Members without a binding of any daemon of their name, sorted. They may run on hosts outside Kubernetes.

    Args:
        members: As a daemon sees them. A daemon that has just joined does not know all.
        bindings: Of all members.
        before: The last result.
    """
    names = {identity.partition("#")[0] for identity in bindings}
    over = {member.identity for member in members if member.state == "left" or member.is_removed}
    known = {member.identity for member in members}.union(before) - over
    return tuple(sorted(identity for identity in known if identity.partition("#")[0] not in names))


class ClusterEndDetector:
    """Checks whether the previous cluster has ended, and since when all conditions hold."""

    def __init__(self, grace_s: float = GRACE_S) -> None:
        self._grace_s = grace_s
        self._cluster = ""
        self._since = math.inf

    def seems_over(
        self,
        cluster: str,
        stored: NodesConfigMap,
        nodes: Collection[NodeInfo],
        now: float,
    ) -> bool:
        """
        Whether all conditions hold. `is_due` says whether they held for long enough.

        Args:
            cluster: The id of the cluster in the API server; empty if there is none.
            stored: The Nodes of members, as last stored.
            nodes: All nodes, listed after the others were read.
            now: Monotonic, in seconds.
        """
        uids = {node.uid for node in nodes}
        is_over = bool(cluster and cluster == stored.cluster and stored.bindings and not stored.unbound)
        if not is_over or not uids.isdisjoint(stored.bindings.values()):
            self._since = math.inf
            return False
        if self._since == math.inf or self._cluster != cluster:
            self._cluster, self._since = cluster, now
        return True

    def is_due(self, now: float) -> bool:
        """Whether the grace time is over too."""
        return now >= self._since + self._grace_s


def ended_event(cluster: str) -> Event:
    """The message for operators that a cluster has ended."""
    return Event(
        "ClusterOver",
        f"all nodes of the cluster {cluster} were deleted, so the daemons of new nodes begin a new one",
        is_warning=False,
    )
