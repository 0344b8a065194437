"""
Keeps the result of the election for every Service address, and repeats it only where a change can matter.

The results always equal those of a new `NodeElection` for all addresses. This module performs no I/O.

| Change | Addresses that are elected again |
| --- | --- |
| a Service or its endpoints | those of the Service |
| what a node holds, drains, offers or reports about addresses | those addresses |
| anything else about a node | those that the node is behind (see `NodeElection.nodes_behind`) |
| a pool's announcers, or any node just after the start | all |
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Container, Iterable, Iterator, Mapping
from typing import NamedTuple, TypeVar

from weaveipam.core.protocol.fitness import Fault
from weaveipam.core.protocol.node_profile import Address, NodeProfile
from weaveipam.daemon.kubernetes.services.announcement_table import Position
from weaveipam.daemon.kubernetes.services.candidates import PoolRules
from weaveipam.daemon.kubernetes.services.election import NodeElection
from weaveipam.daemon.kubernetes.services.model import (
    AnnouncedService,
    NodeChoice,
    ServedAddress,
    parse_address,
)
from weaveipam.daemon.kubernetes.services.presence import ClusterView
from weaveipam.daemon.kubernetes.services.terms import YIELDING
from weaveipam.daemon.kubernetes.services.watchers import WatchedLink
from weaveipam.kube.service_status import ROUTED_MODES, Announced, Announcers

T = TypeVar("T")

NETWORKS_MAX = 64
"""If more networks change at once, electing all addresses is cheaper than searching the networks for them."""
UNHELD_S = 30.0
"""Seconds after which an address that its elected node does not hold counts as unannounced."""
TRIAL_S = 60.0
"""Seconds within which an address leaves its new node if the network filters it there."""
_ON_TRIAL = "the network has filtered it on several nodes in a row, and {} is still testing it"
_UNHELD = "{} is elected, but has not taken it. See `weaveipam announcements` and `weaveipam check` there"


class Result(NamedTuple):
    """The latest election for one address."""

    position: Position
    choice: NodeChoice
    address: Address
    nodes: Collection[str] | None
    """The only nodes whose changes can alter the choice, or None if any node's can."""
    needs: Collection[tuple[str, int]]
    """The IP version with an empty device, and with the device from which this node forwards to others."""


class ElectionResults:
    """The choices of the daemon `me`. The `update` methods only note changes, until `elect` is called."""

    def __init__(self, me: str) -> None:
        self._me = me
        self.election = NodeElection(me, ClusterView({}, (), {}), PoolRules())
        self.services: dict[str, AnnouncedService] = {}
        self.announcers: Counter[Announcers] = Counter()
        """The announcers that the Services specify."""
        self.count = 0
        """The number of times that an address has been elected."""
        self._users: dict[str, dict[str, int]] = {}
        """The Services that use each address, each with the index of the address among its own."""
        self._results: dict[str, Result] = {}
        self.stale: set[str] = set()
        """The addresses to elect again."""
        self.advertised: set[str] = set()
        """The `bgp` addresses that this node should advertise."""
        self.unknown: dict[str, NodeChoice] = {}
        """The choices for the `bgp` addresses that only nodes without a running daemon may advertise."""
        self.hops: dict[str, str] = {}
        """The `previous` of each choice that has one."""
        self._unheld: dict[str, float] = {}
        """When each address that its elected node does not hold starts to count as unannounced."""
        self._trials: dict[str, float] = {}
        """When each address that has left a node because of a filter has proved to work on its new node."""
        self.due_at = math.inf
        """When `elect` may have a new result without any change."""
        self._chosen: Counter[tuple[str | None, str | None]] = Counter()
        self._fast: Counter[str | None] = Counter()
        self._needs: Counter[tuple[str, int]] = Counter()

    def update_services(self, changes: Mapping[str, AnnouncedService | None]) -> None:
        """Replaces some Services, by name. None deletes a Service."""
        for name, service in changes.items():
            if before := self.services.get(name):
                _tally(self.announcers, before.announcers, -1)
                for entry in before.addresses:
                    self._users[entry.address].pop(name, None)
                    self.stale.add(entry.address)
            if service is None:
                self.services.pop(name, None)
                continue
            self.services[name] = service
            _tally(self.announcers, service.announcers, 1)
            for index, entry in enumerate(service.addresses):
                self._users.setdefault(entry.address, {}).setdefault(name, index)
                self.stale.add(entry.address)

    def update_holdings(self, name: str, profile: NodeProfile | None) -> bool:
        """Replaces a node's profile. Returns False if it has changed so much that it needs `update_view`."""
        addresses = self.election.update_holdings(name, profile)
        self.stale.update(self._users.keys() & (addresses or ()))
        return addresses is not None

    def update_view(self, election: NodeElection) -> None:
        """Replaces the election with one for a newer view of the cluster."""
        changes = election.changes_since(self.election)
        self.election = election
        if changes is None or len(changes.networks) > NETWORKS_MAX:
            self.stale.update(self._users)
            return
        self.stale.update(self._users.keys() & changes.addresses)
        for text, result in self._results.items():
            if result.nodes is None or not changes.nodes.isdisjoint(result.nodes):
                self.stale.add(text)
        for network in changes.networks:
            self.stale.update(text for text, result in self._results.items() if result.address in network)

    def elect(self, now: float) -> dict[str, Result | None]:
        """Returns the results that have changed since the last call. None means that the address is gone."""
        changes: dict[str, Result | None] = {}
        if now >= self.due_at:
            timers = [*self._unheld.items(), *self._trials.items()]
            self.stale.update(address for address, at in timers if self.due_at <= at <= now)
            self.due_at = min((at for _, at in timers if at > now), default=math.inf)
        for address in self.stale:
            before = self._results.pop(address, None)
            if not self._users.get(address):
                self._users.pop(address, None)
                self._unheld.pop(address, None)
                self._trials.pop(address, None)
                after = None
            else:
                after = self._results[address] = self._elect_address(address, before, now)
            if (before and before[:2]) != (after and after[:2]):
                changes[address] = after
            self.advertised.discard(address)
            if after and after.choice.here and after.choice.mode == "bgp":
                self.advertised.add(address)
            self.unknown.pop(address, None)
            if after and after.choice.is_unknown:
                self.unknown[address] = after.choice
            self.hops.pop(address, None)
            if after and after.choice.previous:
                self.hops[address] = after.choice.previous
            self._count_links(before, -1)
            self._count_links(after, 1)
        self.stale = set()
        return changes

    def addresses_to_give_up(
        self, names: Iterable[str], held: Container[Address], *, is_confirmed: bool
    ) -> Iterator[str]:
        """
        Yields the addresses that this node must list as broken if it cannot serve the named Services.

        Until that `is_confirmed`, these are only the remote addresses that the node does not have yet.
        """
        for service in filter(None, map(self.services.get, names)):
            for entry in service.addresses:
                result = self._results.get(entry.address)
                if self.election.mode_of(entry) in ROUTED_MODES:
                    if is_confirmed or not (result and result.choice.here):
                        yield entry.address
                elif is_confirmed and parse_address(entry.address) in held:
                    yield entry.address

    def is_affected_by(self, fault: Fault) -> bool:
        """Returns whether a fault of this node can harm an existing Service."""
        device = fault.device if fault.effect == "local-only" else ""
        return not fault.version or (device, fault.version) in self._needs

    def services_of(self, address: str) -> Collection[str]:
        """Returns the names of the Services that use an address."""
        return self._users.get(address, {}).keys()

    def elected_holder(self, address: str) -> str | None:
        """Returns the node that is elected for an address, or None unless that node holds it."""
        result = self._results.get(address)
        node = result.choice.node if result else None
        return node if node in self.election.terms_of(address) else None

    def has_returned(self, address: str) -> bool:
        """Returns whether an address has come to its elected node because that is its home."""
        return address in self._results and self._results[address].choice.has_returned

    def move_target(self, address: str) -> str | None:
        """Returns the home to which this node may hand over an address that it holds, or None."""
        result = self._results.get(address)
        if not (result and self._users[address] and self._me in self.election.terms_of(address)):
            return None
        home = self.election.home_of(result.choice, self._users_of(address)[2], self._me)
        return None if home is None or home.obstacle or home.node == self._me else home.node

    def contest_winner(self, address: str) -> str | None:
        """
        Returns the other node that keeps an address which this node holds too, as after a partition.

        The result is None if the other node is taking the address over, which gives it a higher term.
        """
        node, terms = self.elected_holder(address), self.election.terms_of(address)
        if node is None or node == self._me or self._me not in terms:
            return None
        return None if YIELDING < terms[self._me] < terms[node] else node

    def services_on_interface(self, address: str) -> tuple[AnnouncedService, ...] | None:
        """Returns an address's Services if it is on an interface of this node. None if no Service has it."""
        if not (names := self._users.get(address)):
            return None
        result = self._results.get(address)
        is_on_interface = result and result.choice.here and result.choice.mode in {"local", "remote"}
        return tuple(self.services[name] for name in names if is_on_interface)

    def explain(self, addresses: Iterable[str] | None) -> dict[str, ServedAddress]:
        """Returns how the given addresses, or all for None, are served. Others' addresses are omitted."""
        served: dict[str, ServedAddress] = {}
        for address in self._results if addresses is None else addresses:
            names = sorted(self._users.get(address, ()))
            if names and (result := self._results.get(address)):
                served[address] = self.election.explain(result.choice, [self.services[it] for it in names])
        return served

    def watched(self) -> list[WatchedLink]:
        """Returns the links of other hosts that this node probes."""
        return self.election.watched(self._chosen.keys(), self._fast)

    @property
    def has_addresses(self) -> bool:
        """Whether the last `elect` found any address."""
        return bool(self._results)

    def _elect_address(self, address: str, before: Result | None, now: float) -> Result:
        self.count += 1
        position, announced, services = self._users_of(address)
        choice = self.election.with_forwarding(self.election.choose(announced, services), services)
        nodes = self.election.nodes_behind(choice, services)
        if before:
            choice = self._note_return(before.choice, self._time_trial(before.choice, choice, now))
        choice = self._time_takeover(choice, now)
        parsed = parse_address(address)
        needs = [("", parsed.version)]
        if choice.here and any(not it.is_local and {*it.endpoints} - {self._me} for it in services):
            needs.append((choice.device or "", parsed.version))
        return Result(position, choice, parsed, nodes, needs)

    def _users_of(self, address: str) -> tuple[Position, Announced, list[AnnouncedService]]:
        """Returns an address's position, its entry in its first Service, and its Services."""
        users = sorted(self._users[address].items())
        services = [self.services[name] for name, _ in users]
        return users[0], services[0].addresses[users[0][1]], services

    def _note_return(self, before: NodeChoice, choice: NodeChoice) -> NodeChoice:
        """Marks a choice for as long as the address is on the node to which an offer has moved it."""
        if before.chosen == choice.chosen:
            return choice._replace(has_returned=True) if before.has_returned else choice
        return choice._replace(has_returned=self.election.is_offered(choice.address))

    def _time_trial(self, before: NodeChoice, choice: NodeChoice, now: float) -> NodeChoice:
        """
        Returns a choice as an outage while its address moves from one filtered node to the next.

        Only a holder can detect a filter, so a large cluster never runs out of nodes that seem fit.
        """
        address, is_outage = choice.address, before.reason == "NoFitNode"
        until = self._trials.pop(address, now)
        if before.chosen != choice.chosen and self.election.is_held_behind_filter(before):
            is_outage |= now < until
            until = now + TRIAL_S
        if now >= until:
            return choice
        self._trials[address] = until
        self.due_at = min(self.due_at, until)
        if is_outage and choice.chosen and not choice.reason:
            return choice._replace(reason="NoFitNode", why=_ON_TRIAL.format(choice.chosen))
        return choice

    def _time_takeover(self, choice: NodeChoice, now: float) -> NodeChoice:
        """Returns a choice as an outage if no elected node has taken the address for `UNHELD_S`."""
        if not self.election.is_unheld(choice):
            self._unheld.pop(choice.address, None)
            return choice
        if now < (due_at := self._unheld.setdefault(choice.address, now + UNHELD_S)):
            self.due_at = min(self.due_at, due_at)
            return choice
        return choice._replace(announced=False, reason="NotHeld", why=_UNHELD.format(choice.node))

    def _count_links(self, result: Result | None, step: int) -> None:
        if result is None:
            return
        _tally(self._needs, result.needs, step)
        if result.choice.chosen:
            _tally(self._chosen, [(result.choice.chosen, result.choice.device)], step)
        if result.choice.is_fast:
            _tally(self._fast, [result.choice.node], step)


def _tally(counter: Counter[T], keys: Iterable[T], step: int) -> None:
    """Adds `step` to the count of each key, and deletes the keys whose count is then zero."""
    for key in keys:
        counter[key] += step
        if not counter[key]:
            del counter[key]
