"""
Plans which Service addresses this host probes, adds and removes.

A plan covers only the addresses whose choice has changed, and those with work in progress. It covers all
addresses after the host's links have changed, and every `FULL_PASS_S`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv6Address
from typing import NamedTuple

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.fitness import ADDRESS_REFUSED, Fault
from weaveipam.core.protocol.node_profile import Link
from weaveipam.core.protocol.reports import Level, LoggedProblem
from weaveipam.core.protocol.wording import listed
from weaveipam.routing.model import Address
from weaveipam.routing.services.calico import Detection
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.claims import Claims, Steps
from weaveipam.routing.services.conflict_watch import ConflictWatch
from weaveipam.routing.services.holdings import Holdings
from weaveipam.routing.services.interfaces import Interfaces
from weaveipam.routing.services.messages import NOWHERE, Channel, Places, Probe
from weaveipam.routing.services.placement import (
    RETRY_S,
    InterfacePlacement,
    Layer2Placement,
    Placement,
    Refusal,
)
from weaveipam.routing.services.session import Session

FULL_PASS_S = 300.0
"""The maximum seconds between two reconciliations of all addresses."""
SETTLING_S = 3.0
"""
Seconds for which an address must have no announcing node before a warning is logged.

Short gaps are normal while daemons start or fail over.
"""
_TAKEN_BY_KUBELET = (
    "the kubelet has mistaken it for the node's own address. Give the kubelet --node-ip, or on Talos set "
    "machine.kubelet.nodeIP.validSubnets without the pool. Then restart the weaveipam pod of this node"
)
_LEFT_OVER = (
    "another program, such as kube-vip, has put it on {device}, so weaveipam cannot fail it over. If it must "
    "stay there, like a provider's floating address, use a pool with services: none. Otherwise, once that "
    "program no longer manages it, run `ip address del {address} dev {device}` on that node"
)


class Plan(NamedTuple):
    """What to do now, and when to plan again."""

    changes: dict[Address, Places]
    probes: list[Probe]
    reannounce: Collection[Address]
    warnings: list[Problem]
    due_at: float


class Planner:
    """Combines the daemon's choices, the placements, and the results of probes."""

    def __init__(self, config: RoutesConfig, host: Interfaces, holdings: Holdings) -> None:
        self._config = config
        self._host = host
        self._holdings = holdings
        self._placements: tuple[Placement, Placement] = (
            Layer2Placement(host),
            InterfacePlacement(config, host, holdings),
        )
        self.claims = Claims()
        self.watch = ConflictWatch()
        self.pending: set[Address] = set()
        """The addresses that the next plan must cover."""
        self.full_pass_at = -math.inf
        self.staying: dict[Address, Choice] = {}
        """The addresses that this host should hold, without those that it is handing over."""
        self.failures: dict[Address, tuple[float, str]] = {}
        """For each address that this node cannot hold, when it may try again and the reason."""
        self._refusals: dict[Address, Fault] = {}
        """The `failures` that other addresses on the same link would meet too."""
        self._occupied: set[tuple[Address, int, str]] = set()
        """The addresses that another program has on the device where they belong, with its index and mode."""
        self._stuck: dict[Address, tuple[float, str]] = {}
        """Like `failures`, for the addresses that keep their old place because a new one was rejected."""
        self._unannounced: dict[Address, float] = {}
        """For each address that no node announces, the time from which that is reported."""

    @property
    def evidence(self) -> list[Fault]:
        """A fault for each link, IP version and mode for which the host refuses addresses."""
        return [*{(it.device, it.version, it.mode): it for it in reversed(self._refusals.values())}.values()]

    def repairs(
        self, found: Mapping[Address, Places], now: float, *, covers_all: bool
    ) -> dict[Address, Places]:
        """
        Returns the right places of the addresses that another program has changed, or that have expired.

        A network manager deletes addresses when it restarts, which must not move them to another node.
        """
        expected = self._holdings.places
        if now >= self._holdings.expires_at:
            return dict.fromkeys({*expected, *found}, NOWHERE)
        repairs = {}
        for address in {*expected, *found} if covers_all or found != expected else ():
            present, wanted = found.get(address, NOWHERE), self._holdings[address]
            places = self._lasting(address, present | wanted).union(
                it for it in present if it.mode != "layer2"
            )
            if not (places == present == wanted or self._host.is_interrupted(places)):
                repairs[address] = places
        return repairs

    def note_errors(self, errors: Mapping[Address, str], now: float) -> None:
        """Records what the kernel has rejected. An address that works stays, as other nodes may fail too."""
        for address, why in errors.items():
            if self._holdings[address]:
                self._stuck[address] = now + RETRY_S, why
            elif choice := self.staying.get(address):
                self._refuse(choice, Refusal(why), now)

    def _refuse(self, choice: Choice, refusal: Refusal, now: float) -> None:
        address = choice.address
        self.failures.setdefault(address, (now + refusal.lasts_s, refusal.why))
        if choice.device:
            why = f"cannot hold {address}: {refusal.why}"
            fault = Fault(ADDRESS_REFUSED, why, "degraded", choice.device, address.version, choice.mode)
            self._refusals[address] = fault

    def take_scope(self, choices: Iterable[Address], now: float) -> list[Address]:
        """Returns the addresses that the next `plan` must cover."""
        scope, self.pending = self.pending.union(self.watch.suspects), set()
        if now >= self.full_pass_at:
            scope.update(choices, self._holdings.places)
            self.full_pass_at = now + FULL_PASS_S
        return sorted(scope, key=lambda address: (address.version, int(address)))

    def plan(
        self, scope: Sequence[Address], session: Session, blocked: Container[Address], now: float
    ) -> Plan:
        """Plans the addresses in `scope`. The `blocked` ones lack firewall rules, so get no new place."""
        choices = {address: session.choices[address] for address in scope if address in session.choices}
        self.failures = {key: it for key, it in self.failures.items() if key in choices and now < it[0]}
        self._stuck = {key: it for key, it in self._stuck.items() if key in choices and now < it[0]}
        targets, warnings = self._find_targets(choices, session.response.calico, now)
        steps, devices = self._claim(choices, targets, now)
        changes = {}
        for address in scope:
            current = self._holdings[address]
            if address in targets and (address in steps.hold or choices[address].mode == "remote"):
                self.staying[address] = choices[address]
                must_wait = address in blocked or self._host.is_interrupted(targets[address])
                places = current if must_wait or address in self._stuck else targets[address]
            else:
                self.staying.pop(address, None)
                places = self._lasting(address, current) if address in steps.leaving else NOWHERE
            if places != current:
                changes[address] = places
            self.watch.listen(
                address, devices.get(address, ()), is_held=bool(places) and address in self.staying
            )
        probes = [self._probe(address, device) for address in steps.to_probe for device in devices[address]]
        warnings += [*self._warnings(choices, now), *self.watch.review(choices, now)]
        self.pending.update(self.claims.addresses, self.failures, self._stuck, self._unannounced)
        due_at = min([steps.due_at, *(at for at in self._unannounced.values() if at > now)])
        return Plan(changes, probes, steps.reannounce, warnings, due_at)

    def _lasting(self, address: Address, places: Places) -> Places:
        layer2, interface = self._placements
        return frozenset(
            it for it in places if (layer2 if it.mode == "layer2" else interface).can_stay(address, it)
        )

    def _find_targets(
        self, choices: Mapping[Address, Choice], calico: Sequence[Detection], now: float
    ) -> tuple[dict[Address, Places], list[Problem]]:
        """Returns the places of the addresses that this node is elected for and can hold, and warnings."""
        targets, warnings = {}, []
        for placement in self._placements:
            for address, result in placement.place(choices.values(), calico):
                if isinstance(result, Refusal):
                    self._refuse(choices[address], result, now)
                elif isinstance(result, Problem):
                    warnings.append(result)
                    self.pending.add(address)
                else:
                    targets[address] = result
        self._refusals = {key: fault for key, fault in self._refusals.items() if key in self.failures}
        for address, (why, lasts_s) in self._clashes(choices, targets):
            self.failures.setdefault(address, (now + lasts_s, why))
        return {
            address: places for address, places in targets.items() if address not in self.failures
        }, warnings

    def _clashes(
        self, choices: Mapping[Address, Choice], targets: Mapping[Address, Places]
    ) -> Iterator[tuple[Address, Refusal]]:
        """Yields the Service addresses that another program on this host uses."""
        for address, choice in choices.items():
            if choice.is_own and self._holdings[address] and address not in self._host.own:
                yield address, Refusal(_TAKEN_BY_KUBELET, math.inf)
        occupied, self._occupied = self._occupied, set()
        for (own, index), is_permanent in self._host.facts.own.items():
            if (address := own.ip) not in choices:
                continue
            # kube-vip adds a permanent /32 or /128 to an interface that has a subnet. A node's real address
            # has the subnet's prefix, or is alone on its interface, or expires because it comes from DHCPv6.
            link = self._host.links.get(index, Link(""))
            has_subnet = any(network.version == own.version for network in link.networks)
            if is_permanent and has_subnet and own.network.num_addresses == 1:
                yield address, Refusal(_LEFT_OVER.format(address=own, device=link.name), lasts_s=0)
                continue
            # The daemon stops electing a node that has declined, so the clash is remembered while it lasts.
            clash = address, index, choices[address].mode
            devices = (self._host.indices.get(place.device) for place in targets.get(address, ()))
            if clash in occupied or index in devices:
                self._occupied.add(clash)
                yield address, Refusal("another program has put it on this node", lasts_s=0)

    def _claim(
        self, choices: Mapping[Address, Choice], targets: Mapping[Address, Places], now: float
    ) -> tuple[Steps, dict[Address, list[str]]]:
        """Advances the claims. Also returns the devices on which each address may be probed."""
        claimed, devices = {}, {}
        for address, choice in choices.items():
            # An address is probed where it belongs or, if it is leaving, where it is.
            places = targets.get(address) or self._holdings[address]
            if choice.is_routed or not places:
                continue
            claimed[address] = choice._replace(rechecks=True) if address in self.watch.suspects else choice
            names = sorted(
                filter(self._host.can_send, (it.device for it in self._host.facing_segment(places)))
            )
            # The settings exist because proxy ARP can make a free address look used, so they do not apply to
            # an address that is leaving.
            may_probe = choice.device is None or (self._config.probe and not choice.skips_dad)
            if names and may_probe and self._host.facts.can_probe:
                devices[address] = names
        held = {address for address in claimed if self._holdings[address]}
        exempt = claimed.keys() - devices.keys()
        return self.claims.step(claimed.values(), held, exempt, self.watch.take_responses(), now), devices

    def _probe(self, address: Address, device: str) -> Probe:
        # The response to a solicitation without a source address is multicast, so it would redirect the
        # clients of an address that this host holds.
        source = None if isinstance(address, IPv6Address) and self._holdings[address] else type(address)(0)
        hardware = self._host.links[self._host.indices[device]].hardware
        return Probe(Channel("addresses", device, address.version), address, source, hardware)

    def _warnings(self, choices: Mapping[Address, Choice], now: float) -> Iterator[Problem]:
        """Reports addresses that this node cannot hold, and unannounced addresses that have endpoints."""
        unannounced = {
            address: f"not announced for {listed(it.services.split())}: {it.why}"
            for address, it in choices.items()
            if it.reason not in {"", "NoEndpoints", "NoFitNode"}
        }
        self._unannounced = {key: self._unannounced.get(key, now + SETTLING_S) for key in unannounced}
        reasons = {address: why for address, why in unannounced.items() if now >= self._unannounced[address]}
        reasons |= {address: why for address, (_, why) in self.failures.items()}
        for address, why in reasons.items():
            services = tuple(choices[address].services.split()) if address in choices else ()
            yield LoggedProblem(
                "address-not-announced", why, services=services, fields={"address": str(address)}
            )
        for _, why in self._stuck.values():
            yield LoggedProblem("kernel-refused", why, level=Level.ERROR)
