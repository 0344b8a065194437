"""
Adds, renews and removes the Service addresses that the daemon has elected this host to announce.

To *hold* an address means to have it configured in the kernel, so that the host receives the Service's
traffic. Every address has a limited lifetime there, so it disappears if this process stops renewing it. This
module uses the following terms:

- A *local* (layer 2) address is held by one node, on its interface to the address's subnet. Before the
  address is added, ARP or NDP probes check that no other host has it (see `claims`).
- A *remote* (BGP) address is held on a dummy device, from which a BGP daemon advertises it.
- The *node profile* reports this host's links and problems to the daemon, which bases its election on it.
- A `Choice` is the result of the election for one address.
- The host's *own* addresses are all addresses that are not Service addresses.

A reconciliation covers only the addresses whose choice has changed, and those with work in progress. It
covers all addresses if the kernel turns out to have something unexpected, and every `FULL_PASS_S`.
"""

from __future__ import annotations

import errno
import math
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from ipaddress import ip_address, ip_interface

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.netlink import Netlink, encode_change
from weaveipam.routing.services.addresses import (
    HostAddresses,
    KnownAddresses,
    add_request,
    ensure_dummy,
    read_host_addresses,
    read_leftovers,
    remove_request,
)
from weaveipam.routing.services.calico import CalicoGuard, Detection, addresses_in, refusal, risk_report
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.claims import Actions, Claims
from weaveipam.routing.services.conflict_watch import ConflictWatch
from weaveipam.routing.services.gratuitous_arp import GratuitousArp, unsent_report
from weaveipam.routing.services.interfaces import IPVS_DEVICE, SKIPPED_DEVICE, Interfaces
from weaveipam.routing.services.probe_sockets import AddressProber
from weaveipam.routing.underlay import DeviceAddress
from weaveipam.system.log import PlainLog

LOCAL_LIFETIME_S = 60
"""
The lifetime of a local address in seconds.

It is long enough for the address to survive an upgrade of this process. The drawback is that if the process
dies, another node may have to wait this long before it can take the address over.
"""
REMOTE_LIFETIME_S = 60
"""The lifetime of a remote address in seconds. It outlasts a restart, so that routers notice nothing."""
RENEWAL_THRESHOLD = 0.9
"""All addresses are renewed when any of them has less than this fraction of its lifetime left."""
FULL_PASS_S = 300.0
"""The maximum seconds between two reconciliations of all addresses."""
RETRY_S = 60.0
"""Seconds for which this node leaves an address to other nodes after it has failed to add it."""
SETTLING_S = 3.0
"""
Seconds for which an address must have no announcing node before a warning is logged.

Short gaps are normal while daemons start or fail over. In addition, if the previous node has a bonded
interface, it can respond with the MAC address of one of the bond's ports, and briefly look like an unknown
host.
"""
_TAKEN_BY_KUBELET = (
    "the kubelet has mistaken it for the node's own address. Give the kubelet --node-ip, or on Talos set "
    "machine.kubelet.nodeIP.validSubnets without the pool. Then restart the weaveipam pod of this node"
)
_LEFT_OVER = (
    "another program, such as kube-vip, has put it on {device}, so weaveipam cannot fail it over. Once that "
    "program no longer manages it, run `ip address del {address} dev {device}` on that node"
)


class AddressHolder:
    """The Service addresses on this host. Any method that uses netlink raises OSError if a request fails."""

    def __init__(self, config: RoutesConfig, netlink: Netlink, log: PlainLog) -> None:
        self._config = config
        self._netlink = netlink
        self._log = log
        self._known = KnownAddresses()
        self._host_addresses = HostAddresses([], {})
        """The part of `_known` that the current reconciliation covers."""
        self._full_pass_at = -math.inf
        self._has_read = False
        """Whether the addresses have been read from the kernel since the last reconciliation."""
        self._in_progress: set[Address] = set()
        """The addresses that the next reconciliation must cover, even if their choices have not changed."""
        self.local: dict[Address, str] = {}
        """The local addresses that the host holds, each with its string form."""
        self._remote: frozenset[Prefix] | None = None
        """The cached result of `remote_prefixes`."""
        self.interfaces = Interfaces(config, netlink)
        self._claims = Claims()
        self._prober = AddressProber()
        self.conflict_watch = ConflictWatch()
        self.own: frozenset[Address] = frozenset()
        """The host's own addresses, as of the last `read_profile`."""
        self._dummies: set[int] = set()
        """The indexes of the dummy devices that hold remote addresses."""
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
        self._announced: dict[DeviceAddress, bytes] = {}
        """The addresses that are renewed, each with the request that does so."""
        self._arp = GratuitousArp(log, last_s=LOCAL_LIFETIME_S + 1.0)
        self._failures: dict[Address, tuple[float, str]] = {}
        """For each address that this node cannot hold, when it may try again and the reason."""
        self._unannounced: dict[Address, float] = {}
        """For each address that no node announces, the time from which that is reported."""

    def read_profile(self, now: float, *, reads_addresses: bool = True) -> NodeProfile:
        """
        Reads the kernel's interfaces and addresses, and returns the node profile for the daemon.

        Without `reads_addresses`, only this object is assumed to have changed addresses since the last read.
        """
        before = self.interfaces.links, self._dummies
        present = read_host_addresses(self._netlink) if reads_addresses else None
        self.interfaces.read(present.own if present else self._known.own, now)
        indices = self.interfaces.indices
        self._dummies = {indices.get(name, 0) for name in (self._config.service_device, SKIPPED_DEVICE)}
        if present is not None:
            self._replace_known(present)
        if before != (self.interfaces.links, self._dummies):
            self._start_over()
            if not reads_addresses:  # no notification has announced the addresses of a new link
                return self.read_profile(now)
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
        )

    def _replace_known(self, present: HostAddresses) -> None:
        """Takes over the addresses that were read from the kernel."""
        ipvs = self.interfaces.indices.get(IPVS_DEVICE)
        self.own = frozenset(own.interface.ip for own in present.own if own.device != ipvs)
        self._has_read = True
        # kube-proxy puts all Service addresses on that device, so do not handle them in each reconciliation.
        relevant = [own for own in present.own if own.device != ipvs or ipvs in self._dummies]
        if self._known.replace(present._replace(own=relevant)):
            self._start_over()

    def _start_over(self) -> None:
        """Schedules a full pass after an unexpected change, and derives everything from `_known` again."""
        self._full_pass_at, self._remote, self.local = -math.inf, None, {}
        for assigned in self._known.held:
            self._note_change(assigned)
        for assigned in self._announced.keys() - self._known.held.keys():
            self._forget(assigned)

    def _note_change(self, assigned: DeviceAddress) -> None:
        """Updates `local` and `remote_prefixes` after an address was added or removed."""
        address = assigned.interface.ip
        if assigned.device in self._dummies:
            self._remote = None
        elif any(place.device not in self._dummies for place in self._known.places.get(address, ())):
            self.local[address] = str(address)
        else:
            del self.local[address]

    def remote_prefixes(self) -> frozenset[Prefix]:
        """Returns the prefixes of the remote addresses."""
        if self._remote is None:
            held = self._known.held
            self._remote = frozenset(
                place.interface.network for place in held if place.device in self._dummies
            )
        return self._remote

    def held(self) -> Collection[Address]:
        """Returns the Service addresses that the host has, as far as this object knows."""
        return self._known.places.keys()

    def is_held(self, assigned: DeviceAddress) -> bool:
        """Returns whether this object believes that the host has an address in this place."""
        return assigned in self._known.held

    def listen(self, now: float) -> bool:
        """Reads the sockets of `conflict_watch`, and returns whether `reconcile` has an address to probe."""
        return self.conflict_watch.read({link.hardware for link in self.interfaces.links.values()}, now)

    def repeat_arp(self, now: float) -> None:
        """Announces all local addresses again, because another node may have announced them meanwhile."""
        for assigned in self._announced:
            self._start_arp(assigned, now)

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
        if now >= self._full_pass_at or list(calico) != self._calico or self._known.are_entangled(scope):
            scope.update(choices, self._known.places)
            self._full_pass_at, self._calico = now + FULL_PASS_S, list(calico)
        full_pass_at, self._full_pass_at = self._full_pass_at, -math.inf  # in case the kernel fails
        ordered = sorted(scope, key=lambda address: (address.version, int(address)))
        self._host_addresses = self._known.within(ordered)
        due_at = self._reconcile_within(scope, {key: choices[key] for key in ordered if key in choices}, now)
        self._in_progress = {*self._claims.addresses, *self._failures, *self._unannounced, *self._at_risk}
        self._full_pass_at, self._has_read = full_pass_at, False
        self.reconciled += len(scope)
        return due_at

    def _reconcile_within(
        self, scope: Iterable[Address], by_address: Mapping[Address, Choice], now: float
    ) -> float:
        """Reconciles the addresses in `scope`, given their choices and their part of `_host_addresses`."""
        held = {assigned.interface.ip for assigned in self._host_addresses.held}
        reported = {*self._failures}, dict(self._claims.conflicts)
        # Forget the failures that have expired, or whose address no Service has any more.
        self._failures = {
            address: failure
            for address, failure in self._failures.items()
            if address in by_address and now < failure[0]
        }
        for address in held - self.own:
            if address in by_address and by_address[address].is_own:
                self._failures[address] = math.inf, _TAKEN_BY_KUBELET
        devices = self._choose_devices(by_address.values())
        for interface, device in read_leftovers(self._netlink, self._host_addresses.own, by_address):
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
        self._withdraw(desired, actions.leaving, by_address)
        self._remove_misordered(desired)
        for assigned in self._host_addresses.held.keys() - desired.keys():
            self._forget(assigned)
        self._add(desired, now)
        self._renew(now)
        for assigned in desired:
            if assigned.interface.ip in actions.reannounce and assigned in self._announced:
                self._start_arp(assigned, now)
        self._arp.send_due(now)
        self._warn(by_address.values(), now)
        self._watch_for_conflicts(scope, desired, now)
        is_moved = held != {address for address in (*by_address, *held) if address in self._known.places}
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
        chosen = self._known.within(addresses_in(detections)).held
        present = self._host_addresses._replace(held=self._host_addresses.held | chosen)
        guard = CalicoGuard(detections, present, self.interfaces.indices, self._inherited)
        declined, self._declined = self._declined, {}
        devices, reports = {}, {}
        for current in choices:
            # Once this node has declined an address, the daemon stops electing it for that address. So
            # evaluate the declined choice again, to find out whether the failure still applies.
            address, choice = current.address, current
            if address in declined:
                del self._failures[address]
                if not current.device and current.is_remote == declined[address].is_remote:
                    choice = declined[address]
            if not (choice.here or choice.device):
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
                dummies[name] = ensure_dummy(self._netlink, name)
            except OSError as error:
                dummies[name], errors[name] = 0, f"the kernel refuses {name}: {error.strerror}"
        self._dummies.update(dummies.values())
        own_addresses = {(own.interface.ip, own.device) for own in self._host_addresses.own}
        targets = {}
        for choice, name in devices.items():
            target = (
                self._remote_target(choice, dummies[name]) if choice.is_remote else self._local_target(choice)
            )
            if target is None or choice.address in self._failures:
                continue
            if not target.device or (choice.address, target.device) in own_addresses:
                why = errors.get(name, "another program has put it on this node")
                self._failures[choice.address] = now + RETRY_S, why
            else:
                targets[target] = choice
        return targets

    def _local_target(self, choice: Choice) -> DeviceAddress | None:
        """Returns where to put a local address, or None if the daemon's choice of interface is stale."""
        device = self.interfaces.indices.get(choice.device or "")
        if device is None or device not in self.interfaces.links:
            return None
        # With the same prefix length as the host's own address, Linux makes an IPv4 address a secondary
        # address.
        lengths = self._subnet_lengths(choice.address, device)
        length = (choice.length or max(lengths)) if lengths else choice.address.max_prefixlen
        return DeviceAddress(ip_interface((choice.address, length)), device)

    def _subnet_lengths(self, address: Address, device: int) -> list[int]:
        """Returns the prefix lengths of the host's subnets on `device` that contain `address`."""
        link = self.interfaces.links.get(device)
        return [network.prefixlen for network in (link.networks if link else ()) if address in network]

    def _remote_target(self, choice: Choice, device: int) -> DeviceAddress:
        """Returns where to put a remote address: on the dummy `device`, with a safe prefix length."""
        interface = ip_interface((choice.address, choice.length or choice.address.max_prefixlen))
        networks = (network for link in self.interfaces.links.values() for network in link.networks)
        if any(interface.network.overlaps(network) for network in networks):
            # A route for the whole prefix would make neighbours unreachable.
            interface = ip_interface(choice.address)
        return DeviceAddress(interface, device)

    def _probe(
        self, targets: Iterable[DeviceAddress], choices: Mapping[Address, Choice], now: float
    ) -> Actions:
        """Probes for local addresses that are arriving or leaving, and returns what the host may hold now."""
        links = self.interfaces.links
        # An address is leaving if this host still holds it, although another node has been elected.
        used = [target for target, held in self._host_addresses.held.items() if held.is_usable]
        # An address is probed on the link where it belongs or, if it is leaving, on the link where it is.
        link_of = {target.interface.ip: links.get(target.device) for target in (*used, *targets)}
        local = [
            choices[address] for address in link_of if address in choices and not choices[address].is_remote
        ]
        suspects = self.conflict_watch.suspects
        local = [choice._replace(rechecks=True) if choice.address in suspects else choice for choice in local]
        devices = {
            choice.address: link.name
            for choice in local
            if (link := link_of[choice.address]) and link.hardware and link.state != "down"
            # A leaving address is probed regardless of the settings. Those exist because proxy ARP can make a
            # free address look used, which only matters when an address is added.
            if choice.device is None or (self._config.probe and not choice.skips_dad)
        }
        held, report = {target.interface.ip for target in used}, None
        try:
            responses = self._prober.responses(devices, {link.hardware for link in links.values()} - {""})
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
            choice.address: target.device
            for target, choice in desired.items()
            if self._config.probe and not (choice.is_remote or choice.skips_dad)
            if self.interfaces.links[target.device].hardware
        }
        self.conflict_watch.watch(scope, devices)
        choices = {choice.address: choice for choice in desired.values()}
        self._log.update_all("conflict", self.conflict_watch.review(choices, now))

    def _withdraw(
        self,
        desired: Collection[DeviceAddress],
        leaving: Collection[Address],
        choices: Mapping[Address, Choice],
    ) -> None:
        """Removes unwanted and unusable addresses, except those that stay for a moment during a handover."""
        unwanted = [
            assigned
            for assigned, held in self._host_addresses.held.items()
            if assigned not in desired or not held.is_usable
            if assigned.interface.ip not in leaving or not self._can_stay(assigned)
        ]
        is_entangled = self._known.are_entangled(assigned.interface.ip for assigned in unwanted)
        for assigned in unwanted:
            self._remove(assigned)
            choice = choices.get(assigned.interface.ip)
            why = "no Service has it" if choice is None else choice.why
            if choice is not None and (choice.node or choice.here):
                why = f"it moves to {'another interface or prefix' if choice.here else choice.node}"
            self._log(Report.info("address-withdrawn", address=str(assigned.interface), why=why))
        if is_entangled:
            self._read_again()

    def _remove(self, assigned: DeviceAddress) -> None:
        self._netlink.apply(remove_request(assigned), errno.EADDRNOTAVAIL)
        self._known.note_removed(assigned)
        self._note_change(assigned)
        self._forget(assigned)

    def _forget(self, assigned: DeviceAddress) -> None:
        """Stops renewing and announcing an address."""
        self._announced.pop(assigned, None)
        self._arp.cancel(assigned)

    def _read_again(self) -> None:
        """Finds out which other addresses Linux has deleted with those just removed. Needs a full pass."""
        self._replace_known(read_host_addresses(self._netlink))
        self._host_addresses = self._known.within(self._known.places)

    def _can_stay(self, assigned: DeviceAddress) -> bool:
        """
        Returns whether an address that is moving to another node may stay here during the handover.

        It may not if the host has lost its own address in the same subnet. When that address returned, Linux
        would make it a secondary address of the Service address.
        """
        is_single = assigned.interface.network.num_addresses == 1
        return is_single or bool(self._subnet_lengths(assigned.interface.ip, assigned.device))

    def _remove_misordered(self, desired: Mapping[DeviceAddress, Choice]) -> None:
        """
        Removes local addresses that precede the host's own address, so that they are added again after it.

        The wrong order arises, for example, when a DHCP client removes and re-adds the host's address. See
        `HeldAddress.is_first` for why it matters.
        """
        while ahead := [
            assigned
            for assigned, held in self._host_addresses.held.items()
            if held.is_first and assigned in desired and not desired[assigned].is_remote
        ]:
            for assigned in reversed(ahead):
                self._remove(assigned)
            self._read_again()

    def _add(self, desired: Mapping[DeviceAddress, Choice], now: float) -> None:
        """Adds and announces the addresses that are not announced yet. One that exists is renewed."""
        requests = {
            target: encode_change(add_request(target, self._lifetime_s(target), has_route=choice.is_remote))
            for target, choice in desired.items()
            if target not in self._announced
        }
        rejected = self._apply(requests, now)
        for assigned, request in requests.items():
            if assigned in rejected:
                continue
            if assigned not in self._known.held:
                self._known.note_added(assigned, self._lifetime_s(assigned))
                self._note_change(assigned)
            self._announced[assigned] = request
            self._start_arp(assigned, now)
            address, device = str(assigned.interface), socket.if_indextoname(assigned.device)
            services = desired[assigned].services
            self._log(Report.info("address-announced", address=address, device=device, services=services))

    def _renew(self, now: float) -> None:
        """Renews all addresses together, because Linux reports all IPv6 multicast groups after a renewal."""
        if self._has_read and any(
            self._known.held[assigned].left_s < RENEWAL_THRESHOLD * self._lifetime_s(assigned)
            for assigned in self._announced
        ):
            self._apply(self._announced, now)

    def _apply(self, requests: Mapping[DeviceAddress, bytes], now: float) -> set[DeviceAddress]:
        """Adds or renews addresses. Returns those that the kernel rejects, and records their failures."""
        rejected = set()
        for assigned, error in zip(requests, self._netlink.change([*requests.values()]), strict=True):
            if error:
                rejected.add(assigned)
                why = f"the kernel rejected a change: {error.strerror}"
                self._failures[assigned.interface.ip] = now + RETRY_S, why
        return rejected

    def _lifetime_s(self, assigned: DeviceAddress) -> int:
        return REMOTE_LIFETIME_S if assigned.device in self._dummies else LOCAL_LIFETIME_S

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

    def _start_arp(self, assigned: DeviceAddress, now: float) -> None:
        if self._config.gratuitous and assigned.device not in self._dummies:
            self._arp.start(assigned, now)
