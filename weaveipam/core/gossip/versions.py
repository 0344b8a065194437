"""Reports and remembers the peers whose packets have another wire version, and are therefore rejected."""

from __future__ import annotations

import math

from ring.ring import Peer
from weaveipam.core.protocol.codec import WIRE_VERSION
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.wording import UPGRADE_ADVICE

KNOWN_MAX = 1 << 14
"""The most peers that are remembered. Beyond that, the oldest is dropped."""
REPORT_INTERVAL_S = 60.0
"""The interval in which each name is reported at most once, in seconds."""
REPORTS_MAX = 16
"""The most names that are reported per interval."""
INCOMPATIBLE_S = 600.0
"""Seconds after its last packet for which a peer with an incompatible release is assumed to be running."""


class Versions:
    """The peers that run an incompatible release. They look dead, but must not be removed."""

    def __init__(self) -> None:
        self._incompatible: dict[Peer, tuple[str, float]] = {}
        """The release of each incompatible peer, and the time of its last packet. The oldest comes first."""
        self._reported: set[str] = set()
        self._interval_start = -math.inf

    def incompatible_releases(self) -> dict[Peer, str]:
        """Returns the peers whose last packet was incompatible, each with a description of its release."""
        return {peer: release for peer, (release, _) in self._incompatible.items()}

    def expire(self, now: float) -> None:
        """Forgets the incompatible peers that have fallen silent, and the oldest beyond `KNOWN_MAX`."""
        while self._incompatible:
            peer, (_, heard_at) = next(iter(self._incompatible.items()))
            if now < heard_at + INCOMPATIBLE_S and len(self._incompatible) <= KNOWN_MAX:
                return
            del self._incompatible[peer]

    def accept(self, header: Header) -> None:
        """Records that the sender of a packet is compatible."""
        self._incompatible.pop(header.sender, None)

    def reject(self, header: Header, now: float) -> tuple[Report, ...]:
        """Records that the sender of a packet is incompatible, and returns the report to log, if any."""
        release = "an earlier release" if header.max_version < WIRE_VERSION else "a later release"
        self._incompatible.pop(header.sender, None)  # so that the new entry comes last
        self._incompatible[header.sender] = release, now
        self.expire(now)
        if not self._may_report(header.sender.name, now):
            return ()
        report = Report.error(
            "wire-version",
            peer=str(header.sender),
            endpoint=str(header.endpoint),
            theirs=header.max_version,
            ours=WIRE_VERSION,
            detail=f"{header.sender.name} runs {release}, so the cluster is partitioned; {UPGRADE_ADVICE}",
        )
        return (report,)

    def _may_report(self, name: str, now: float) -> bool:
        if self._interval_start + REPORT_INTERVAL_S <= now:
            self._interval_start = now
            self._reported.clear()
        if name in self._reported or len(self._reported) >= REPORTS_MAX:
            return False
        self._reported.add(name)
        return True
