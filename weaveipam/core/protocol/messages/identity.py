"""
Messages that detect duplicate identities (two running copies of one disk), and disks that went back in time.

See `weaveipam.core.gossip.duplicates` and `weaveipam.core.forming.rollback`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from ring.ring import Peer
from weaveipam.core.protocol.values import Endpoint


@dataclass(frozen=True, slots=True)
class DuplicateNotice:
    """Tells a daemon that another process has its name."""

    process: int
    """The number of the process that this is for. Another process of the same identity ignores it."""
    identity: Peer
    """The identity of the other process."""
    endpoint: Endpoint
    proved: bool = False
    """Whether the other process has answered since the receiver last sent something."""
    serves: bool = False
    """Whether the other process serves clients."""


@dataclass(frozen=True, slots=True)
class PresenceQuery:
    """Asks whether a daemon runs at this endpoint. It answers with `PresenceReply`."""

    query: int
    """A random number. 0 if any answer will do."""


@dataclass(frozen=True, slots=True)
class PresenceReply:
    """Answers `PresenceQuery`."""

    query: int
    process: int
    """The number of the sender's process."""
    serves: bool


@dataclass(frozen=True, slots=True)
class WitnessRequest:
    """
    Asks a witness to store the sender's counter of changes. It answers with `WitnessReply`.

    If the sender's disk goes back in time, the witnesses know a higher counter than the disk.
    """

    mark: int
    """The counter on the sender's stable storage."""
    proven: int
    """The last counter that hides no lost change; see `weaveipam.core.forming.rollback`."""
    process: int
    """The number of the sender's process."""
    witness: str
    """The name of the witness. Other receivers ignore the message."""


@dataclass(frozen=True, slots=True)
class WitnessReply:
    """Answers `WitnessRequest` with the highest counter that the witness has stored for an identity."""

    identity: Peer
    mark: int
    process: int
    """As in `WitnessRequest`. A reply to an earlier process proves nothing."""
    proven: int = 0
    """The highest proven counter that the witness has stored."""
    before: int | None = None
    """The counter that the witness knew before this process sent one. None: it knew none, or cannot tell."""


PresenceMessage: TypeAlias = DuplicateNotice | PresenceQuery | PresenceReply
WitnessMessage: TypeAlias = WitnessRequest | WitnessReply
IdentityMessage: TypeAlias = PresenceMessage | WitnessMessage
