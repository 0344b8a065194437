"""
The state machine of a daemon that has left its cluster, and stays out until it is told to join again.

A supervisor such as the kubelet restarts a daemon regardless of its exit status. If the daemon then rejoined,
a node that is about to be decommissioned would become a member again, and later removals would wait for it.
So the daemon keeps running and responds to its clients, but sends nothing to peers.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from random import Random
from typing import TypeAlias

from ring.ring import Peer
from weaveipam import __version__
from weaveipam.core.gossip.packet_security import PacketSecurity
from weaveipam.core.node.node import Node
from weaveipam.core.protocol.effects import Durability, Effect, Persist, Reply, Report, Restart
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.records import Admitted, Left, Record
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import (
    Allocations,
    Collect,
    GetAllocations,
    Release,
    Released,
)
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.core.protocol.requests.membership import GetLeaveProgress, Leave, LeaveProgress
from weaveipam.core.protocol.requests.routing import GetRouting, RoutingView
from weaveipam.core.protocol.requests.settings import GetKeyring, Join, SetKeyring, Setting
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.settings import NodeSettings

REJOIN_HINT = "run `weaveipam join` to join again"
WHY = f"this node has left the cluster: {REJOIN_HINT}"

StateMachine: TypeAlias = "Node | FormerMember"
"""The object to which the daemon's driver passes packets, requests and timer events."""


def restore(
    identity: Peer, settings: NodeSettings, rng: Random, records: Sequence[Record], now: float
) -> StateMachine:
    """Creates a `Node` from stored records, or a `FormerMember` if the daemon has left and must stay out."""
    left = former_identity(records) if settings.stays_out else None
    if left is None:
        return Node.restore(identity, settings, rng, records, now)
    return FormerMember(left, settings)


def former_identity(records: Sequence[Record]) -> Peer | None:
    """Returns the identity that has left if its successor must not join automatically, and otherwise None."""
    if any(isinstance(record, Admitted) for record in records):
        return None  # the successor has joined since
    return next((record.peer for record in records if isinstance(record, Left) and record.stays_out), None)


class FormerMember:
    """
    A stand-in for `Node`, with the same four inputs, that belongs to no cluster.

    Args:
        left: The identity that has left the cluster. It is shown in the status and the leave progress.
        settings: The node's settings. Only those for encryption are used.
    """

    def __init__(self, left: Peer, settings: NodeSettings) -> None:
        self._left = left
        self._security = PacketSecurity(settings.keyring, settings.session)
        self._is_reported = False
        self.revision = 0
        """The counterpart of `Node.revision`. It never changes."""

    @property
    def wake_at(self) -> float:
        """When `wake` is next due: immediately at first, and never after that."""
        return math.inf if self._is_reported else -math.inf

    def wake(self, now: float) -> tuple[Effect, ...]:  # noqa: ARG002 - same signature as `Node`
        """Logs once why the daemon is idle."""
        if self._is_reported:
            return ()
        self._is_reported = True
        return (Report.info("stays-out", detail=WHY),)

    def receive(self, packet: bytes, source: Endpoint, now: float) -> tuple[Effect, ...]:  # noqa: ARG002 - as above
        """Ignores a packet, because the peers already know that this daemon has left."""
        return ()

    def cancel(self, request_id: int, now: float) -> tuple[Effect, ...]:  # noqa: ARG002 - as above
        """Does nothing, because every request gets an immediate response."""
        return ()

    def request(self, request_id: int, request: Request, now: float) -> tuple[Effect, ...]:  # noqa: ARG002 - as above
        """Responds immediately. After `Join`, the daemon restarts as a `Node` from the stored records."""
        if isinstance(request, SetKeyring):
            reports = self._security.change(request.ring, ())
            return (*reports, Reply(request_id, self._security.show(())))
        if not isinstance(request, Join):
            return (Reply(request_id, self._respond(request)),)
        return (
            # Set `used`, because an operator wants this member, so it may get addresses immediately.
            Persist((Left(self._left, used=True),), (), Durability.HOST),
            Report.info("joins-again"),
            Reply(request_id, self._status("joining", "the daemon was told to join its cluster again")),
            Restart(self._security.ring),
        )

    def _respond(self, request: Request) -> Response:
        match request:
            case _ if isinstance(request, GetStatus | Setting):  # the next node rereads the settings
                return self._status("left", REJOIN_HINT)
            case GetLeaveProgress() | Leave():
                return LeaveProgress(self._left, "left", "", (), 0, 0, (), (), ())
            case Release() | Collect():
                return Released(())
            case GetAllocations():
                return Allocations(())
            case GetRouting():  # no routes, because the old ones would lead to the wrong nodes
                unrouted = tuple((pool, WHY) for pool in request.pools)
                return RoutingView(
                    self._left.name, "left", known=True, pools=(), unrouted=unrouted, members=()
                )
            case GetKeyring():
                return self._security.show(())
            case GetCheck(for_metrics=False):
                return Check((Problem("not-ready", f"left: {REJOIN_HINT}"),))
            case _:
                return Refusal(Reason.NOT_READY, WHY)

    def _status(self, state: str, why: str) -> Status:
        return Status(
            peer=self._left,
            ready=False,
            state=state,
            why_not_ready=why,
            cluster_id="",
            members_alive=1,
            members_total=1,
            pools=(),
            pending=0,
            outgoing=0,
            conflicts=(),
            version=__version__,
            sealed=self._security.sealed,
        )
