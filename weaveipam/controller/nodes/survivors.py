"""
Lists the daemons that remain after quorum loss, as an operator would for `peer remove --survivors`.

If half or more of the electors (voting members) are permanently lost, the others cannot form a quorum to
remove them. The removal can then only proceed with the consent of every remaining daemon, so it needs a
complete list of these *survivors*.

The lost electors may have admitted a member that no survivor knows. If the list omits that member, other
daemons take over addresses that it is still using. Such a member runs either on a Node or on a host outside
Kubernetes, so the list is complete only if all of the following hold:

- A daemon responds on every Node that may have one. That includes new Nodes, whose daemons respond even
  before they are admitted. It does not matter whether a Node is Ready, because its pods may run regardless.
- Every known identity either responds or is being removed.
- There is no sign of a member on a host outside Kubernetes.

A daemon that responds is a survivor even if its Node was deleted. An extra name is harmless, because it only
makes the removal wait for that daemon too.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from weaveipam.controller.nodes.removal import MemberInfo, NodeInfo, RemovalPlan, name_of


class Survivors(NamedTuple):
    """The remaining daemons, and the reasons why the list may be incomplete. All fields are sorted."""

    names: tuple[str, ...]
    """The names of the daemons that respond."""
    unresponsive_nodes: tuple[str, ...] = ()
    """The names of the Nodes that may have a daemon, but on which none responds."""
    unreachable: tuple[str, ...] = ()
    """The identities that are unreachable and are not being removed."""
    outside: tuple[str, ...] = ()
    """The names and name patterns of daemons that may run on hosts outside Kubernetes."""

    @property
    def is_complete(self) -> bool:
        """Whether `names` is known to include every remaining member."""
        return not (self.unresponsive_nodes or self.unreachable or self.outside)


def survivors_of(
    plan: RemovalPlan,
    members: Collection[MemberInfo],
    nodes: Collection[NodeInfo],
    gone: Collection[str],
    *,
    unbound: Collection[str] = (),
    patterns: Collection[str] = (),
) -> Survivors:
    """
    Returns the daemons that remain after a removal.

    Args:
        plan: The removal plan for these members and Nodes.
        members: The local daemon's membership view, including that daemon itself.
        nodes: All Nodes that may have a daemon. They must be listed after `members`, and not from a cache.
        gone: The identities that this removal includes, or whose removal has already begun.
        unbound: The identities that some controller has seen, but never on a Node.
        patterns: Glob patterns for the names of daemons on hosts outside Kubernetes.
    """
    reachable = {member.identity for member in members if member.is_reachable and not member.is_removed}
    names = set(map(name_of, reachable.difference(gone)))
    unbound_names = {name_of(identity) for identity in unbound if identity not in gone}
    return Survivors(
        names=tuple(sorted(names)),
        unresponsive_nodes=tuple(
            sorted(node.name for node in nodes if not node.is_out_of_service and node.name not in names)
        ),
        unreachable=tuple(identity for identity in plan.unreachable if identity not in gone),
        outside=tuple(sorted(unbound_names.difference(node.name for node in nodes).union(patterns))),
    )


def select_daemon_nodes(
    nodes: Collection[NodeInfo], with_pod: Collection[str], desired_count: int | None
) -> list[NodeInfo]:
    """
    Returns the Nodes that may have a daemon, omitting those that the DaemonSet skips, such as Windows nodes.

    All Nodes are returned unless the DaemonSet is known to have all its pods.

    Args:
        nodes: All Nodes.
        with_pod: The names of the Nodes that have a pod of the DaemonSet, in any state.
        desired_count: The number of Nodes that should have such a pod, or None if it is unknown.
    """
    daemon_nodes = [node for node in nodes if node.name in with_pod]
    return daemon_nodes if desired_count and len(daemon_nodes) >= desired_count else list(nodes)
