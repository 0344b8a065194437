"""
Messages between daemons.

A packet has one header and any number of messages. `weaveipam.protocol.codec` encodes them.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from ring.ring import Peer
from weaveipam.protocol.messages.anti_entropy import AntiEntropyMessage
from weaveipam.protocol.messages.forming import FormingMessage
from weaveipam.protocol.messages.identity import IdentityMessage
from weaveipam.protocol.messages.membership import MembershipMessage
from weaveipam.protocol.messages.names import NameMessage
from weaveipam.protocol.messages.profiles import ProfileMessage
from weaveipam.protocol.messages.remote import RemoteMessage
from weaveipam.protocol.messages.transfer import TransferMessage
from weaveipam.protocol.messages.voting import DecisionMessage
from weaveipam.protocol.values import Endpoint

UNFORMED = bytes(8)
"""The cluster id in packets of a daemon that belongs to no cluster yet."""


@dataclass(frozen=True, slots=True)
class Header:
    """The sender, and where to answer it. The source address of the packet is used for neither."""

    cluster_id: bytes
    """8 bytes: the hash of the `Birth`, or `UNFORMED`."""
    sender: Peer
    endpoint: Endpoint
    speaks: int = 1
    """
    The highest wire version that the sender supports. It supports the one before as well.

    These four fields begin the header in every version. So daemons of any two releases can at least tell
    that they do not understand each other.
    """


Message: TypeAlias = (
    MembershipMessage
    | AntiEntropyMessage
    | IdentityMessage
    | TransferMessage
    | FormingMessage
    | DecisionMessage
    | NameMessage
    | ProfileMessage
    | RemoteMessage
)
