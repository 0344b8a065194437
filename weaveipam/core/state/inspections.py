"""
The last reported state of this node's network, and the inspections that clients are waiting for.

An inspection is a client's request to examine the host's network. The core performs no I/O, so it notifies
the daemon, which responds with `ReportNetwork`. Meanwhile the client polls by repeating its request. Nothing
here is persisted, because the daemon reports again after a restart.
"""

from __future__ import annotations

from dataclasses import replace

from weaveipam.core.protocol.effects import Notify, Report, Step
from weaveipam.core.protocol.notifications import InspectionRequested
from weaveipam.core.protocol.requests.network import Depth, Inspection, NodeNetwork, ReportNetwork

INSPECTIONS_MAX = 256
"""The most inspections to track. An evicted inspection starts again if its client is still polling."""


class Inspections:
    """Tracks requested inspections, and holds the latest findings about this node's network."""

    def __init__(self) -> None:
        self.network = NodeNetwork()
        self._done: dict[Inspection, bool] = {}
        """Whether each inspection has finished, in the order in which they were requested."""

    def request(self, inspection: Inspection | None) -> list[Step]:
        """
        Notifies the daemon that it should perform an inspection.

        Does nothing if the inspection was already requested, or if the client only wants the last findings.
        """
        if inspection is None or inspection in self._done:
            return []
        if inspection.depth is Depth.LAST and not inspection.pod:
            return []
        self._done[inspection] = False
        if len(self._done) > INSPECTIONS_MAX:
            del self._done[next(iter(self._done))]
        report = Report.debug("inspection-wanted", depth=int(inspection.depth), number=inspection.number)
        return [report, Notify(InspectionRequested(inspection))]

    def store_report(self, report: ReportNetwork) -> None:
        """Stores the reported network state, and marks the report's inspections as finished."""
        self.network = report.network
        self._done.update((inspection, True) for inspection in report.done if inspection in self._done)

    def is_open(self, inspection: Inspection | None) -> bool:
        """Returns whether an inspection was requested and has not finished yet."""
        return inspection is not None and not self._done.get(inspection, True)

    def network_for(self, inspection: Inspection | None) -> NodeNetwork | None:
        """Returns the network state for a response. It has only the requested probe results and pod."""
        if inspection is None:
            return None
        network = self.network if inspection.depth is Depth.PACKETS else replace(self.network, probes=())
        if not network.isolation:
            return network
        return replace(network, isolation=tuple(it for it in network.isolation if it.pod == inspection.pod))
