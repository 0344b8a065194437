"""
The quality of the links between machines, and the partitions that block them.

There is one directed link from every machine to every other machine. A *cut* blocks the links from one set of
machines to another. Cuts are stored as sets, so splitting a thousand machines in two takes a thousand entries
rather than a quarter of a million.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from functools import reduce
from math import inf


@dataclass(frozen=True, slots=True, kw_only=True)
class Quality:
    """The properties of one direction of a link. The defaults describe a healthy local network."""

    delay_s: float = 0.0003
    """The minimum one-way delay."""
    jitter_s: float = 0.0002
    """The mean of an exponentially distributed extra delay, which can reorder datagrams."""
    loss: float = 0.0
    """The probability that a datagram is lost, or that a stream segment is delayed by a retransmission."""
    duplicate: float = 0.0
    """The probability that a datagram arrives twice."""
    late: float = 0.0
    """The probability that a datagram is held back, so that later ones overtake it."""
    late_s: float = 1.0
    """The longest time for which a datagram is held back. The time is uniformly distributed."""
    corrupt: float = 0.0
    """
    The probability that a datagram is altered or truncated without a checksum error, as by a faulty NIC.
    """
    replay: float = 0.0
    """The probability that an eavesdropper later replays a datagram to a random machine."""
    bytes_per_s: float = inf
    """The bandwidth of each channel. Datagrams wait in a bounded queue, and streams as long as necessary."""
    reset: float = 0.0
    """The probability, per stream packet, that the connection is reset and loses its packets."""
    mtu_bytes: int = 1472
    """The size above which datagrams are silently dropped."""


def worst_of(one: Quality, other: Quality) -> Quality:
    """Returns a quality that has the worse value of the two for each property."""
    return Quality(
        delay_s=max(one.delay_s, other.delay_s),
        jitter_s=max(one.jitter_s, other.jitter_s),
        loss=max(one.loss, other.loss),
        duplicate=max(one.duplicate, other.duplicate),
        late=max(one.late, other.late),
        late_s=max(one.late_s, other.late_s),
        corrupt=max(one.corrupt, other.corrupt),
        replay=max(one.replay, other.replay),
        bytes_per_s=min(one.bytes_per_s, other.bytes_per_s),
        reset=max(one.reset, other.reset),
        mtu_bytes=min(one.mtu_bytes, other.mtu_bytes),
    )


class Links:
    """The quality and reachability of every link in a network."""

    def __init__(self, quality: Quality) -> None:
        self._quality = quality
        self._impaired: dict[str, Quality] = {}
        # Cached link qualities by source and target. "" stands for any machine that is not impaired.
        self._cache: dict[tuple[str, str], Quality] = {}
        self._cuts: dict[str, list[frozenset[str]]] = {}
        """The groups of machines that each source cannot reach."""

    @property
    def quality(self) -> Quality:
        """The quality of links between machines that are not impaired."""
        return self._quality

    @quality.setter
    def quality(self, quality: Quality) -> None:
        self._quality = quality
        self._cache.clear()

    def impair(self, names: Collection[str], quality: Quality | None) -> None:
        """Degrades all links of these machines to `quality` or worse. None removes the impairment."""
        for name in names:
            if quality is None:
                self._impaired.pop(name, None)
            else:
                self._impaired[name] = quality
        self._cache.clear()

    def cut(self, sources: Collection[str], targets: Collection[str]) -> None:
        """Blocks all traffic from `sources` to `targets`, in addition to the existing cuts."""
        group = frozenset(targets)
        for source in sources:
            groups = self._cuts.setdefault(source, [])
            if group not in groups:
                groups.append(group)

    def heal(self) -> None:
        """Removes all cuts."""
        self._cuts.clear()

    @property
    def is_cut(self) -> bool:
        """Whether any link is blocked."""
        return bool(self._cuts)

    def reaches(self, source: str, target: str) -> bool:
        """Returns whether `source` can send to `target`. A machine can always reach itself."""
        groups = self._cuts.get(source)
        return groups is None or source == target or not any(target in group for group in groups)

    def between(self, source: str, target: str) -> Quality:
        """Returns the quality of the link from `source` to `target`."""
        impaired = self._impaired
        if not impaired:
            return self._quality
        ends = (source if source in impaired else "", target if target in impaired else "")
        quality = self._cache.get(ends)
        if quality is None:
            quality = reduce(worst_of, (impaired[end] for end in ends if end), self._quality)
            self._cache[ends] = quality
        return quality
