"""
Decides which firewall rules the Service addresses need, and which addresses are still waiting for theirs.

An address on an interface needs a port filter. The open connections of an address that has moved here are
forwarded to the previous node, because only that node knows their pods, and this node would reset them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from weaveipam.routing.model import Address, Port
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.holdings import Holdings
from weaveipam.routing.services.interfaces import Interfaces
from weaveipam.routing.services.messages import SetRules, is_on_interface

FORWARDING_S = 120.0
"""Seconds for which connections are forwarded. A pod's default termination grace period is 30 seconds."""


class Handovers:
    """The Service addresses that have recently moved here from a running node."""

    def __init__(self) -> None:
        self._until: dict[Address, float] = {}
        """When the forwarding ends, for each address."""
        self._nodes: dict[Address, Address] = {}
        """The previous node's IP, for each address."""

    def previous(
        self, choices: Iterable[Choice], held: Collection[Address], now: float
    ) -> dict[Address, Address]:
        """
        Returns the previous node's IP for each Service address whose connections must be forwarded now.

        `held` are the addresses that this host already has. The forwarding period starts when an address is
        among them. If the address moves again, clients still use this host until it gives up the address, so
        the forwarding continues until then.
        """
        moved: dict[Address, Address] = {}
        for choice in choices:
            if choice.here and choice.previous:
                moved[choice.address] = choice.previous
            elif not choice.here and choice.address in held and choice.address in self._nodes:
                moved[choice.address] = self._nodes[choice.address]
        self._nodes = moved
        self._until = {
            address: self._until.get(address, now) if address in held else now + FORWARDING_S
            for address in moved
        }
        return {address: node for address, node in moved.items() if now < self._until[address]}


class ServiceRules:
    """The rules that the firewall was last asked for."""

    def __init__(self, host: Interfaces, holdings: Holdings) -> None:
        self._host = host
        self._holdings = holdings
        self._handovers = Handovers()
        self._ports: dict[Address, frozenset[Port]] = {}
        """The ports of each filtered address, also on other nodes, so that a failover needs no new rule."""
        self._unserved: set[Address] = set()
        self._rules = SetRules()
        self.blocked: dict[Address, int] = {}
        """The addresses whose rules are not installed yet, each with the serial that has requested them."""

    def update(
        self, scope: Collection[Address], choices: Mapping[Address, Choice], now: float
    ) -> list[SetRules]:
        """Returns the new rules, if the choices for the addresses in `scope` change them."""
        has_changed = self._rules.services is None
        for address in scope:
            before = self._ports.pop(address, None)
            if (choice := choices.get(address)) and choice.ports is not None and self._is_exposed(choice):
                self._ports[address] = choice.ports
            has_changed |= before != self._ports.get(address)
            if bool(choice and self._lacks_filter(choice)) != (address in self._unserved):
                self._unserved ^= {address}
                has_changed = True
        moving = (choices[address] for address in {*scope, *self._rules.moved} if address in choices)
        moved = self._handovers.previous(moving, self._holdings.places, now)
        return [self._request(moved)] if has_changed or moved != self._rules.moved else []

    def update_own(self) -> list[SetRules]:
        """Returns the new rules if the host's own addresses have changed, as those are never filtered."""
        has_changed = self._rules.services is not None and self._rules.own != self._host.own
        return [self._request(self._rules.moved)] if has_changed else []

    def unblock(self, serial: int) -> set[Address]:
        """Notes that the firewall has applied a request or tried to, and returns the unblocked addresses."""
        before, self.blocked = self.blocked, {key: it for key, it in self.blocked.items() if it > serial}
        return before.keys() - self.blocked.keys()

    def _is_exposed(self, choice: Choice) -> bool:
        needs_interface = choice.mode in {"local", "remote"}
        return needs_interface or self._host.has_ipvs or is_on_interface(self._holdings[choice.address])

    def _lacks_filter(self, choice: Choice) -> bool:
        """Returns whether iptables must drop an address's unserved packets, which would otherwise loop."""
        if choice.mode == "bgp":  # a route to this node outlasts its withdrawal by some seconds
            return not choice.is_node_address and choice.reason != "AddressInUse"
        is_here = choice.here or choice.address in self._holdings.places
        return is_here and choice.mode == "layer2" and not self._host.facts.support.filters

    def _request(self, moved: Mapping[Address, Address]) -> SetRules:
        ports = dict(self._ports)
        for address in self._host.own:
            ports.pop(address, None)
        new = set(ports).difference(self._rules.services or ()) | set(moved).difference(self._rules.moved)
        new |= self._unserved - self._rules.unserved
        self._rules = SetRules(
            self._rules.serial + 1, ports, moved, self._host.own, frozenset(self._unserved)
        )
        self.blocked |= dict.fromkeys(new, self._rules.serial)
        return self._rules
