"""
The facts of a run on real hosts, in the order in which they became known, each judged at once.

Clients and faults write from their own threads; one lock orders the facts.
"""

from __future__ import annotations

import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import count

from simulations.checkers.all_checkers import AllCheckers, all_checkers
from simulations.simulator.facts import Fact, Given, Observed
from simulations.simulator.outcome import Mark

TAIL_MAX = 30
"""Number of facts kept from before the first violation."""


class Journal:
    """The facts and marks of one run; thread-safe."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        """Held while a fact is written; hold it to write several facts as one."""
        # On real hosts nothing says how many addresses a daemon had free when it took a request,
        # so no checker can tell whether one of them should have cooled longer.
        self.checkers = AllCheckers(all_checkers(cooldown_s=0.0))
        self.checkers.on_first = self._on_first
        self.given_count = 0
        self.failures: Counter[str] = Counter()
        """Requests for addresses that got none, by reason."""
        self.facts_count = 0
        self.marks: list[Mark] = []
        self.tail: tuple[str, ...] = ()
        """The last facts before the first violation, if there was one."""
        self._lasting: set[int] = set()
        """Marks that have not ended."""
        self._last: deque[Fact] = deque(maxlen=TAIL_MAX)
        self._began = time.monotonic()
        self._requests = count(1)

    @property
    def now(self) -> float:
        """Seconds since the beginning."""
        return time.monotonic() - self._began

    def next_request(self) -> int:
        """A number for a request."""
        with self.lock:
            return next(self._requests)

    def state(self, fact: Callable[[float], Fact]) -> None:
        """Record a fact, with the time at which it becomes known, and judge it."""
        with self.lock:
            stated = fact(self.now)
            self.facts_count += 1
            if not isinstance(stated, Observed):
                self._last.append(stated)
            self.given_count += isinstance(stated, Given)
            self.checkers.hear(stated)

    def accuse(self, checker: str, text: str) -> None:
        """Record a violation that was found elsewhere."""
        with self.lock:
            self.checkers.report(checker, self.now, text)

    def mark(self, kind: str, machines: Sequence[str], text: str, *, lasting: bool = False) -> None:
        """Mark an event that happens now, `kind` as in `Mark`; a lasting one goes on until `end`."""
        with self.lock:
            now = self.now
            self.marks.append(Mark(kind, now, now if lasting else None, tuple(machines), text))
            if lasting:
                self._lasting.add(len(self.marks) - 1)

    def end(self, kind: str, machines: Sequence[str] = ()) -> None:
        """End the lasting marks of this kind, for one of these machines or for any."""
        with self.lock:
            for number in sorted(self._lasting):
                mark = self.marks[number]
                if mark.kind == kind and (not machines or set(mark.machines) & {*machines}):
                    self.marks[number] = replace(mark, until=self.now)
                    self._lasting.discard(number)

    def close(self) -> None:
        """End all lasting marks."""
        with self.lock:
            for kind in {self.marks[number].kind for number in self._lasting}:
                self.end(kind)

    def _on_first(self) -> None:
        self.tail = tuple(f"{fact.when:9.3f}  {fact}" for fact in self._last)
