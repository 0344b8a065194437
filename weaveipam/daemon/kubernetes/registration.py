"""
Records which Node a daemon runs on, in the controller's ConfigMap `weaveipam-nodes`.

When a Node is deleted, the controller removes its daemon from the cluster. But a cluster can also have
members outside Kubernetes, which have no Node either, so the controller removes only daemons that it knows to
have run on a Node. It could miss a Node that is created and deleted while no controller is running, so each
daemon also registers itself.

A daemon registers whenever its Node or its identity is new. Both cases are needed, because a removed host
that returns first gets a new Node, and only afterwards a new identity.

In a large cluster, an installation would make every node write the same object. Daemons there leave the work
to the controller, and register only while it has no leader, at a limited rate.
"""

from __future__ import annotations

import asyncio
import random
from contextlib import suppress

from ring.ring import Peer
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.core.retry import Retry
from weaveipam.daemon.kubernetes.check.controller import read_controller
from weaveipam.daemon.kubernetes.formation import CHECK_S, PAUSE_S, REVIEW_S
from weaveipam.errors import ConfigError
from weaveipam.kube.client import CONFIG_MAPS, NODES, ApiError, Client, ForbiddenError, NotFoundError
from weaveipam.kube.discovery import NODE_BINDINGS, REGISTERED, Discovery
from weaveipam.system.clock import Backoff

SMALL_CLUSTER_MAX = 20
"""The most nodes with which each daemon registers immediately."""
SPREAD_S = 1.0
"""The mean seconds between two registrations if all daemons of a large cluster are new."""
NOTICE_S = 15.0
"""Seconds within which a leading controller notices a new member."""
DENIED_ATTEMPTS_MAX = 7
"""How often a registration is attempted while the ConfigMap or the permission is missing."""


class Registration:
    """
    Registers the daemon at startup and after each change of its identity.

    Args:
        client: The API client.
        ask: Sends a request to the daemon's node.
        last_uid: The Node's UID at the previous start, or "" at the first.
        time_scale: The factor by which the waits in a large cluster are multiplied.
    """

    def __init__(self, client: Client, ask: Ask, last_uid: str, time_scale: float = 1.0) -> None:
        self._client = client
        self._ask = ask
        self._last_uid = last_uid
        self._time_scale = time_scale

    async def run(self) -> None:
        """Runs until cancelled."""
        poll, me = Retry(PAUSE_S, CHECK_S), None
        while True:
            if isinstance(node := await self._ask(GetFormationStatus()), FormationStatus) and node.peer != me:
                me = node.peer
                await self._register(me, self._last_uid)
            self._last_uid = ""  # that registration covers only the identity with which the daemon started
            await asyncio.sleep(poll.pause_s)
            poll.slow_down()

    async def _register(self, me: Peer, known_uid: str) -> None:
        """Registers the daemon unless the Node's UID is `known_uid`. Retries while the API server is down."""
        client, backoff, denials = self._client, Backoff(PAUSE_S, REVIEW_S), 0
        while denials < DENIED_ATTEMPTS_MAX:
            with suppress(ApiError, ConfigError):  # other tasks report an unreachable API server
                try:
                    uid = (await client.get(NODES, me.name))["metadata"]["uid"]
                    if uid != known_uid and await self._wait_for_turn():
                        change = {"data": {REGISTERED + uid: str(me)}}
                        await client.patch(CONFIG_MAPS, NODE_BINDINGS, change, client.access.namespace)
                except (ForbiddenError, NotFoundError):  # no controller is installed, or the role is outdated
                    denials += 1
                else:
                    return
            await asyncio.sleep(backoff.next_s())

    async def _wait_for_turn(self) -> bool:
        """Waits until this daemon may write, and returns whether that is still necessary."""
        nodes = await Discovery(self._client).count_agents() or 0
        if nodes <= SMALL_CLUSTER_MAX:
            return True
        while not (await self._is_member()):  # noqa: ASYNC110 - the node has no signal
            await asyncio.sleep(CHECK_S * self._time_scale)
        await asyncio.sleep((NOTICE_S + random.uniform(0, nodes * SPREAD_S)) * self._time_scale)
        return not (await read_controller(self._client)).has_leader

    async def _is_member(self) -> bool:
        node = await self._ask(GetFormationStatus())
        return isinstance(node, FormationStatus) and bool(node.cluster_id)
