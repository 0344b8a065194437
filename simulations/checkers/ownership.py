"""
Checks that no two running daemons claim to own the same address.

A small cluster is checked on every change of ownership, and a large one whenever all daemons are observed.
There are three exceptions:

- Daemons that an operator is removing are ignored, because they may not know of their removal yet.
- If a snapshot was restored while no up-to-date member was reachable, two daemons may claim the same range
  until they reconnect. The check is then postponed until all faults are over and the cluster has settled.
- A consensus decision can reassign some addresses before their owner learns of it. The former owner still
  reports them as its own, which is harmless because it cannot allocate them. Its claim is *overruled*, and
  counts as a violation only once the cluster has settled.

The last exception covers addresses that a pool change has removed, which a later pool may reuse. It also
covers the reserved range `NAMES`, whose addresses only determine which daemon is responsible for a sticky
name.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from ring.address import Range, subtract
from ring.ring import Peer
from simulations.checkers.base import format_address
from simulations.simulator.facts import (
    DaemonExited,
    Fact,
    Observed,
    OwnershipReport,
    PoolChangeRequested,
    RecordsLost,
    Refused,
    RemovalRequested,
    RunStarted,
    View,
)
from simulations.simulator.pools import domains_of
from weaveipam.core.protocol.values import NAMES, Pool, RingId


class _Claim(NamedTuple):
    """A range that a daemon reports as its own."""

    ring: RingId
    range: Range
    machine: str
    generation: int
    """The number of the last decision that assigned an owner to the range."""
    decisions: int
    """The number of the last decision that the daemon knows."""


class Ownership:
    """Checks that the ranges that different daemons claim never overlap."""

    name = "ownership"

    def __init__(self) -> None:
        self._reports: dict[str, OwnershipReport] = {}
        """The latest ownership report of each running daemon, by machine name."""
        self._being_removed: set[Peer] = set()
        """The identities whose removal an operator has requested."""
        self._served_stale_state = False
        """Whether a restored daemon may still claim ranges that it owned in the past."""
        self._pools: dict[str, list[Pool]] = {}
        """Every definition that each pool may have had, by pool name."""
        self._vacated: dict[int, Mapping[RingId, tuple[Range, ...]]] = {}
        """The addresses that each pool change may have removed, by request number, unless it was rejected."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        match fact:
            case RunStarted():
                self._pools = {pool.name: [pool] for pool in fact.pools}
            case PoolChangeRequested():
                self._record_change(fact)
            case Refused():
                self._vacated.pop(fact.request_id, None)
            case RecordsLost():
                self._served_stale_state = self._served_stale_state or fact.isolated
            case RemovalRequested():
                self._being_removed.update(fact.identities)
                self._reports = {
                    name: report
                    for name, report in self._reports.items()
                    if report.identity not in fact.identities
                }
            case OwnershipReport() if fact.identity not in self._being_removed:
                self._reports[fact.machine] = fact
                if not self._served_stale_state:
                    yield from self._check_overlaps(
                        claim for report in self._reports.values() for claim in _claims_in_report(report)
                    )
            case DaemonExited():
                self._reports.pop(fact.machine, None)
            case Observed() if fact.settled or not self._served_stale_state:
                views = [
                    (name, view)
                    for name, view in fact.views.items()
                    if view.identity not in self._being_removed
                ]
                claims = (
                    claim for name, view in views if view.serving for claim in _claims_in_view(name, view)
                )
                yield from self._check_overlaps(claims, settled=fact.settled)
            case _:
                pass

    def _record_change(self, change: PoolChangeRequested) -> None:
        definitions, new_definitions = (
            self._pools.setdefault(change.name, []),
            [change.wanted] if change.wanted else [],
        )
        remaining = domains_of(new_definitions)
        self._vacated[change.request_id] = {
            ring: subtract(ranges, remaining.get(ring, ()))
            for ring, ranges in domains_of(definitions).items()
        }
        definitions += new_definitions

    def _check_overlaps(self, claims: Iterable[_Claim], *, settled: bool = False) -> Iterator[str]:
        """Yields a message for each overlap between claims. The claims of one daemon never overlap."""
        overlapping: list[_Claim] = []
        for claim in sorted(claims):
            overlapping = [
                other
                for other in overlapping
                if other.ring == claim.ring and other.range.stop > claim.range.start
            ]
            for other in overlapping:
                common: tuple[Range, ...] = (
                    Range(claim.range.start, min(other.range.stop, claim.range.stop)),
                )
                if not settled and (_overrules(claim, other) or _overrules(other, claim)):
                    vacated = (
                        part for ranges in self._vacated.values() for part in ranges.get(claim.ring, ())
                    )
                    common = subtract(common, (NAMES, *vacated))
                for part in common:
                    text = format_address((claim.ring, part))
                    yield f"both {other.machine} and {claim.machine} report that they own {text}"
            overlapping.append(claim)


def _overrules(claim: _Claim, other: _Claim) -> bool:
    """Returns whether `claim` is based on a decision that the daemon of `other` does not know."""
    return claim.generation > other.decisions


def _claims_in_report(report: OwnershipReport) -> Iterator[_Claim]:
    for ring, ranges in report.ranges.items():
        for part in ranges:
            yield _Claim(
                ring, part, report.machine, report.generations.get((ring, part), 0), report.decisions
            )


def _claims_in_view(machine: str, view: View) -> Iterator[_Claim]:
    decisions = 0 if view.configuration is None else view.configuration.decisions
    for ring, runs in view.rings.items():
        for run in (run for run in runs if run.owner == view.identity):
            yield _Claim(ring, run.range, machine, run.token.generation, decisions)
