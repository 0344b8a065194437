"""
Reports packets of other clusters.

Two clusters never merge.  An operator must give up one of them, and the report says how.
"""

from __future__ import annotations

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.messages import UNFORMED, Header
from weaveipam.core.protocol.values import Endpoint

REPORT_INTERVAL_S = 60.0
"""Seconds between two reports."""
LASTS_S = 60.0
"""Seconds for which a cluster is shown after its last packet.  There is mostly one every few seconds."""
CLUSTERS_MAX = 8
"""Clusters that are shown.  On an open network, forged packets can name any number."""


class OtherClusters:
    """The other clusters from which packets arrive."""

    def __init__(self) -> None:
        self._heard: dict[bytes, tuple[float, str]] = {}
        """For each cluster the time of its last packet, and what to do."""
        self._unreported_count = 0
        """Packets since the last report."""
        self._report_at = float("-inf")

    def heard(self, header: Header, source: Endpoint, ours: bytes, now: float) -> list[Report]:
        """
        The report on a packet of another cluster, at most one each `REPORT_INTERVAL_S`.

        Args:
            header: The header of the packet.
            source: The endpoint that it came from.
            ours: The cluster that this daemon belongs to, or `UNFORMED`.
            now: Seconds on the monotonic clock.
        """
        if ours == UNFORMED or header.cluster_id in {UNFORMED, ours}:
            return []
        advice = (
            f"{header.sender.name} belongs to cluster {header.cluster_id.hex()}, and this daemon to "
            f"{ours.hex()}; clusters never merge: choose one to give up, stop all pods that have its "
            "addresses, stop its daemons, remove their data directories, and start them with --init observe "
            "and --join a member of the other cluster"
        )
        if header.cluster_id in self._heard or len(self._shown(now)) < CLUSTERS_MAX:
            self._heard[header.cluster_id] = (now, advice)
        self._unreported_count += 1
        if now < self._report_at:
            return []
        report = Report.error(
            "foreign-cluster",
            peer=str(header.sender),
            source=str(source),
            ours=ours.hex(),
            theirs=header.cluster_id.hex(),
            packets=self._unreported_count,
            detail=advice,
        )
        self._unreported_count, self._report_at = 0, now + REPORT_INTERVAL_S
        return [report]

    def conflicts(self, now: float) -> tuple[str, ...]:
        """A sentence with advice for each other cluster that still sends packets, sorted."""
        return tuple(sorted(advice for _, advice in self._shown(now).values()))

    def _shown(self, now: float) -> dict[bytes, tuple[float, str]]:
        self._heard = {cluster: heard for cluster, heard in self._heard.items() if now < heard[0] + LASTS_S}
        return self._heard
