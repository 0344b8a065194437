"""Finds the unreachable members that a scale-down explains, and that the controller is about to remove."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence

from weaveipam.core.protocol.requests.status import MemberView
from weaveipam.core.protocol.values import MemberState
from weaveipam.daemon.kubernetes.check.nodes import INSPECTED_MAX, get_node
from weaveipam.daemon.kubernetes.check.object_helpers import get_or_none
from weaveipam.kube.client import ANY_VERSION, CONFIG_MAPS, NODES, Client, Object
from weaveipam.kube.discovery import NODE_BINDINGS, REGISTERED
from weaveipam.kube.node import is_terminating

REMOVAL_S = 180.0
"""Seconds from a host's shutdown within which its Node is deleted, and the controller removes its daemon."""


async def read_departing(client: Client, members: Sequence[MemberView]) -> set[str]:
    """
    Returns the members that went down recently, and whose Node is deleted or marked for deletion.

    API client errors propagate.
    """
    down = {
        member.peer.name: str(member.peer)
        for member in members
        if member.state is not MemberState.ALIVE and member.seconds_in_state < REMOVAL_S
        if member.owned or not member.removed
    }
    nodes = {node["name"]: node for node in await _read_nodes(client, down) if node["name"] in down}
    departing = {name for name, node in nodes.items() if node["is_terminating"]}
    if without_node := down.keys() - nodes.keys():
        # A host outside Kubernetes has no Node either, but nothing will remove its daemon.
        bound = await _read_bound_identities(client)
        departing.update(name for name in without_node if down[name] in bound)
    return departing


async def _read_nodes(client: Client, names: Collection[str]) -> list[Object]:
    """Returns at least those of the named Nodes that exist, with a bounded number of requests."""
    if len(names) > INSPECTED_MAX:
        return (await client.listing(NODES, keep=_reduce_node, since=ANY_VERSION)).items
    nodes = await asyncio.gather(*(get_node(client, name) for name in names))
    return [_reduce_node(node) for node in nodes if node]


def _reduce_node(node: Object) -> Object:
    return {"name": node["metadata"]["name"], "is_terminating": is_terminating(node)}


async def _read_bound_identities(client: Client) -> set[str]:
    """Returns the identities that the controller knows to have run on a Node."""
    stored = await get_or_none(client, CONFIG_MAPS, NODE_BINDINGS, client.access.namespace) or {}
    data = stored.get("data") or {}
    bound = {line.partition(" ")[0] for line in data.get("bindings", "").splitlines()}
    return bound | {identity for key, identity in data.items() if key.startswith(REGISTERED)}
