"""Collect the samples of a run, and make its chart from them."""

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
"""In a band: the cell has no owner."""

Rings = Mapping[RingId, Sequence[Run]]


class Samples:
    """Samples of one run, in order; machines may be added between samples."""

    def __init__(self, pools: Iterable[Pool]) -> None:
        """Start without samples; `pools` are those of the cluster."""
        self.runs_max = 0
        """Number of runs in the largest ring, over all samples."""
        self.runs_final = 0
        """Runs in the largest ring when the cluster had settled; 0: it never settled."""
        self._domains = domains_of(pools)
        self._owners: dict[Peer, int] = {}
        self._taken: list[Sample] = []

    def take(
        self,
        at: float,
        shown: Mapping[str, View | None],
        drawn: Sequence[Rings],
        sent_bytes: Mapping[str, int],
        given: int,
        refused: int,
    ) -> None:
        """
        Add a sample, with fields as in `Sample`.

        Args:
            at: When.
            shown: What each machine shows; None: nothing.  New machines come last.
            drawn: Rings that bands are drawn from; where they differ, by the latest statement.
            sent_bytes: By machine.
            given: As in `Sample`.
            refused: As in `Sample`.
        """
        views = shown.values()
        serving = [view for view in views if view is not None and view.serving]
        runs = _largest(serving)
        self.runs_max = max(self.runs_max, runs)
        self._taken.append(
            Sample(
                at=at,
                running=tuple(view is not None and view.serving for view in views),
                free=tuple(0 if view is None else sum(view.free.values()) for view in views),
                used=tuple(0 if view is None else sum(view.used.values()) for view in views),
                sent_bytes=tuple(sent_bytes.get(name, 0) for name in shown),
                bands={
                    str(ring): tuple(self._band(domain, [rings.get(ring, ()) for rings in drawn]))
                    for ring, domain in self._domains.items()
                },
                opinions=len({tuple(view.rings.items()) for view in serving}),
                runs=runs,
                given=given,
                refused=refused,
            )
        )

    def settle(self, views: Iterable[View]) -> None:
        """Record the size of the largest ring; call this when the cluster has settled, with its views."""
        self.runs_final = _largest(view for view in views if view.serving)

    def chart(self, machines: Iterable[str], marks: Iterable[Mark], spells: Iterable[float]) -> Chart:
        """
        The chart of the run.

        Args:
            machines: All machines of the run, in the order of the samples.
            marks: As in `Chart`.
            spells: `Chart.convergences`.
        """
        names = tuple(machines)
        return Chart(
            machines=names,
            owners=tuple(_named(self._owners)),
            rings={str(ring): _ends(ring, domain) for ring, domain in self._domains.items()},
            samples=tuple(_padded(sample, len(names)) for sample in self._taken),
            marks=tuple(marks),
            convergences=tuple(spells),
        )

    def _band(self, domain: Sequence[Range], rings: Sequence[Sequence[Run]]) -> Iterator[int]:
        size = sum(part.size for part in domain)
        for cell in range(BAND_CELLS):
            middle = _nth(domain, (2 * cell + 1) * size // (2 * BAND_CELLS))
            said = [run for runs in rings if (run := _at(runs, middle)) is not None]
            latest = max(said, key=lambda run: run.token, default=None)
            yield NOBODY if latest is None else self._owners.setdefault(latest.owner, len(self._owners))


def _largest(views: Iterable[View]) -> int:
    """Number of runs in the largest ring."""
    return max((len(runs) for view in views for runs in view.rings.values()), default=0)


def _at(runs: Sequence[Run], address: int) -> Run | None:
    number = bisect_right(runs, address, key=lambda run: run.start) - 1
    return runs[number] if number >= 0 and address < runs[number].stop else None


def _named(owners: Iterable[Peer]) -> Iterator[str]:
    """Names as in `Chart.owners`."""
    lives: Counter[str] = Counter()
    for peer in owners:
        lives[peer.name] += 1
        yield peer.name if lives[peer.name] == 1 else f"{peer.name}'{lives[peer.name]}"


def _nth(domain: Sequence[Range], offset: int) -> int:
    """An address by its number. Gaps between pools do not count: in IPv6 they far exceed the pools."""
    for part in domain:
        if offset < part.size:
            return part.start + offset
        offset -= part.size
    raise IndexError(offset)


def _ends(ring: RingId, domain: Sequence[Range]) -> str:
    """Text as in `Chart.rings`."""
    ends = (address for part in domain for address in (part.start, part.stop - 1))
    return " ".join(format_address(ring.family, address) for address in ends)


def _padded(sample: Sample, machines_count: int) -> Sample:
    """The sample with values for every machine, also for those that were added later."""
    none = (0,) * (machines_count - len(sample.running))
    return replace(
        sample,
        running=sample.running + (False,) * len(none),
        free=sample.free + none,
        used=sample.used + none,
        sent_bytes=sample.sent_bytes + none,
    )
