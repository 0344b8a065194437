"""
Collects periodic samples of a cluster's state, and builds the `Chart` of a run from them.

For the ownership chart, each ring (map of address ownership) is divided into equal *cells*, whose owners form
a *band*. A `Run` is a contiguous range with one owner in a ring, and has nothing to do with a simulation run.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from ring.address import Range, format_address
from ring.ring import Peer, Run
from simulations.simulator.facts import View
from simulations.simulator.outcome import BAND_CELLS, Chart, Mark, Sample
from simulations.simulator.pools import domains_of
from weaveipam.core.protocol.values import Pool, RingId

NOBODY = -1
"""The value of a cell that has no owner, in `Sample.bands`."""

Rings = Mapping[RingId, Sequence[Run]]


class Samples:
    """The samples of one run, in order. Machines can be added between samples."""

    def __init__(self, pools: Iterable[Pool]) -> None:
        self.runs_max = 0
        """The peak number of contiguous ranges in any ring."""
        self.runs_final = 0
        """The number of contiguous ranges in the largest ring when `settle` was called, or 0 before that."""
        self._domains = domains_of(pools)
        self._owners: dict[Peer, int] = {}
        """The index in `Chart.owners` of each identity that has appeared in a band."""
        self._samples: list[Sample] = []

    def take(
        self,
        at: float,
        states: Mapping[str, View | None],
        ring_copies: Sequence[Rings],
        sent_bytes: Mapping[str, int],
        given: int,
        refused: int,
    ) -> None:
        """
        Adds a sample.

        Args:
            at: The time of the sample.
            states: The state of each daemon, or None if it is unavailable. New machines come last.
            ring_copies: The rings from which the bands are built. Where they differ, the latest version
                wins.
            sent_bytes: The bytes that each machine has sent so far.
            given: The number of successful allocation requests so far.
            refused: The number of failed allocation requests so far.
        """
        views = states.values()
        serving = [view for view in views if view is not None and view.serving]
        runs = _largest_ring_size(serving)
        self.runs_max = max(self.runs_max, runs)
        self._samples.append(
            Sample(
                at=at,
                running=tuple(view is not None and view.serving for view in views),
                free=tuple(0 if view is None else sum(view.free.values()) for view in views),
                used=tuple(0 if view is None else sum(view.used.values()) for view in views),
                sent_bytes=tuple(sent_bytes.get(name, 0) for name in states),
                bands={
                    str(ring): tuple(self._band(domain, [rings.get(ring, ()) for rings in ring_copies]))
                    for ring, domain in self._domains.items()
                },
                opinions=len({tuple(view.rings.items()) for view in serving}),
                runs=runs,
                given=given,
                refused=refused,
            )
        )

    def settle(self, views: Iterable[View]) -> None:
        """Records the size of the largest ring. Call it when the cluster has converged."""
        self.runs_final = _largest_ring_size(view for view in views if view.serving)

    def chart(self, machines: Iterable[str], marks: Iterable[Mark], divergences_s: Iterable[float]) -> Chart:
        """
        Returns the chart data of the run.

        Args:
            machines: The names of all machines, in the order in which the samples list them.
            marks: The events to show.
            divergences_s: The duration in seconds of each period in which the rings differed.
        """
        names = tuple(machines)
        return Chart(
            machines=names,
            owners=tuple(_owner_labels(self._owners)),
            rings={str(ring): _format_bounds(ring, domain) for ring, domain in self._domains.items()},
            samples=tuple(_padded(sample, len(names)) for sample in self._samples),
            marks=tuple(marks),
            convergences=tuple(divergences_s),
        )

    def _band(self, domain: Sequence[Range], rings: Sequence[Sequence[Run]]) -> Iterator[int]:
        """Yields, for each cell of a ring's addresses, the index of the owner of its middle address."""
        size = sum(part.size for part in domain)
        for cell in range(BAND_CELLS):
            middle = _address_at(domain, (2 * cell + 1) * size // (2 * BAND_CELLS))
            candidates = [run for runs in rings if (run := _run_at(runs, middle)) is not None]
            latest = max(candidates, key=lambda run: run.token, default=None)
            yield NOBODY if latest is None else self._owners.setdefault(latest.owner, len(self._owners))


def _largest_ring_size(views: Iterable[View]) -> int:
    """Returns the number of contiguous ranges in the largest ring."""
    return max((len(runs) for view in views for runs in view.rings.values()), default=0)


def _run_at(runs: Sequence[Run], address: int) -> Run | None:
    number = bisect_right(runs, address, key=lambda run: run.start) - 1
    return runs[number] if number >= 0 and address < runs[number].stop else None


def _owner_labels(owners: Iterable[Peer]) -> Iterator[str]:
    """Yields a unique label for each identity, in the format of `Chart.owners`."""
    identity_counts: Counter[str] = Counter()
    for peer in owners:
        identity_counts[peer.name] += 1
        yield peer.name if identity_counts[peer.name] == 1 else f"{peer.name}'{identity_counts[peer.name]}"


def _address_at(domain: Sequence[Range], offset: int) -> int:
    """Returns the address at an offset, skipping the gaps between pools, which in IPv6 dwarf the pools."""
    for part in domain:
        if offset < part.size:
            return part.start + offset
        offset -= part.size
    raise IndexError(offset)


def _format_bounds(ring: RingId, domain: Sequence[Range]) -> str:
    """Returns the first and last address of each range, in the format of `Chart.rings`."""
    ends = (address for part in domain for address in (part.start, part.stop - 1))
    return " ".join(format_address(ring.family, address) for address in ends)


def _padded(sample: Sample, machines_count: int) -> Sample:
    """Returns the sample with default values for the machines that were added after it was taken."""
    zeros = (0,) * (machines_count - len(sample.running))
    return replace(
        sample,
        running=sample.running + (False,) * len(zeros),
        free=sample.free + zeros,
        used=sample.used + zeros,
        sent_bytes=sample.sent_bytes + zeros,
    )
