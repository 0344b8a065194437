"""
Detects and reports packets from other clusters.

Two clusters never merge. An operator must abandon one of them, and the report explains how.
"""

from __future__ import annotations

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.messages import UNFORMED, Header
from weaveipam.core.protocol.values import Endpoint

REPORT_INTERVAL_S = 60.0
"""The minimum number of seconds between two reports."""
EXPIRY_S = 60.0
"""Seconds for which a cluster is listed after its last packet. Packets usually arrive every few seconds."""
CLUSTERS_MAX = 8
"""
The maximum number of listed clusters. On an open network, forged packets can specify any number of them.
"""


class OtherClusters:
    """The other clusters from which this daemon has recently received packets."""

    def __init__(self) -> None:
        self._clusters: dict[bytes, tuple[float, str]] = {}
        """By cluster ID: the time of the cluster's last packet, and the advice for the operator."""
        self._unreported_count = 0
        """The number of packets from other clusters since the last report."""
        self._report_at = float("-inf")

    def heard(self, header: Header, source: Endpoint, ours: bytes, now: float) -> list[Report]:
        """
        Records a packet if it is from another cluster, and returns at most one report per interval.

        Args:
            header: The header of the packet.
            source: The endpoint that the packet came from.
            ours: The ID of this daemon's cluster, or `UNFORMED` if it has none.
            now: Seconds on the monotonic clock.
        """
        if ours == UNFORMED or header.cluster_id in {UNFORMED, ours}:
            return []
        advice = (
            f"{header.sender.name} belongs to cluster {header.cluster_id.hex()}, and this daemon to "
            f"{ours.hex()}; clusters never merge: choose one to discard, stop all pods that have its "
            "addresses, stop its daemons, remove their data directories, and start them with --init "
            "observe and --join a member of the other cluster"
        )
        if header.cluster_id in self._clusters or len(self._recent_clusters(now)) < CLUSTERS_MAX:
            self._clusters[header.cluster_id] = (now, advice)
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
        """Returns a message with advice for each other cluster that still sends packets, sorted."""
        return tuple(sorted(advice for _, advice in self._recent_clusters(now).values()))

    def _recent_clusters(self, now: float) -> dict[bytes, tuple[float, str]]:
        """Forgets the clusters that have stopped sending packets, and returns the rest."""
        self._clusters = {
            cluster: heard for cluster, heard in self._clusters.items() if now < heard[0] + EXPIRY_S
        }
        return self._clusters
