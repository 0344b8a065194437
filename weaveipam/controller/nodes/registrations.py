"""
Turns registrations, in which new daemons record their own Node, into bindings.

A *binding* ties a daemon's identity to the UID of its Node, so that the daemon can be removed when that Node
is deleted. The controller binds the daemons that it sees running, and a registration also covers a daemon
whose node vanished before any controller saw it. A registration becomes a binding only once the members know
the identity, because they cannot remove an unknown identity, and its binding would stay forever.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection

from weaveipam.controller.nodes.removal import Bindings, NodeInfo


def with_registered(bindings: Bindings, registered: Bindings, known: Collection[str]) -> Bindings:
    """Returns the bindings, extended by the registrations of `known` identities that have no binding yet."""
    return {**{identity: uid for identity, uid in registered.items() if identity in known}, **bindings}


class Registrations:
    """Decides which registrations stay in the ConfigMap."""

    def __init__(self, grace_s: float) -> None:
        self._grace_s = grace_s
        self._gone_since: dict[str, float] = {}
        """The time at which each registration's Node was first found missing, by identity."""

    def pending(
        self, registered: Bindings, bindings: Bindings, nodes: Collection[NodeInfo], now: float
    ) -> Bindings:
        """
        Returns the registrations that are not bindings yet, and should therefore be kept.

        A registration is dropped once its Node has been missing for the grace period.
        """
        uids = {node.uid for node in nodes}
        unbound = {identity: uid for identity, uid in registered.items() if identity not in bindings}
        gone = (identity for identity, uid in unbound.items() if uid not in uids)
        self._gone_since = {identity: self._gone_since.get(identity, now) for identity in gone}
        expired = {identity for identity, since in self._gone_since.items() if now >= since + self._grace_s}
        return {identity: uid for identity, uid in unbound.items() if identity not in expired}
