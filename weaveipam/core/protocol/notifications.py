"""What a node tells the other parts of its daemon. They never read the log, so its words can change."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from weaveipam.core.protocol.requests.network import Inspection


@dataclass(frozen=True, slots=True)
class Ready:
    """The node serves, and is admitted. It has not told of the pools that changed before."""


@dataclass(frozen=True, slots=True)
class PoolsChanged:
    """Decisions have created, changed or deleted pools."""

    names: tuple[str, ...] | None
    """None: any pool may be different, as after a removal."""


@dataclass(frozen=True, slots=True)
class InspectionWanted:
    """A client waits for the state of this host's network. Answer with `ReportNetwork`."""

    inspection: Inspection


@dataclass(frozen=True, slots=True)
class OtherKeyMet:
    """A packet shows that its sender has other keys than this node."""


Notification: TypeAlias = Ready | PoolsChanged | InspectionWanted | OtherKeyMet
