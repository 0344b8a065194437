"""
The notifications that a node sends to the other components of its daemon.

The node is the daemon's state machine, and performs no I/O. It returns a notification in a `Notify` effect
when something has happened that concerns, for example, the event stream or the health checks. Those
components never parse the log, so the wording of log events is free to change.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal, TypeAlias

from weaveipam.core.protocol.requests.network import Inspection
from weaveipam.core.protocol.requests.remote import ClaimsRequested


@dataclass(frozen=True, slots=True)
class Ready:
    """The node has joined the cluster and serves clients. Pool changes are notified only from now on."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DecisionsApplied:
    """The node has applied one or more decisions. The fields list the affected members and pools by name."""

    absent_members: tuple[str, ...] = ()
    """The members that have been marked as unreachable. They remain members."""
    returned_members: tuple[str, ...] = ()
    """The members whose mark has been cleared, because they are reachable again."""
    pending_removals: tuple[str, ...] = ()
    """The members whose removal has been decided, but whose addresses are not reclaimed yet."""
    removed_members: tuple[str, ...] = ()
    created_pools: tuple[str, ...] = ()
    changed_pools: tuple[str, ...] = ()
    deleted_pools: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class InspectionRequested:
    """A client has requested a network check of this host. The daemon responds with `ReportNetwork`."""

    inspection: Inspection


@dataclass(frozen=True, slots=True)
class KeyMismatch:
    """A packet has shown that its sender uses different encryption keys than this node."""


LossKind: TypeAlias = Literal[
    "store-cut", "records-may-be-lost", "allocation-lost", "name-lost", "allocated-after-revert"
]
"""The kind of problem that `weaveipam check` reports for a loss."""


@dataclass(frozen=True, slots=True)
class Loss:
    """Allocations or names were lost, or may have been. `check` reports this until it is acknowledged."""

    kind: LossKind
    subject: str
    """What is affected, worded as a list item for the finding, such as `db (had 10.32.0.7)`."""


Notification: TypeAlias = (
    Ready | DecisionsApplied | InspectionRequested | KeyMismatch | Loss | ClaimsRequested
)
