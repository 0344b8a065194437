"""
Decides which firewall rules the Service addresses need, and which addresses are still waiting for theirs.

An address on an interface needs a port filter. The TCP connections that this host does not know are forwarded
while the address's choice has a previous node, because this host would reset them.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from weaveipam.routing.model import Address, Port
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.holdings import Holdings
from weaveipam.routing.services.interfaces import Interfaces
from weaveipam.routing.services.messages import SetRules, is_on_interface


class ServiceRules:
    """The rules that the firewall was last asked for."""

    def __init__(self, host: Interfaces, holdings: Holdings) -> None:
        self._host = host
        self._holdings = holdings
        self._ports: dict[Address, frozenset[Port]] = {}
        """The ports of each filtered address, also on other nodes, so that a failover needs no new rule."""
        self._moved: dict[Address, Address] = {}
        self._unserved: set[Address] = set()
        self._rules = SetRules()
        self.blocked: dict[Address, int] = {}
        """The addresses whose rules are not installed yet, each with the serial that has requested them."""

    def update(self, scope: Collection[Address], choices: Mapping[Address, Choice]) -> list[SetRules]:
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
            previous = self._moved.pop(address, None)
            if choice and choice.previous:
                self._moved[address] = choice.previous
            has_changed |= previous != self._moved.get(address)
        return [self._request()] if has_changed else []

    def update_own(self) -> list[SetRules]:
        """Returns the new rules if the host's own addresses have changed, as those are never filtered."""
        has_changed = self._rules.services is not None and self._rules.own != self._host.own
        return [self._request()] if has_changed else []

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

    def _request(self) -> SetRules:
        ports = dict(self._ports)
        for address in self._host.own:
            ports.pop(address, None)
        new = set(ports).difference(self._rules.services or ())
        new.update(address for address, node in self._moved.items() if node != self._rules.moved.get(address))
        new |= self._unserved - self._rules.unserved
        self._rules = SetRules(
            self._rules.serial + 1, ports, dict(self._moved), self._host.own, frozenset(self._unserved)
        )
        self.blocked |= dict.fromkeys(new, self._rules.serial)
        return self._rules
