"""
Messages that detect duplicate identities and disk rollbacks.

Two daemons have the same identity if they run from copies of one disk (`weaveipam.core.gossip.duplicates`).

A disk is rolled back if it is restored from a snapshot (`weaveipam.core.forming.rollback`). To notice that,
each daemon stores a counter of its changes, its *counter*, and also sends it to a few other members, its
*witnesses*. After a rollback, the witnesses know a higher counter than the disk does.

Both protocols identify a process by a random ID that it generates when it starts.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from ring.ring import Peer
from weaveipam.core.protocol.values import Endpoint


@dataclass(frozen=True, slots=True)
class DuplicateNotice:
    """Tells a daemon that another process is using its name."""

    process: int
    """The ID of the process that the notice is for. Other processes with the same identity ignore it."""
    identity: Peer
    """The identity of the other process."""
    endpoint: Endpoint
    proved: bool = False
    """Whether the other process has responded since the receiver last sent a message, so both are running."""
    serves: bool = False
    """Whether the other process serves clients."""


@dataclass(frozen=True, slots=True)
class PresenceQuery:
    """Asks whether a daemon is running at an endpoint. The response is a `PresenceReply`."""

    query: int
    """A random ID that the reply repeats, or 0 if any reply will do."""


@dataclass(frozen=True, slots=True)
class PresenceReply:
    """The response to a `PresenceQuery`."""

    query: int
    process: int
    """The ID of the sender's process."""
    serves: bool
    """Whether the sender serves clients."""


@dataclass(frozen=True, slots=True)
class WitnessRequest:
    """Asks a witness to store the sender's counter. The response is a `WitnessReply`."""

    counter: int
    """The counter on the sender's stable storage."""
    proven: int
    """The highest counter up to which the sender's disk is known to have lost no change."""
    process: int
    """The ID of the sender's process, or another random ID to get a new `WitnessReply.before`."""
    witness: str
    """The name of the witness. Any other receiver ignores the message."""


@dataclass(frozen=True, slots=True)
class WitnessReply:
    """The response to a `WitnessRequest`, with the highest counter that the witness has for the identity."""

    identity: Peer
    counter: int
    process: int
    """
    The `process` of the request, so that the receiver can recognize replies from before its restart.

    It is 0 in a response to a `Ping`.
    """
    proven: int = 0
    """The highest proven counter that the witness has stored."""
    before: int | None = None
    """
    The counter that the witness knew before this process sent one, or None if it knew none or cannot tell.
    """
    may_be_outdated: bool = False
    """Whether the witness's own disk may be a snapshot too. Witnesses of 0.13.0 never say so."""


PresenceMessage: TypeAlias = DuplicateNotice | PresenceQuery | PresenceReply
WitnessMessage: TypeAlias = WitnessRequest | WitnessReply
IdentityMessage: TypeAlias = PresenceMessage | WitnessMessage
