"""
The last known state of this node's network, and the inspections that clients wait for.

The node cannot look at the kernel. It notifies its daemon, which answers with `ReportNetwork`.
Meanwhile the client repeats its request. None of this is stored: the daemon reports again after a restart.
"""

from __future__ import annotations

from dataclasses import replace

from weaveipam.core.protocol.effects import Notify, Report, Step
from weaveipam.core.protocol.notifications import InspectionWanted
from weaveipam.core.protocol.requests.network import Depth, Inspection, NodeNetwork, ReportNetwork

INSPECTIONS_MAX = 256
"""Inspections whose progress is kept. An earlier one begins again if its client still asks."""


class Inspections:
    """The findings of this node."""

    def __init__(self) -> None:
        self.network = NodeNetwork()
        self._done: dict[Inspection, bool] = {}
        """In the order in which they were wanted."""

    def want(self, inspection: Inspection | None) -> list[Step]:
        """Ask the daemon for an inspection, unless it was asked before."""
        if inspection is None or inspection.depth is Depth.LAST or inspection in self._done:
            return []
        self._done[inspection] = False
        if len(self._done) > INSPECTIONS_MAX:
            del self._done[next(iter(self._done))]
        report = Report.debug("inspection-wanted", depth=int(inspection.depth), number=inspection.number)
        return [report, Notify(InspectionWanted(inspection))]

    def take(self, report: ReportNetwork) -> None:
        """Replace the state of the network, and mark the report's inspections as done."""
        self.network = report.network
        self._done.update((inspection, True) for inspection in report.done if inspection in self._done)

    def is_open(self, inspection: Inspection | None) -> bool:
        """Whether an inspection is wanted, and its result has not come yet."""
        return inspection is not None and not self._done.get(inspection, True)

    def shown(self, inspection: Inspection | None) -> NodeNetwork | None:
        """The state for the answer to a request. It has the probes only if they were asked for."""
        if inspection is None:
            return None
        return self.network if inspection.depth is Depth.PACKETS else replace(self.network, probes=())
