"""
Divides a run into phases, and counts what the clients on each side of a partition experienced in them.

The formation of the cluster and the final check are phases of their own, so that their requests and traffic
do not distort the scenario's figures. In between, each fault that the scenario injects or ends begins a
phase. Simulated and real clusters are counted alike, from the facts that the checkers see.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import permutations

from simulations.report.formatting import node_names
from simulations.simulator.facts import Abandoned, Fact, KeyAllocated, KeyRequested, Observed, Refused, View
from simulations.simulator.outcome import Figures, Mark, Part, Phase, Side, percentiles

DELAY_S = 1.0
"""The wait from which a client counts as delayed, even if it was never refused."""
INSTANT_S = 0.5
"""The time within which consecutive faults begin one phase, unless a request arrives in between."""
HOST_FAULTS = frozenset({"crash", "stop", "start", "join", "power-cut", "pause", "slow", "disk"})
"""The kinds of `Mark` that begin a phase."""
_PARTITION, _PARTIAL, _ONE_WAY, _HEALED = "partition", "partial partition", "one-way partition", "healed"
_NETWORK_STATES = frozenset({_PARTITION, _PARTIAL, _ONE_WAY, _HEALED})


@dataclass(slots=True)
class _Tally:
    """The mutable form of a `Side`."""

    nodes: tuple[str, ...] = ()
    fewest_free: int | None = None
    served: int = 0
    refused: Counter[str] = field(default_factory=Counter)
    delayed: set[str] = field(default_factory=set)
    longest_wait_s: float = 0.0
    ran_out_at: float | None = None


@dataclass(slots=True)
class _OpenPhase:
    """The mutable form of a `Phase`, with the values that the run's counters had when it began."""

    part: Part
    events: list[str]
    at: float
    sides: list[_Tally]
    sent_bytes: int
    divergences: int
    has_requests: bool = False
    heals: bool = False
    agreed_at: float | None = None


class PhaseLog:
    """
    The phases of one run. The stage reports its faults, and the checkers pass on all facts.

    Args:
        now: Returns the seconds since the start of the run.
        names: Returns the names of all machines.
        sent_bytes: Returns the bytes that each machine has sent so far.
        divergences_s: The growing list of the periods in which connected daemons had different rings.
    """

    def __init__(
        self,
        now: Callable[[], float],
        names: Callable[[], Iterable[str]],
        sent_bytes: Callable[[], Mapping[str, int]],
        divergences_s: Sequence[float],
    ) -> None:
        self._now = now
        self._names = names
        self._sent_bytes = sent_bytes
        self._divergences_s = divergences_s
        self._phases = [_OpenPhase("formation", ["cluster formation"], 0.0, [_Tally()], 0, 0)]
        self._is_scripted = False
        self._cuts: list[tuple[frozenset[str], frozenset[str]]] = []
        self._is_impaired = False
        self._last_mark: Mark | None = None
        self._healing: _OpenPhase | None = None
        """The phase that has ended a partition, until the daemons agree."""
        self._requests: dict[int, tuple[KeyRequested, _Tally]] = {}
        """The pending allocation requests, each with its side."""
        self._waiting: dict[str, tuple[float, _Tally]] = {}
        """When and where each key that has no address yet was first requested."""
        self._runs_max = 0
        self._free: dict[str, int] = {}
        """The free addresses of each daemon, when it was last observed."""

    # The course of the run

    def begin_scenario(self, *, is_scripted: bool = True) -> None:
        """Ends the formation. Random faults overlap, so an unscripted run has one phase for all of them."""
        self._is_scripted = is_scripted
        self._begin("scenario", [] if is_scripted else ["random faults"])

    def begin_final_check(self) -> None:
        """Ends the scenario, and any partition that it has left in place."""
        if self._phases[-1].part != "final-check":
            self._is_scripted = False
            self._heal("final-check", "final check")

    def note_mark(self, mark: Mark) -> None:
        """Begins a phase if the mark describes a scripted fault of some hosts."""
        if not self._is_scripted or mark.kind not in HOST_FAULTS:
            return
        last = self._last_mark
        if last and (last.kind, last.at) == (mark.kind, mark.at) and {*mark.machines} <= {*last.machines}:
            return  # it only details the previous mark
        self._last_mark, names = mark, node_names(mark.machines)
        self._is_impaired |= mark.kind == "slow"
        self._begin("scenario", [mark.text if names in mark.text else f"{names}: {mark.text}"])

    def split(self, groups: Sequence[Sequence[str]]) -> None:
        """Notes a call of `Stage.split`."""
        names = frozenset(self._names())
        isolated = ([name] for name in names.difference(*groups))
        self._cut((frozenset(side), names.difference(side)) for side in (*groups, *isolated))

    def cut(self, sources: Sequence[str], targets: Sequence[str]) -> None:
        """Notes a call of `Stage.cut`."""
        self._cut([(frozenset(sources), frozenset(targets))])

    def heal(self) -> None:
        """Notes that the network works again."""
        if self._is_scripted and (self._cuts or self._is_impaired):
            self._heal("scenario", _HEALED)

    def _cut(self, cuts: Iterable[tuple[frozenset[str], frozenset[str]]]) -> None:
        if self._is_scripted:
            self._cuts += cuts
            self._healing = None
            self._begin("scenario", [])

    def _heal(self, part: Part, event: str) -> None:
        was_cut, self._cuts, self._is_impaired = bool(self._cuts), [], False
        self._begin(part, [event])
        if was_cut:
            self._healing = self._phases[-1]
            self._healing.heals = True

    def _begin(self, part: Part, events: list[str]) -> None:
        now, last, sides = self._now(), self._phases[-1], self._sides()
        if last.part != part or last.has_requests or now >= last.at + INSTANT_S:
            last = _OpenPhase(part, [], now, [], sum(self._sent_bytes().values()), len(self._divergences_s))
            self._phases.append(last)
        if self._cuts or _HEALED in events:
            last.events = [event for event in last.events if event not in _NETWORK_STATES]
        if self._cuts:
            last.events.insert(0, self._describe_cuts(sides))
            last.heals = False
        last.events += events
        last.sides = [_Tally(nodes, self._fewest_free(nodes)) for nodes in sides]

    def _fewest_free(self, nodes: Iterable[str]) -> int | None:
        return min((self._free[name] for name in nodes if name in self._free), default=None)

    def _sides(self) -> list[tuple[str, ...]]:
        """Groups the machines that the cuts treat alike. Without cuts, one empty group stands for all."""
        groups: dict[object, list[str]] = {}
        for name in self._names() if self._cuts else ():
            roles = tuple((name in sources, name in targets) for sources, targets in self._cuts)
            groups.setdefault(roles, []).append(name)
        return [tuple(names) for names in groups.values()] or [()]

    def _describe_cuts(self, sides: Sequence[Sequence[str]]) -> str:
        pairs = set(permutations((side[0] for side in sides), 2))
        blocked = {(a, b) for a, b in pairs if any(a in cut[0] and b in cut[1] for cut in self._cuts)}
        if blocked == pairs:
            return _PARTITION
        return _PARTIAL if blocked == {(b, a) for a, b in blocked} else _ONE_WAY

    # Observations

    @property
    def awaits_agreement(self) -> bool:
        """Whether a partition has healed, and the daemons have not been seen to agree since."""
        return self._healing is not None

    def compare(self, views: Mapping[str, View], running: Collection[str]) -> None:
        """Notes the time if the `running` daemons see each other and have equal rings after a partition."""
        if self._healing is None or any(name not in views for name in running):
            return
        first = next(iter(views.values()), None)
        if first and all(v.alive.issuperset(running) and v.rings == first.rings for v in views.values()):
            self._healing.agreed_at, self._healing = self._now(), None

    def on_fact(self, fact: Fact) -> None:
        """Counts an allocation request in the phase in which it was sent."""
        phase = self._phases[-1]
        if isinstance(fact, Observed):
            self._free |= {name: sum(view.free.values()) for name, view in fact.views.items() if view.serving}
        match fact:
            case KeyRequested(is_allocation=True):
                side = self._side_of(fact.machine, phase)
                phase.has_requests = True
                self._requests[fact.request_id] = fact, side
                self._waiting.setdefault(fact.key, (fact.when, side))
            case KeyAllocated() | Refused() | Abandoned() if fact.request_id in self._requests:
                self._count_response(fact, *self._requests.pop(fact.request_id))
            case Observed() if phase.part == "scenario":
                sizes = (len(runs) for view in fact.views.values() for runs in view.rings.values())
                self._runs_max = max(self._runs_max, *sizes, 0)
            case _:
                pass

    def _side_of(self, machine: str, phase: _OpenPhase) -> _Tally:
        for side in phase.sides:
            if not side.nodes or machine in side.nodes:
                return side
        phase.sides.append(_Tally((machine,)))  # it has joined during the partition
        return phase.sides[-1]

    def _count_response(
        self, response: KeyAllocated | Refused | Abandoned, request: KeyRequested, side: _Tally
    ) -> None:
        key = request.key
        since, first_side = self._waiting.get(key, (request.when, side))
        wait_s = response.when - since
        first_side.longest_wait_s = max(first_side.longest_wait_s, wait_s)
        if isinstance(response, KeyAllocated) or (isinstance(response, Abandoned) and response.by_client):
            side.served += isinstance(response, KeyAllocated)
            self._waiting.pop(key, None)
            if wait_s >= DELAY_S:
                first_side.delayed.add(key)
            return
        reason = response.reason if isinstance(response, Refused) else "no-answer"
        side.refused[reason] += 1
        first_side.delayed.add(key)
        # If the other owners seem to be alive but do not respond, the request times out instead.
        has_none = isinstance(response, Refused) and (reason == "exhausted" or response.free_before == 0)
        if has_none and (side.ran_out_at is None or request.when < side.ran_out_at):
            side.ran_out_at = round(request.when, 3)

    # Results

    def phases(self) -> tuple[Phase, ...]:
        """Returns the phases so far."""
        ends = (*(phase.at for phase in self._phases[1:]), self._now())
        return tuple(
            Phase(
                part=phase.part,
                title="; ".join(phase.events) or "no faults",
                at=round(phase.at, 3),
                seconds=round(end - phase.at, 3),
                sides=tuple(map(self._freeze, phase.sides)),
                heals=phase.heals,
                agreed_after_seconds=phase.agreed_at and round(phase.agreed_at - phase.at, 3),
            )
            for phase, end in zip(self._phases, ends, strict=True)
            if end > phase.at or phase.has_requests or phase.heals
        )

    def _freeze(self, side: _Tally) -> Side:
        return Side(
            nodes=side.nodes,
            served=side.served,
            refused=dict(sorted(side.refused.items())),
            delayed=len(side.delayed),
            unserved=len(side.delayed.intersection(self._waiting)),
            longest_wait_seconds=round(side.longest_wait_s, 6),
            ran_out_at=side.ran_out_at,
            fewest_free=side.fewest_free,
        )

    def figures(self) -> Figures | None:
        """Returns the totals of the scenario's phases, or None if the run ended early."""
        scenario, end = [phase for phase in self._phases if phase.part == "scenario"], self._phases[-1]
        if not scenario or end.part != "final-check":
            return None
        start, sides = scenario[0], [side for phase in scenario for side in phase.sides]
        node_seconds = max(len([*self._names()]) * (end.at - start.at), 1e-9)
        return Figures(
            allocations=sum(side.served for side in sides),
            failures_by_reason=dict(sorted(sum((side.refused for side in sides), Counter[str]()).items())),
            gossip_bytes_per_node_per_second=round((end.sent_bytes - start.sent_bytes) / node_seconds, 1),
            convergence_seconds=percentiles(self._divergences_s[start.divergences : end.divergences]),
            ring_runs_max=self._runs_max,
        )
