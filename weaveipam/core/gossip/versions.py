"""
Tracks which wire version each peer supports, and handles packets from incompatible releases.

Each packet's header contains the highest version that its sender supports (`Header.max_version`), and a
sender always supports the previous version too. A daemon writes the previous version until it learns that the
receiver supports the current one. It is safe for this knowledge to be lost or wrong, because a peer that
cannot read a packet immediately replies with its own version.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from ring.ring import Peer
from weaveipam.core.protocol.codec import PacketCodec, Wire
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.values import Endpoint

KNOWN_MAX = 1 << 14
"""The most endpoints whose version is remembered. Beyond that, the oldest is dropped."""
REPLY_INTERVAL_S = 1.0
"""The interval in which each name gets at most one reply to an unreadable packet, in seconds."""
REPLIES_MAX = 64
"""The most replies per interval. At about 20 kB/s, forged names are of little use to an attacker."""
REPORT_INTERVAL_S = 60.0
"""The interval in which each name is reported at most once, in seconds."""
REPORTS_MAX = 16
"""The most names that are reported per interval."""
INCOMPATIBLE_S = 600.0
"""Seconds after its last packet for which a peer with an incompatible release is assumed to be running."""
_OLD_RELEASES = {1: "0.1.0", 2: "0.1.0", 3: "0.2.0", 4: "one of 0.3.0 to 0.6.0"}
"""The releases that cannot share a cluster with this one, by their highest wire version."""


class Versions:
    """The wire version to use for each peer."""

    def __init__(self, wire: Wire) -> None:
        self._wire = wire
        self._codecs: dict[Endpoint, PacketCodec] = {}
        self._incompatible: dict[Peer, tuple[str, float]] = {}
        """The release of each incompatible peer, and the time of its last packet. The oldest comes first."""
        self._may_reply = _rate_limiter(REPLY_INTERVAL_S, REPLIES_MAX)
        self._may_report = _rate_limiter(REPORT_INTERVAL_S, REPORTS_MAX)

    def codec_for(self, target: Endpoint) -> PacketCodec:
        """Returns the codec with which to encode packets for an endpoint."""
        return self._codecs.get(target, self._wire.previous)

    def is_known(self, target: Endpoint) -> bool:
        """Returns whether a packet from this endpoint has revealed its version."""
        return target in self._codecs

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

    def heard(self, header: Header) -> None:
        """Records the version of a packet's sender."""
        self._incompatible.pop(header.sender, None)
        wire = self._wire
        is_older = header.max_version < wire.current.version
        self._codecs[header.endpoint] = wire.previous if is_older else wire.current
        if len(self._codecs) > KNOWN_MAX:
            del self._codecs[next(iter(self._codecs))]

    def handle_unsupported(self, header: Header, now: float) -> tuple[bool, list[Report]]:
        """
        Handles a packet with an unsupported version. Returns whether to reply, and the reports to log.

        Any packet serves as a reply, because its header tells the sender which versions this daemon supports.
        If the two daemons have no version in common, only the newer one replies, so that both log the
        problem.
        """
        self.heard(header)
        lowest, highest = self._wire.previous.version, self._wire.current.version
        # The sender supports `max_version` and `max_version - 1`, so the two ranges may not overlap.
        is_incompatible = highest < header.max_version - 1 or header.max_version < lowest
        if is_incompatible:
            release = "a later release"
            if header.max_version < lowest:
                release = _OLD_RELEASES.get(header.max_version, "an earlier release")
            self._incompatible[header.sender] = release, now
            self.expire(now)
        if not (self._may_report if is_incompatible else self._may_reply)(header.sender.name, now):
            return False, []
        fields = self._fields(header)
        if not is_incompatible:
            return True, [Report.debug("version-shown", **fields)]
        detail = "upgrade all daemons to each release in between first"
        if header.max_version < lowest and header.max_version in _OLD_RELEASES:
            detail = (
                f"{header.sender.name} runs {_OLD_RELEASES[header.max_version]}, and needs 0.7.0 in between: "
                "upgrade one release at a time. If you continue instead, the cluster is partitioned until "
                "all daemons are upgraded"
            )
        return header.max_version < lowest, [Report.error("wire-version", **fields, detail=detail)]

    def _fields(self, header: Header) -> dict[str, str | int]:
        return {
            "peer": str(header.sender),
            "endpoint": str(header.endpoint),
            "theirs": header.max_version,
            "ours": self._wire.current.version,
        }


def _rate_limiter(interval_s: float, names_max: int) -> Callable[[str, float], bool]:
    """Returns a rate limiter that allows each name once per interval, and at most `names_max` names."""
    allowed_names: set[str] = set()
    interval_start = -math.inf

    def allow(name: str, now: float) -> bool:
        nonlocal interval_start
        if interval_start + interval_s <= now:
            interval_start = now
            allowed_names.clear()
        if name in allowed_names or len(allowed_names) >= names_max:
            return False
        allowed_names.add(name)
        return True

    return allow
