"""
Records the events of a run on real hosts, and passes each one to the invariant checkers immediately.

A *fact* is something that an outside observer can know, such as a client's request or a daemon's response. A
*mark* annotates the report's timeline, for example with a fault. Clients and fault injection write from
different threads, so a single lock puts all facts in order.
"""

from __future__ import annotations

import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import count

from simulations.checkers.all_checkers import AllCheckers, all_checkers
from simulations.simulator.facts import Fact, KeyAllocated, Observed
from simulations.simulator.outcome import Mark

TAIL_MAX = 30
"""The number of facts leading up to the first violation that are kept for the report."""


class Journal:
    """The facts and marks of one run. This class is thread-safe."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        """Held while a fact is recorded. Callers can hold it to record several facts atomically."""
        # On real hosts we cannot tell how many free addresses a daemon had when it received a request, so the
        # checkers cannot judge whether it reused an address before the cooldown was over.
        self.checkers = AllCheckers(all_checkers(cooldown_s=0.0))
        self.checkers.on_first = self._on_first_violation
        self.given_count = 0
        """The number of allocation requests that succeeded."""
        self.failures: Counter[str] = Counter()
        """The number of allocation requests that failed, keyed by reason."""
        self.facts_count = 0
        self.marks: list[Mark] = []
        self.on_mark: Callable[[Mark], None] = lambda _mark: None
        """Called for each new mark."""
        self.tail: tuple[str, ...] = ()
        """The facts leading up to the first violation. Empty if there was no violation."""
        self._open_marks: set[int] = set()
        """The indexes in `marks` of the intervals that are still open."""
        self._recent_facts: deque[Fact] = deque(maxlen=TAIL_MAX)
        self._started_at = time.monotonic()
        self._requests = count(1)

    @property
    def now(self) -> float:
        """Seconds since the start of the run."""
        return time.monotonic() - self._started_at

    def next_request(self) -> int:
        """Returns a new, unique request number."""
        with self.lock:
            return next(self._requests)

    def record(self, make_fact: Callable[[float], Fact]) -> None:
        """Records a fact and runs the checkers on it. The callable builds the fact from the current time."""
        with self.lock:
            fact = make_fact(self.now)
            self.facts_count += 1
            if not isinstance(fact, Observed):
                self._recent_facts.append(fact)
            self.given_count += isinstance(fact, KeyAllocated)
            self.checkers.on_fact(fact)

    def report_violation(self, checker: str, text: str) -> None:
        """Records a violation that was detected outside the checkers, under the given checker's name."""
        with self.lock:
            self.checkers.report(checker, self.now, text)

    def mark(self, kind: str, machines: Sequence[str], text: str, *, lasting: bool = False) -> None:
        """Adds a `Mark` at the current time. If `lasting` is true, it is an interval that `end` closes."""
        with self.lock:
            now = self.now
            self.marks.append(Mark(kind, now, now if lasting else None, tuple(machines), text))
            self.on_mark(self.marks[-1])
            if lasting:
                self._open_marks.add(len(self.marks) - 1)

    def end(self, kind: str, machines: Sequence[str] = ()) -> None:
        """Closes the open marks of a kind. If `machines` is given, a mark must involve one of them."""
        with self.lock:
            for number in sorted(self._open_marks):
                mark = self.marks[number]
                if mark.kind == kind and (not machines or set(mark.machines) & {*machines}):
                    self.marks[number] = replace(mark, until=self.now)
                    self._open_marks.discard(number)

    def close(self) -> None:
        """Closes all open marks."""
        with self.lock:
            for kind in {self.marks[number].kind for number in self._open_marks}:
                self.end(kind)

    def _on_first_violation(self) -> None:
        self.tail = tuple(f"{fact.when:9.3f}  {fact}" for fact in self._recent_facts)
