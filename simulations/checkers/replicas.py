"""
Checks that a replicated durable allocation survives the loss and removal of any one daemon.

A *durable* allocation, such as the address of a virtual machine, must outlive its host, so its daemon copies
it to other members in the background. The simulator sets the flag `Observed.replicated` when it queries a
cluster that is connected and has had time to do that. All durable allocations in such an observation count as
replicated. So does a durable cluster-wide key as soon as its response arrives, provided that no daemon has
been lost since the last such observation.

The next such observation must contain each of these allocations with the same addresses, unless a client has
requested its release or more than one daemon was lost in between.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.checkers.base import Address, format_address
from simulations.checkers.electorate import Electorate
from simulations.simulator.facts import Fact, KeyRequested, NameRequested, NameResult, Observed
from weaveipam.core.protocol.keys import CLUSTER


class Replicas:
    """Checks that no durable allocation disappears between two observations of a replicated cluster."""

    name = "replicas"

    def __init__(self) -> None:
        self._electorate = Electorate()
        self._replicated: dict[tuple[Address, ...], str] = {}
        """The keys of the replicated allocations, by their addresses."""
        self._pending: dict[int, str] = {}
        """The key of each pending request for a cluster-wide key, by request number."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        losses = self._electorate.losses_since_replication
        self._electorate.on_fact(fact)
        match fact:
            case KeyRequested(is_allocation=False):
                self._release(fact.key)
            case NameRequested(body=None):
                self._release(fact.name.removeprefix(CLUSTER))
            case NameRequested(key=str(key)):
                self._pending[fact.request_id] = key
            case NameResult():
                requested_key = self._pending.pop(fact.request_id, None)
                if requested_key is not None and fact.durable and losses == 0:
                    self._replicated[fact.addresses] = requested_key
            case Observed(replicated=True):
                present = {addresses: key for view in fact.views.values() for addresses, key in view.durable}
                must_survive = self._replicated if losses <= 1 else {}
                for addresses, key in must_survive.items():
                    if addresses not in present:
                        text = ", ".join(map(format_address, addresses))
                        yield f"the durable allocation of {key} is lost. It had {text}"
                self._replicated = present
            case _:
                pass

    def _release(self, released: str) -> None:
        self._pending = {number: key for number, key in self._pending.items() if key != released}
        self._replicated = {addresses: key for addresses, key in self._replicated.items() if key != released}
