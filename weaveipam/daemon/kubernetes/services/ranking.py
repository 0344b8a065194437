"""Chooses among the `candidates` for a layer 2 address. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from weaveipam.core.protocol.fitness import Fault
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.rendezvous import Rendezvous, without

_choose_by_hash = Rendezvous().first


class Preferences(NamedTuple):
    """How the election chooses among equally fit nodes. All addresses must share the sets."""

    cordoned: frozenset[str] = frozenset()
    """The nodes that may be shut down soon."""
    fallbacks: frozenset[str] = frozenset()
    """The nodes that do not match the pool's `preferred_announcers`."""
    needs_endpoint: bool = False
    """COMPAT(0.13.0, running): whether nodes with an endpoint come first, as they do in that release."""


class Verdicts:
    """
    The fitness of one segment's nodes. `Segment` describes `steady` and `responsive`.

    `faults` are those of the unfit nodes. All addresses must share the large sets, for `Rendezvous`.
    """

    def __init__(
        self,
        faults: Mapping[str, tuple[Fault, ...]],
        steady: frozenset[str],
        responsive: frozenset[str],
        profiles: Mapping[str, NodeProfile],
    ) -> None:
        self._profiles = profiles
        self.faults = faults
        self._steady = steady
        self.fit = steady.difference(faults)
        self._substitutes = {"": self.fit}
        effects = {name: {fault.effect for fault in found} for name, found in faults.items()}
        self._local_only = steady.intersection(name for name in faults if effects[name] == {"local-only"})
        self._selective = steady.intersection(name for name in faults if effects[name] == {"selective"})
        self._broken = broken = frozenset(name for name in faults if "broken" in effects[name])
        self._unbroken = steady.difference(broken), responsive.difference(broken)

    def substitutes(self, prerequisite: str) -> frozenset[str]:
        """Returns the fit nodes that have a prerequisite, or all of them for an empty one."""
        if prerequisite not in self._substitutes:
            names = (name for name in self.fit if prerequisite in self._profiles[name].prerequisites)
            self._substitutes[prerequisite] = frozenset(names)
        return self._substitutes[prerequisite]

    def breaking(self, name: str, address: str, services: Sequence[AnnouncedService]) -> Fault | None:
        """Returns a fault that keeps a node from serving an address, or None."""
        for fault in self.faults.get(name, ()):
            if fault.breaks(address, has_endpoint=any(name in service.endpoints for service in services)):
                return fault
        return None

    def without_broken(
        self, nodes: frozenset[str], address: str, services: Sequence[AnnouncedService]
    ) -> frozenset[str]:
        """Returns those of the nodes that no fault keeps from serving an address."""
        broken = [name for name in self.faults if self.breaking(name, address, services)]
        return nodes.difference(broken) if broken else nodes

    def is_broken_on_all(
        self, nodes: frozenset[str], address: str, services: Sequence[AnnouncedService]
    ) -> bool:
        """Returns whether none of these nodes can serve an address."""
        if len(nodes) > len(self.faults):
            return False
        return all(self.breaking(name, address, services) for name in nodes - self._broken)

    def ranks(
        self, address: str, services: Sequence[AnnouncedService], incumbents: Iterable[str]
    ) -> Iterator[frozenset[str]]:
        """Yields the best sets of candidates for `elect_node`, unless all nodes are fit."""
        if not self.faults:
            return
        holders = self._steady.intersection(incumbents)
        # An address leaves its node only if it is broken there, and only for a node that can serve it.
        broken = {name: fault for name in holders if (fault := self.breaking(name, address, services))}
        yield holders.difference(broken)
        yield self.substitutes(max((fault.needs for fault in broken.values()), default=""))
        yield frozenset(name for name in self._selective if not self.breaking(name, address, services))
        yield self._local_only.intersection(name for service in services for name in service.endpoints)
        yield holders
        yield self.fit
        yield from self._unbroken


def elect_node(
    address: str,
    services: Sequence[AnnouncedService],
    ranks: Iterable[frozenset[str]],
    incumbents: Mapping[str, int],
    preferences: Preferences,
    choose: Callable[[str, frozenset[str]], str] = _choose_by_hash,
) -> str | None:
    """
    Elects the node for a local address, or returns None if no node is eligible.

    Among the candidates, the incumbents with the highest term come first, then nodes that are not cordoned,
    and then the pool's preferred nodes.

    Args:
        address: The address to announce.
        services: The Services that share the address.
        ranks: Sets of candidates, best first. The first set with an eligible node is used.
        incumbents: The term of each node that holds the address and may keep it.
        preferences: The nodes to avoid.
        choose: The `first` of the `Rendezvous` that breaks ties.
    """
    required = required_nodes(services)
    for rank in ranks:
        nodes = rank if required is None else rank & required
        if holders := [name for name in incumbents if name in nodes]:
            latest = max(incumbents[name] for name in holders)
            nodes = frozenset(name for name in holders if incumbents[name] == latest)
        if preferences.needs_endpoint and required is None:
            nodes = nodes.intersection(node for service in services for node in service.endpoints) or nodes
        if nodes:
            subtract = without if nodes is rank else frozenset.difference
            for avoided in filter(None, (preferences.cordoned, preferences.fallbacks)):
                nodes = subtract(nodes, avoided) or nodes
            return choose(address, nodes)
    return None


def required_nodes(services: Sequence[AnnouncedService]) -> frozenset[str] | None:
    """
    Returns the nodes that can serve all Services with the `Local` traffic policy, or None if any node can.

    A Service must not break the other Services that share its address. It is therefore ignored if it has no
    endpoints, or if none of them is on a node that can serve the older Services.
    """
    required: frozenset[str] | None = None
    for service in sorted(services, key=lambda service: (service.created, service.name)):
        if service.is_local and service.endpoints:
            nodes = frozenset(service.endpoints)
            if required is None:
                required = nodes
            elif common := required & nodes:
                required = common
    return required
