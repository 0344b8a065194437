"""
Effects that a node asks its daemon for, and steps that the parts of a node ask the node for.

A node returns effects as an ordered tuple. The daemon performs them in this order, and makes a `Persist` as
durable as it says before the next effect begins. It may crash between any two effects.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import TypeAlias

from ring.ring import Peer
from weaveipam.core.protocol.keyring import KeyRing
from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.notifications import Notification
from weaveipam.core.protocol.records import Record, RecordKey
from weaveipam.core.protocol.reports import Level as Level  # noqa: PLC0414 - effects are reported too
from weaveipam.core.protocol.reports import Report as Report  # noqa: PLC0414 - as above
from weaveipam.core.protocol.requests import Response
from weaveipam.core.protocol.requests.history import ReadHistory, Transition
from weaveipam.core.protocol.values import Endpoint


class Channel(IntEnum):
    """How a packet travels."""

    DATAGRAM = 1
    """At most `DATAGRAM_BYTES_MAX` bytes. It may be lost, duplicated or reordered."""
    STREAM = 2
    """At most `STREAM_BYTES_MAX` bytes. It is lost if the connection breaks."""


class Durability(IntEnum):
    """The kind of crash that a `Persist` survives."""

    PROCESS = 1
    """A crash of the daemon at any instruction, but not of the host."""
    HOST = 2
    """A crash or power loss of the host."""


@dataclass(frozen=True, slots=True)
class Send:
    """Send bytes to a peer. They may be lost: the node repeats what matters."""

    target: Endpoint
    packet: bytes
    channel: Channel


@dataclass(frozen=True, slots=True)
class HangUp:
    """Close the connection that brought a packet that no peer sends. Does nothing for a datagram."""

    source: Endpoint
    """The source of the packet: the same object, as a datagram can name the source of a connection."""


@dataclass(frozen=True, slots=True)
class Persist:
    """Write and delete records, all or none of them."""

    put: tuple[Record, ...]
    delete: tuple[RecordKey, ...]
    durability: Durability


@dataclass(frozen=True, slots=True)
class Reply:
    """Answer the client's request `request_id`. There is at most one for each request."""

    request_id: int
    response: Response


@dataclass(frozen=True, slots=True)
class Restart:
    """
    Create the node again from the disk, which has a new identity by now. It is always a node's last effect.

    The daemon keeps its sockets, and hands waiting inputs to the new node.
    """

    keyring: KeyRing
    """The present keys, which may have changed since the start."""


@dataclass(frozen=True, slots=True)
class Stop:
    """Exit normally: the daemon has nothing left to do."""


@dataclass(frozen=True, slots=True)
class NoteHistory:
    """Add to the history of allocations. Nothing waits for that, and a crash may lose it."""

    transitions: tuple[Transition, ...]


@dataclass(frozen=True, slots=True)
class Notify:
    """Tell the other parts of the daemon."""

    notification: Notification


Effect: TypeAlias = (
    Send | HangUp | Persist | Reply | Report | Notify | NoteHistory | ReadHistory | Restart | Stop
)

DATAGRAM_BYTES_MAX = 1400
"""Payload of a datagram: below the MTU of any path that users run.  memberlist uses the same."""

STREAM_BYTES_MAX = 64 << 20
"""Bytes of one packet on a stream. 100,000 runs take about 1 MiB."""


@dataclass(frozen=True, slots=True)
class SendMessage:
    """Send a message. The node combines messages to one target into packets."""

    target: Endpoint
    message: Message
    stream: bool = False
    """Whether the message may exceed a datagram."""


@dataclass(frozen=True, slots=True)
class Publish:
    """Spread a statement of ownership to all members."""

    ownership: Ownership


@dataclass(frozen=True, slots=True)
class TakeNewIdentity:
    """End this identity and begin a new one. The node performs no later steps."""

    why: str
    """One sentence for the operator."""
    later: Peer | None = None
    """Another known identity of this daemon. The new one must be later than it, too."""
    keeps_names: bool = False
    """
    Whether the names that this daemon stored as an elector stay on disk until it learns of a new decision.

    If all electors were restored from snapshots, the removal of their earlier identities has no other source.
    """


@dataclass(frozen=True, slots=True)
class FinishLeave:
    """
    This daemon has left the cluster.

    The disk belongs to its next identity from then on. Until `Stop` the old one only tells others that it
    has left.
    """


Step: TypeAlias = (
    Persist
    | Reply
    | Report
    | Notify
    | ReadHistory
    | Stop
    | SendMessage
    | Publish
    | TakeNewIdentity
    | FinishLeave
)
"""The result of a part of a node. The node turns steps into effects, in order."""
