"""
Records which Node a daemon runs on, in the controller's ConfigMap `weaveipam-nodes`.

When a Node is deleted, the controller removes its daemon from the cluster. But a cluster can also have
members outside Kubernetes, which have no Node either, so the controller removes only daemons that it knows to
have run on a Node. It could miss a Node that is created and deleted while no controller is running, so each
daemon also registers itself.

A daemon registers whenever its Node or its identity is new. Both cases are needed, because a removed host
that returns first gets a new Node, and only afterwards a new identity.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from ring.ring import Peer
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.core.retry import Retry
from weaveipam.daemon.kubernetes.formation import CHECK_S, PAUSE_S, REVIEW_S
from weaveipam.errors import ConfigError
from weaveipam.kube.client import CONFIG_MAPS, NODES, ApiError, Client, ForbiddenError, NotFoundError
from weaveipam.kube.discovery import NODE_BINDINGS, REGISTERED


async def keep_registered(client: Client, last_uid: str, ask: Ask) -> None:
    """
    Registers the daemon at startup and after each change of its identity, until cancelled.

    Args:
        client: The API client.
        last_uid: The UID that the Node had at the previous start, or "" if there was none.
        ask: Sends a request to the daemon's node.
    """
    poll, me = Retry(PAUSE_S, CHECK_S), None
    while True:
        if isinstance(node := await ask(GetFormationStatus()), FormationStatus) and node.peer != me:
            me = node.peer
            await register_node(client, me, last_uid)
        last_uid = ""  # the previous registration covers only the identity with which the daemon started
        await asyncio.sleep(poll.pause_s)
        poll.slow_down()


async def register_node(client: Client, me: Peer, known_uid: str) -> None:
    """Registers the daemon unless the Node's UID is `known_uid`. Retries while the API server is down."""
    retry = Retry(PAUSE_S, REVIEW_S)
    while True:
        with suppress(ApiError, ConfigError):  # other tasks report an unreachable API server
            try:
                uid = (await client.get(NODES, me.name))["metadata"]["uid"]
                if uid != known_uid:
                    change = {"data": {REGISTERED + uid: str(me)}}
                    await client.patch(CONFIG_MAPS, NODE_BINDINGS, change, client.access.namespace)
            except (ForbiddenError, NotFoundError):
                if retry.pause_s >= REVIEW_S:
                    return  # no controller runs, or the role lacks the permission
            else:
                return
        await asyncio.sleep(retry.pause_s)
        retry.slow_down()
