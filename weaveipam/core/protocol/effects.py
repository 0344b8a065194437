"""
The outputs of the I/O-free core: effects, which the daemon performs, and steps, which the node performs.

The components of a node return *steps*. The node translates them into *effects*, and returns those as an
ordered tuple. The daemon performs the effects in that order, and makes each `Persist` as durable as requested
before it starts the next effect. It may crash between any two effects.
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
    """The transport that carries a packet."""

    DATAGRAM = 1
    """UDP, for up to `DATAGRAM_BYTES_MAX` bytes. The packet may be lost, duplicated or reordered."""
    STREAM = 2
    """TCP, for up to `STREAM_BYTES_MAX` bytes. The packet is lost if the connection breaks."""


class Durability(IntEnum):
    """The kind of crash that a `Persist` survives."""

    PROCESS = 1
    """A crash of the daemon at any instruction, but not of the host."""
    HOST = 2
    """A crash or power loss of the host."""


@dataclass(frozen=True, slots=True)
class Send:
    """Sends a packet to a peer once. The packet may be lost, so the node retransmits when necessary."""

    target: Endpoint
    packet: bytes
    channel: Channel


@dataclass(frozen=True, slots=True)
class HangUp:
    """Closes the connection on which a rejected packet arrived. Does nothing if it was a datagram."""

    source: Endpoint
    """
    The very object that was passed in as the packet's source.

    It is compared by identity, because a datagram could forge the source address of a connection.
    """


@dataclass(frozen=True, slots=True)
class Persist:
    """Writes and deletes records atomically."""

    put: tuple[Record, ...]
    delete: tuple[RecordKey, ...]
    durability: Durability


@dataclass(frozen=True, slots=True)
class Reply:
    """Responds to a client's request. Each request gets at most one reply."""

    request_id: int
    response: Response


@dataclass(frozen=True, slots=True)
class Restart:
    """
    Recreates the node from the disk, which now has a new identity. This is always a node's last effect.

    The daemon keeps its sockets, and passes the queued inputs to the new node.
    """

    keyring: KeyRing
    """The current encryption keys, which may have changed since the daemon started."""


@dataclass(frozen=True, slots=True)
class Stop:
    """Makes the daemon exit normally, because it has nothing left to do."""


@dataclass(frozen=True, slots=True)
class NoteHistory:
    """Appends to the allocation history. Nothing waits for the write, so a crash may lose it."""

    transitions: tuple[Transition, ...]


@dataclass(frozen=True, slots=True)
class Notify:
    """Passes a notification to the other components of the daemon."""

    notification: Notification


Effect: TypeAlias = (
    Send | HangUp | Persist | Reply | Report | Notify | NoteHistory | ReadHistory | Restart | Stop
)

DATAGRAM_BYTES_MAX = 1400
"""The largest datagram payload. It is below the MTU of any realistic path, and memberlist uses the same."""

STREAM_BYTES_MAX = 64 << 20
"""The largest packet on a stream. For comparison, 100,000 runs take about 1 MiB."""


@dataclass(frozen=True, slots=True)
class SendMessage:
    """Sends a message. The node combines the messages for each target into packets."""

    target: Endpoint
    message: Message
    stream: bool = False
    """Whether to send the message on a stream, for example because it may not fit into a datagram."""


@dataclass(frozen=True, slots=True)
class Publish:
    """Gossips an ownership change to all members."""

    ownership: Ownership


@dataclass(frozen=True, slots=True)
class TakeNewIdentity:
    """Replaces this daemon's identity with a new one. The node ignores all later steps."""

    why: str
    """The reason, as one sentence for the operator."""
    later: Peer | None = None
    """Another known identity of this daemon. The new identity must be newer than that one too."""
    keeps_names: bool = False
    """
    Whether to keep the name records that this daemon stored as an elector, until the next decision.

    This matters if all electors were restored from snapshots. The decision that removes their earlier
    identities can then learn which sticky names are in use only from these records.
    """


@dataclass(frozen=True, slots=True)
class FinishLeave:
    """
    Completes this daemon's leave from the cluster.

    From then on, the disk belongs to the daemon's next identity. Until `Stop`, the old identity only tells
    other members that it has left.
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
"""An output of one of the node's components. The node translates steps into effects, in order."""
