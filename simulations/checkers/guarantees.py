"""Describes the main invariants in an operator's words, and tracks which of them a run was able to check."""

from __future__ import annotations

from collections.abc import Iterable

from simulations.simulator.facts import Fact, KeyAllocated, Observed, OwnershipReport
from simulations.simulator.outcome import Guarantee, Violation

GUARANTEES = {
    "uniqueness": "no address was allocated twice",
    "ownership": "no two nodes owned the same address",
    "local": "a node with a free address allocated it without asking another node",
    "work": "a node reported exhaustion only if it could reach no free address",
    "liveness": "every request to a running daemon got a response",
    "durability": "no allocation was lost or leaked",
    "coverage": "every address had an owner at the end",
    "convergence": "all nodes agreed at the end",
}
"""What it means that a checker found nothing, by the checker's name."""


class Guarantees:
    """Notes which checkers have received the facts that they need. Some runs cannot supply them all."""

    def __init__(self) -> None:
        self._checked: set[str] = set()

    def on_fact(self, fact: Fact) -> None:
        """Notes the checkers that can judge a fact."""
        match fact:
            case KeyAllocated():
                self._checked.update(("uniqueness", "liveness", "work"))
                if fact.free_before is not None:
                    self._checked.add("local")
            case Observed(settled=True):
                self._checked.update(("durability", "coverage", "convergence"))
            case Observed() | OwnershipReport():
                self._checked.add("ownership")
            case _:
                pass

    def results(self, violations: Iterable[Violation]) -> tuple[Guarantee, ...]:
        """Returns the result of each guarantee."""
        results = dict.fromkeys(self._checked, "held") | {each.checker: "violated" for each in violations}
        return tuple(
            Guarantee(checker, text, results.get(checker, "not checked"))
            for checker, text in GUARANTEES.items()
        )
