"""
The messages that daemons exchange.

A packet consists of one header and any number of messages. `weaveipam.core.protocol.codec` encodes them, and
explains how to change them compatibly.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, TypeAlias

from ring.limits import Between
from ring.ring import Peer
from weaveipam.core.protocol.messages.anti_entropy import AntiEntropyMessage
from weaveipam.core.protocol.messages.forming import FormingMessage
from weaveipam.core.protocol.messages.identity import IdentityMessage
from weaveipam.core.protocol.messages.membership import MembershipMessage
from weaveipam.core.protocol.messages.names import NameMessage
from weaveipam.core.protocol.messages.profiles import ProfileMessage
from weaveipam.core.protocol.messages.remote import RemoteMessage
from weaveipam.core.protocol.messages.transfer import TransferMessage
from weaveipam.core.protocol.messages.voting import ConfigSummary, DecisionMessage
from weaveipam.core.protocol.values import Endpoint

UNFORMED = bytes(8)
"""The cluster ID in the packets of a daemon that does not belong to a cluster yet."""


@dataclass(frozen=True, slots=True)
class Header:
    """
    Identifies a packet's sender and where to reply. The packet's source address is used for neither.

    These four fields start the header in every wire version, so daemons of any two releases can at least
    detect that they are incompatible.
    """

    cluster_id: Annotated[bytes, Between(8, 8)]
    """The 8-byte hash of the cluster's initial state (`ClusterGenesis`), or `UNFORMED`."""
    sender: Peer
    endpoint: Endpoint
    max_version: Annotated[int, Between(1, 255)] = 1
    """The highest wire version that the sender supports."""


Message: TypeAlias = (
    MembershipMessage
    | AntiEntropyMessage
    | IdentityMessage
    | TransferMessage
    | FormingMessage
    | DecisionMessage
    | ConfigSummary
    | NameMessage
    | ProfileMessage
    | RemoteMessage
)
