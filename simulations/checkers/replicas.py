"""
Checks that a replicated durable allocation survives the loss and removal of any one daemon.

An observation with `replicated` states that the cluster is connected, and has had time to replicate. All
durable allocations that it shows count as replicated. So does a durable cluster-wide key from its response
on, until the next daemon is lost. The next such observation must show each of them with the same addresses,
unless a client has asked to release it, or more than one daemon was lost in between.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.checkers.base import Address, shown
from simulations.checkers.electorate import Electorate
from simulations.simulator.facts import Asked, Fact, NameAnswered, NameAsked, Observed
from weaveipam.core.protocol.keys import CLUSTER


class Replicas:
    """Invariant 16."""

    name = "replicas"

    def __init__(self) -> None:
        self._electorate = Electorate()
        self._replicated: dict[tuple[Address, ...], str] = {}
        """The keys of the replicated allocations, by their addresses."""
        self._asked: dict[int, str] = {}
        """The keys of the open requests for cluster-wide keys."""

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        losses = self._electorate.losses_since_replication
        self._electorate.hear(fact)
        match fact:
            case Asked(give=False):
                self._release(fact.key)
            case NameAsked(wish=None):
                self._release(fact.name.removeprefix(CLUSTER))
            case NameAsked(key=str(key)):
                self._asked[fact.request] = key
            case NameAnswered():
                asked = self._asked.pop(fact.request, None)
                if asked is not None and fact.durable and losses == 0:
                    self._replicated[fact.addresses] = asked
            case Observed(replicated=True):
                present = {held: key for view in fact.views.values() for held, key in view.durable}
                for held, key in self._replicated.items() if losses <= 1 else ():
                    if held not in present:
                        yield f"the durable allocation of {key} is lost. It had {', '.join(map(shown, held))}"
                self._replicated = present
            case _:
                pass

    def _release(self, released: str) -> None:
        self._asked = {number: key for number, key in self._asked.items() if key != released}
        self._replicated = {held: key for held, key in self._replicated.items() if key != released}
