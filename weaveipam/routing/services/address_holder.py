"""
Adds, renews and removes the Service addresses that the daemon has elected this host to announce.

To *hold* an address means that the kernel attracts the Service's traffic. Every address has a limited
lifetime there, so it disappears if this process stops renewing it. This module uses the following terms:

- A *local* address is held by one node, after ARP or NDP probes have shown that no other host has it (see
  `claims`). The `responder` holds it in the mode `layer2`, and `interface_addresses` in the mode `local`.
- A *remote* (BGP) address is held on a dummy device, from which a BGP daemon advertises it.
- The *node profile* reports this host's links and problems to the daemon, which bases its election on it.
- A `Choice` is the result of the election for one address.

A reconciliation covers only the addresses whose choice has changed, and those with work in progress. It
covers all addresses if the kernel turns out to have something unexpected, and every `FULL_PASS_S`.
"""

from __future__ import annotations

import math
import socket
from collections import ChainMap
from collections.abc import Collection, Iterable, Mapping, Sequence
from ipaddress import ip_address, ip_interface
from typing import Any

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import IPVS_DEVICE, Address, DeviceAddress
from weaveipam.routing.services.addresses import (
    read_host_addresses,
    read_leftovers,
)
from weaveipam.routing.services.calico import CalicoGuard, Detection, addresses_in, refusal, risk_report
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.claims import LIFETIME_S, Actions, Claims
from weaveipam.routing.services.conflict_watch import ConflictWatch
from weaveipam.routing.services.gratuitous_arp import GratuitousArp, unsent_report
from weaveipam.routing.services.interface_addresses import InterfaceAddresses
from weaveipam.routing.services.interfaces import SKIPPED_DEVICE, Interfaces
from weaveipam.routing.services.ipvs import return_to_ipvs
from weaveipam.routing.services.probe_sockets import AddressProber
from weaveipam.routing.services.responder import Responder
from weaveipam.system.log import PlainLog

FULL_PASS_S = 300.0
"""The maximum seconds between two reconciliations of all addresses."""
RETRY_S = 60.0
"""Seconds for which this node leaves an address to other nodes after it has failed to add it."""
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
    "another program, such as kube-vip, has put it on {device}, so weaveipam cannot fail it over. Once that "
    "program no longer manages it, run `ip address del {address} dev {device}` on that node"
)
_NO_RESPONDER = (
    "the kernel rejected the nftables rules for the mode layer2: {error}. They need Linux 5.4 or newer, with "
    "the modules nft_fwd_netdev, nft_fib_inet and nft_nat. Install those, or set services: local in the pool"
)


class AddressHolder:
    """The Service addresses on this host. Any method that uses netlink raises OSError if a request fails."""

    def __init__(self, config: RoutesConfig, netlink: Netlink, log: PlainLog) -> None:
        self._config = config
        self._netlink = netlink
        self._log = log
        self._full_pass_at = -math.inf
        self._in_progress: set[Address] = set()
        """The addresses that the next reconciliation must cover, even if their choices have not changed."""
        self.interfaces = Interfaces(config, netlink)
        self.assigned = InterfaceAddresses(netlink, self.interfaces, config.service_device)
        self._responder = Responder(netlink)
        self._claims = Claims()
        self._prober = AddressProber()
        self.conflict_watch = ConflictWatch()
        self._inherited = frozenset(read_host_addresses(netlink).held)
        """The Service addresses that the host already had when this process started."""
        self._declined: dict[Address, Choice] = {}
        """
        The choices that this node has declined, because Calico could mistake the address for the node's IP.
        """
        self._calico: list[Detection] = []
        self.reconciled = 0
        """The number of addresses that all reconciliations have covered."""
        self._at_risk: set[Address] = set()
        """The addresses with a warning about Calico."""
        self._announced: dict[Address, list[DeviceAddress]] = {}
        """The places of the addresses that stay on this host."""
        self._hardware: dict[int, str] = {}
        """The MAC address with which each link's addresses were announced, by device index."""
        self._arp = GratuitousArp(log, last_s=LIFETIME_S + 1.0)
        self._failures: dict[Address, tuple[float, str]] = {}
        """For each address that this node cannot hold, when it may try again and the reason."""
        self._unannounced: dict[Address, float] = {}
        """For each address that no node announces, the time from which that is reported."""

    def read_profile(self, now: float, *, reads_addresses: bool = True) -> NodeProfile:
        """
        Reads the kernel's interfaces and addresses, and returns the node profile for the daemon.

        Without `reads_addresses`, only this object is assumed to have changed addresses since the last read.
        """
        full_pass_at, self._full_pass_at = self._full_pass_at, -math.inf  # in case the kernel fails
        has_changed = self.assigned.read(now, reads_addresses=reads_addresses)
        if has_changed or reads_addresses:
            has_changed |= self._responder.repair(self.interfaces.links, now)
        if has_changed:
            for address in self._announced.keys() - self.held():
                self._end_announcement(address)
        else:
            self._full_pass_at = full_pass_at
        self._announce_new_hardware(now)
        local = frozenset(self.local)
        return NodeProfile(
            tuple(self.interfaces.links.values()),
            self.interfaces.gateways,
            dict(self._claims.conflicts),
            {address: why for address, (_, why) in self._failures.items()},
            self._config.ignore_exclude_label,
            self._config.remote_needs_endpoints,
            is_holding=bool(local),
            held=local,
            bond_ports=self.interfaces.bond_ports,
        )

    @property
    def local(self) -> dict[Address, str]:
        """The local addresses that the host holds, each with its string form."""
        return self.assigned.local | self._responder.texts

    def held(self) -> Collection[Address]:
        """Returns the Service addresses that the host has, as far as this object knows."""
        return ChainMap[Address, Any](self.assigned.known.places, self._responder.devices)

    def is_exposed(self, choice: Choice) -> bool:
        """Returns whether an address is, or may soon be, on an interface, so that it needs a port filter."""
        is_assigned = choice.address in self.assigned.known.places
        return not choice.is_layer2 or is_assigned or self.interfaces.has_ipvs

    def listen(self, now: float) -> bool:
        """Reads the sockets of `conflict_watch`, and returns whether `reconcile` has an address to probe."""
        return self.conflict_watch.read(self.interfaces.hardware, now)

    def repeat_arp(self, now: float) -> None:
        """Announces all local addresses again, because another node may have announced them meanwhile."""
        for places in self._announced.values():
            self._start_arp(places, now)

    def reconcile(
        self,
        choices: Mapping[Address, Choice],
        changed: Iterable[Address],
        now: float,
        calico: Sequence[Detection] = (),
    ) -> float:
        """
        Adds, renews and removes addresses. Returns the time at which to call it again.

        `choices` and `calico` must come from the daemon's response to the profile that the last
        `read_profile` returned. `changed` are the addresses whose choice differs from that in the last call.
        """
        scope = {*changed, *self._in_progress, *self.conflict_watch.suspects}
        if (
            now >= self._full_pass_at
            or list(calico) != self._calico
            or self.assigned.known.are_entangled(scope)
        ):
            scope.update(choices, self.held())
            self._full_pass_at, self._calico = now + FULL_PASS_S, list(calico)
        full_pass_at, self._full_pass_at = self._full_pass_at, -math.inf  # in case the kernel fails
        ordered = sorted(scope, key=lambda address: (address.version, int(address)))
        self.assigned.select(ordered)
        due_at = self._reconcile_within(
            ordered, {key: choices[key] for key in ordered if key in choices}, now
        )
        self._in_progress = {*self._claims.addresses, *self._failures, *self._unannounced, *self._at_risk}
        self._full_pass_at = full_pass_at
        self.reconciled += len(scope)
        return due_at

    def _reconcile_within(
        self, scope: Sequence[Address], by_address: Mapping[Address, Choice], now: float
    ) -> float:
        """Reconciles the addresses in `scope`, given their choices."""
        before = [place for address in scope for place in self._places(address)]
        held = {place.interface.ip for place in before}
        reported = {*self._failures}, dict(self._claims.conflicts)
        # Forget the failures that have expired, or whose address no Service has any more.
        self._failures = {
            address: failure
            for address, failure in self._failures.items()
            if address in by_address and now < failure[0]
        }
        for address in held - self.assigned.own:
            if address in by_address and by_address[address].is_own:
                self._failures[address] = math.inf, _TAKEN_BY_KUBELET
        devices = self._choose_devices(by_address.values())
        for interface, device in read_leftovers(self._netlink, self.assigned.scope.own, by_address):
            # The failure expires immediately, so each reconciliation looks for the address again.
            why = _LEFT_OVER.format(address=interface, device=socket.if_indextoname(device))
            self._failures.setdefault(interface.ip, (now, why))
        targets = self._choose_targets(devices, now)
        actions = self._probe(targets, by_address, now)
        desired = {
            target: choice
            for target, choice in targets.items()
            if choice.is_remote or choice.address in actions.hold
        }
        local = held & self.assigned.local.keys()
        self._apply(scope, desired, actions.leaving, now)
        removed = [key for key in local if key in by_address and key not in self.assigned.known.places]
        if removed and self.interfaces.has_ipvs:
            return_to_ipvs(self._netlink, self.interfaces.indices[IPVS_DEVICE], removed)
        self._log_withdrawals(before, by_address)
        self._announce(scope, desired, actions.reannounce, now)
        self._arp.send_due(now)
        self._warn(by_address.values(), now)
        self._watch_for_conflicts(scope, desired, now)
        is_moved = held != set(filter(self._places, scope))
        if is_moved or reported != ({*self._failures}, self._claims.conflicts):
            return now  # the profile has changed, so the daemon needs a new report
        warnings = (at for at in self._unannounced.values() if at > now)
        return min(actions.due_at, self._arp.due_at, self.interfaces.due_at, *warnings)

    def _choose_devices(self, choices: Iterable[Choice]) -> dict[Choice, str]:
        """
        Returns the name of the device for each address that this node is elected to hold.

        If Calico's IP autodetection could mistake an address for the node's IP on every possible device, the
        address is declined and recorded as a failure.
        """
        # A detection without a method is based only on Calico's node annotations, with no calico-node pod. If
        # weaveipam provides the pod network, those annotations are left over from a migration, so ignore
        # them.
        detections = [
            detection for detection in self._calico if detection.method or not self._config.pod_network
        ]
        # Whether Calico has chosen a Service address matters to all others, so the guard must always see it.
        chosen = self.assigned.known.within(addresses_in(detections)).held
        present = self.assigned.scope._replace(held=self.assigned.scope.held | chosen)
        guard = CalicoGuard(detections, present, self.interfaces.indices, self._inherited)
        declined, self._declined = self._declined, {}
        devices, reports = {}, {}
        for current in choices:
            # Once this node has declined an address, the daemon stops electing it for that address. So
            # evaluate the declined choice again, to find out whether the failure still applies.
            address, choice = current.address, current
            if address in declined:
                del self._failures[address]
                if (
                    not current.device
                    and current.is_remote == declined[address].is_remote
                    and not current.is_layer2
                ):
                    choice = declined[address]
            if not (choice.here or choice.device):
                continue
            if choice.is_layer2:
                devices[choice] = choice.device or ""
                continue
            names = (
                [self._config.service_device, SKIPPED_DEVICE] if choice.is_remote else [choice.device or ""]
            )
            device = next((name for name in names if guard.allows(choice, name)), None)
            if device is None:
                self._declined[address] = choice
                self._failures[address] = math.inf, refusal(address)
            elif choice is current:
                devices[choice] = device
                # Warn only if the preferred device exists, because a BGP daemon may then be set up to export
                # only that one.
                if names[0] in self.interfaces.indices and guard.is_at_risk(choice, names[0]):
                    reports[str(address)] = risk_report(address, names[0], device)
        self._at_risk = set(map(ip_address, reports))
        self._log.update_all("calico", reports)
        return devices

    def _choose_targets(self, devices: Mapping[Choice, str], now: float) -> dict[DeviceAddress, Choice]:
        """
        Determines the prefix length and device index of each address, and returns the choices by that target.

        An address that cannot be configured is omitted. If the cause is an error, a failure is recorded.
        """
        dummies, errors = {}, {}
        for name in sorted({name for choice, name in devices.items() if choice.is_remote}):
            try:
                dummies[name] = self.assigned.ensure_dummy(name)
            except OSError as error:
                dummies[name], errors[name] = 0, f"the kernel refuses {name}: {error.strerror}"
        own_addresses = {(own.interface.ip, own.device) for own in self.assigned.scope.own}
        targets = {}
        for choice, name in devices.items():
            device = self.interfaces.indices.get(name, 0)
            is_stale = not choice.is_remote and device not in self.interfaces.links
            if is_stale or choice.address in self._failures:
                continue
            if choice.is_remote:
                target = self.assigned.remote_target(choice, dummies[name])
            elif choice.is_layer2:
                target = DeviceAddress(ip_interface(choice.address), device)
            else:
                target = self.assigned.local_target(choice, device)
            if not target.device or (choice.address, target.device) in own_addresses:
                why = errors.get(name, "another program has put it on this node")
                self._failures[choice.address] = now + RETRY_S, why
            elif choice.is_layer2 and not self.interfaces.links[device].hardware:
                why = f"{name} does not use ARP. Set services: local in the pool"
                self._failures[choice.address] = now + RETRY_S, why
            else:
                targets[target] = choice
        return targets

    def _probe(
        self, targets: Iterable[DeviceAddress], choices: Mapping[Address, Choice], now: float
    ) -> Actions:
        """Probes for local addresses that are arriving or leaving, and returns what the host may hold now."""
        links = self.interfaces.links
        # An address is leaving if this host still holds it, although another node has been elected.
        used = [target for target, held in self.assigned.scope.held.items() if held.is_usable]
        used += (place for address in choices for place in self._layer2_places(address)[:1])
        # An address is probed on the link where it belongs or, if it is leaving, on the link where it is.
        link_of = {target.interface.ip: links.get(target.device) for target in (*used, *targets)}
        local = [
            choices[address] for address in link_of if address in choices and not choices[address].is_remote
        ]
        suspects = self.conflict_watch.suspects
        local = [choice._replace(rechecks=True) if choice.address in suspects else choice for choice in local]
        devices = {
            choice.address: [link.name, *(links[index].name for index in self._other_devices(choice))]
            for choice in local
            if (link := link_of[choice.address]) and link.hardware and link.state != "down"
            # A leaving address is probed regardless of the settings. Those exist because proxy ARP can make a
            # free address look used, which only matters when an address is added.
            if choice.device is None or (self._config.probe and not choice.skips_dad)
        }
        held, report = {target.interface.ip for target in used}, None
        try:
            responses = self._prober.responses(devices, self.interfaces.hardware)
            actions = self._claims.step(local, held, link_of.keys() - devices.keys(), responses, now)
            self._prober.send_probes(
                actions.to_probe, {address: devices[address] for address in self._claims.outstanding}, held
            )
        except OSError as error:  # announce without probing rather than not at all
            actions, report = self._claims.step(local, held, link_of, {}, now), unsent_report(error)
            self._prober.send_probes((), {}, ())
        if actions.to_probe or report:
            self._log.update("probes", report)
        return actions

    def _watch_for_conflicts(
        self, scope: Iterable[Address], desired: Mapping[DeviceAddress, Choice], now: float
    ) -> None:
        """Watches the local addresses that stay here and may be probed, and reports their conflicts."""
        devices = {
            choice.address: [target.device, *self._other_devices(choice)]
            for target, choice in desired.items()
            if self._config.probe and not (choice.is_remote or choice.skips_dad)
            if self.interfaces.links[target.device].hardware
        }
        self.conflict_watch.watch(scope, devices)
        choices = {choice.address: choice for choice in desired.values()}
        self._log.update_all("conflict", self.conflict_watch.review(choices, now))

    def _apply(
        self,
        scope: Iterable[Address],
        desired: Mapping[DeviceAddress, Choice],
        leaving: Collection[Address],
        now: float,
    ) -> None:
        """
        Makes the kernel hold the desired and leaving addresses, and records what it rejects.

        An address whose mode has changed gets its new place before it loses the old one.
        """
        responding = {
            choice.address: {target.device, *self._other_devices(choice)}
            for target, choice in desired.items()
            if choice.is_layer2
        }
        on_interfaces = {target: choice for target, choice in desired.items() if not choice.is_layer2}
        report = None
        try:
            self._responder.update(responding, now)
        except OSError as error:
            why = _NO_RESPONDER.format(error=error.strerror or error)
            self._failures |= {key: (now + RETRY_S, why) for key in responding if not self._places(key)}
            # The other nodes probably have the same kernel, so an address that works stays on its interface.
            for target, choice in desired.items():
                if choice.is_layer2 and choice.address in self.assigned.local:
                    on_interfaces[self.assigned.local_target(choice, target.device)] = choice
                    report = Report.error("kernel-refused", why=why)
        self._log.update("responder", report)
        for address, rejection in self.assigned.apply(on_interfaces, leaving, now).items():
            self._failures[address] = now + RETRY_S, f"the kernel rejected a change: {rejection.strerror}"
        self._responder.update(
            {key: () for key in scope if key not in responding and key not in leaving}, now
        )
        self._responder.renew(now)

    def _other_devices(self, choice: Choice) -> list[int]:
        return self.interfaces.usable(choice.other_devices if choice.device else (), choice.address)

    def _places(self, address: Address) -> list[DeviceAddress]:
        """Returns where the kernel holds an address."""
        return [*self.assigned.known.places.get(address, ()), *self._layer2_places(address)]

    def _layer2_places(self, address: Address) -> list[DeviceAddress]:
        """Returns where the responder holds an address, starting with the uplink."""
        links, devices = self.interfaces.links, self._responder.devices.get(address, ())
        ordered = sorted(devices, key=lambda device: (not links[device].is_default, device))
        return [DeviceAddress(ip_interface(address), device) for device in ordered]

    def _log_withdrawals(self, before: Iterable[DeviceAddress], choices: Mapping[Address, Choice]) -> None:
        for place in before:
            if place in self._places(place.interface.ip):
                continue
            choice = choices.get(place.interface.ip)
            why = "no Service has it" if choice is None else choice.why
            if choice is not None and (choice.node or choice.here):
                why = f"it moves to {'another interface, prefix or mode' if choice.here else choice.node}"
            self._log(Report.info("address-withdrawn", address=str(place.interface), why=why))

    def _announce(
        self,
        scope: Iterable[Address],
        desired: Mapping[DeviceAddress, Choice],
        again: Collection[Address],
        now: float,
    ) -> None:
        """Tells the neighbours about the addresses that have a new place, and about those in `again`."""
        choices = {choice.address: choice for choice in desired.values()}
        for address in scope:
            places = self._places(address) if address in choices else []
            if places != self._announced.get(address, []):
                self._end_announcement(address)
                for interface, index in places:
                    self._announced[address] = places
                    fields = {"device": socket.if_indextoname(index), "services": choices[address].services}
                    self._log(Report.info("address-announced", address=str(interface), **fields))
                self._start_arp(places, now)
            elif address in again:
                self._start_arp(places, now)

    def _announce_new_hardware(self, now: float) -> None:
        """Announces the addresses of a link whose MAC address has changed. Routers cache that for hours."""
        before = self._hardware
        self._hardware = {index: link.hardware for index, link in self.interfaces.links.items()}
        if changed := {index for index, _ in self._hardware.items() - before.items()}:
            for places in self._announced.values():
                self._start_arp((place for place in places if place.device in changed), now)
            self._arp.send_due(now)  # `reconcile` does not run while the daemon is down

    def _end_announcement(self, address: Address) -> None:
        for place in self._announced.pop(address, ()):
            self._arp.cancel(place)

    def _warn(self, choices: Iterable[Choice], now: float) -> None:
        """Reports addresses that this node cannot hold, and unannounced addresses that have endpoints."""
        unannounced = [choice for choice in choices if choice.reason not in {"", "NoEndpoints"}]
        self._unannounced = {
            choice.address: self._unannounced.get(choice.address, now + SETTLING_S) for choice in unannounced
        }
        reasons = {
            choice.address: choice.why for choice in unannounced if now >= self._unannounced[choice.address]
        }
        reasons |= {address: why for address, (_, why) in self._failures.items()}
        reports = {
            str(address): Report.warning("address-not-announced", address=str(address), why=why)
            for address, why in reasons.items()
        }
        self._log.update_all("address", reports)

    def _start_arp(self, places: Iterable[DeviceAddress], now: float) -> None:
        for place in places:
            if self._config.gratuitous and place.device in self.interfaces.links:
                self._arp.start(place, now)
