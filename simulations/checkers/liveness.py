"""
Checks that a running daemon responds to every request in time.

Once the cluster has settled, a daemon may also reject a request only for a legitimate reason, such as a full
pool.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from simulations.checkers.base import CLIENTS_OWN, Questions
from simulations.simulator.facts import Fact, Forgot, Observed, Refused

ANSWER_S = 30.0
"""
Seconds within which a daemon that runs without interruption must respond to a request.

This is the wait that requests specify, doubled to allow for slow disks and slow machines.
"""
EXCUSES = CLIENTS_OWN | {"exhausted"}
"""The reasons for which a request may still be rejected after the cluster has settled."""


class Liveness:
    """Checks for overdue responses, and for unjustified refusals in a settled cluster."""

    name = "liveness"

    def __init__(self) -> None:
        self._questions = Questions()
        self._settled_at = math.inf
        self._late: set[int] = set()
        """The numbers of the requests that have already been reported as overdue."""
        self._paused_at: dict[str, float] = {}
        """For each machine, when its daemon was last seen paused."""
        self._has_absent_owners = False
        """Whether an identity is gone. Its sticky names are unavailable until it is removed."""

    def hear(self, fact: Fact) -> Iterator[str]:
        asked = self._questions.hear(fact)
        match fact:
            case Observed():
                yield from self._look(fact)
                self._has_absent_owners |= bool(fact.gone)
                if fact.settled:
                    self._settled_at = min(self._settled_at, fact.when)
            case Forgot():
                self._has_absent_owners = True
            case Refused() if asked is not None and asked.when >= self._settled_at:
                is_named = asked.wish is not None and asked.wish.sticky
                may_be_away = self._has_absent_owners and is_named and fact.reason == "not-ready"
                if fact.reason not in EXCUSES and not may_be_away:
                    yield f"all is settled, and {asked.machine} refuses {asked.key}: {fact.detail}"
            case _:
                pass

    def _look(self, observed: Observed) -> Iterator[str]:
        self._paused_at.update(dict.fromkeys(observed.paused, observed.when))
        for question in self._questions:
            if question.when + ANSWER_S >= observed.when:
                break  # all later requests are in time as well
            if self._paused_at.get(question.machine, -math.inf) + ANSWER_S >= observed.when:
                continue
            view = observed.views.get(question.machine)
            if question.request not in self._late and view is not None and view.life == question.life:
                self._late.add(question.request)
                waited_s = observed.when - question.when
                yield f"{question.machine} has not answered {question.key} for {waited_s:.1f} s"
