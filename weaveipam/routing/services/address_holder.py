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
"""

from __future__ import annotations

import errno
import math
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from ipaddress import ip_interface

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address, Prefix
from weaveipam.routing.netlink import Netlink
from weaveipam.routing.services.addresses import (
    HostAddresses,
    add_request,
    ensure_dummy,
    read_host_addresses,
    remove_request,
)
from weaveipam.routing.services.calico import CalicoGuard, Detection, refusal, risk_report
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.claims import Actions, Claims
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


class AddressHolder:
    """The Service addresses on this host. Any method that uses netlink raises OSError if a request fails."""

    def __init__(self, config: RoutesConfig, netlink: Netlink, log: PlainLog) -> None:
        self._config = config
        self._netlink = netlink
        self._log = log
        self._host_addresses = HostAddresses([], {})
        self.interfaces = Interfaces(config, netlink)
        self._claims = Claims()
        self._prober = AddressProber()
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
        self._announced: set[DeviceAddress] = set()
        self._arp = GratuitousArp(log, last_s=LOCAL_LIFETIME_S + 1.0)
        self._failures: dict[Address, tuple[float, str]] = {}
        """For each address that this node cannot hold, when it may try again and the reason."""
        self._unannounced: dict[Address, float] = {}
        """For each address that no node announces, the time from which that is reported."""

    def read_profile(self, now: float) -> NodeProfile:
        """Reads the kernel's interfaces and addresses, and returns the node profile for the daemon."""
        self._host_addresses = read_host_addresses(self._netlink)
        self.interfaces.read(self._host_addresses.own, now)
        indices = self.interfaces.indices
        self._dummies = {indices.get(name, 0) for name in (self._config.service_device, SKIPPED_DEVICE)}
        self.own = frozenset(
            own.interface.ip for own in self._host_addresses.own if own.device != indices.get(IPVS_DEVICE)
        )
        local = frozenset(
            held.interface.ip for held in self._host_addresses.held if held.device not in self._dummies
        )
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

    def remote_prefixes(self) -> frozenset[Prefix]:
        """Returns the prefixes of the remote addresses, as of the last `read_profile`."""
        return frozenset(
            held.interface.network for held in self._host_addresses.held if held.device in self._dummies
        )

    def held(self) -> frozenset[Address]:
        """Returns the Service addresses that the host had at the last `read_profile`."""
        return frozenset(held.interface.ip for held in self._host_addresses.held)

    def repeat_arp(self, now: float) -> None:
        """Announces all local addresses again, because another node may have announced them meanwhile."""
        for assigned in self._announced:
            self._start_arp(assigned, now)

    def reconcile(self, choices: Sequence[Choice], now: float, calico: Sequence[Detection] = ()) -> float:
        """
        Adds, renews and removes addresses. Returns the time at which to call it again.

        `choices` and `calico` must come from the daemon's response to the profile that the last
        `read_profile` returned.
        """
        by_address = {choice.address: choice for choice in choices}
        held, reported = self.held(), ({*self._failures}, dict(self._claims.conflicts))
        # Forget the failures that have expired, or whose address no Service has any more.
        self._failures = {
            address: failure
            for address, failure in self._failures.items()
            if address in by_address and now < failure[0]
        }
        for address in held - self.own:
            if address in by_address and by_address[address].is_own:
                self._failures[address] = math.inf, _TAKEN_BY_KUBELET
        targets = self._choose_targets(self._choose_devices(choices, calico), now)
        actions = self._probe(targets, by_address, now)
        desired = {
            target: choice
            for target, choice in targets.items()
            if choice.is_remote or choice.address in actions.hold
        }
        self._withdraw(desired, actions.leaving, by_address)
        self._remove_misordered(desired)
        self._announced &= {assigned for assigned in self._host_addresses.held if assigned in desired}
        self._add_and_renew(desired, now)
        for assigned in self._announced:
            if assigned.interface.ip in actions.reannounce:
                self._start_arp(assigned, now)
        self._arp.send_due(self._announced, now)
        self._warn(choices, now)
        is_added = any(assigned.interface.ip not in held for assigned in desired)
        if is_added or reported != ({*self._failures}, self._claims.conflicts):
            return now  # the profile has changed, so the daemon needs a new report
        warnings = (at for at in self._unannounced.values() if at > now)
        return min(actions.due_at, self._arp.due_at, self.interfaces.due_at, *warnings)

    def _choose_devices(self, choices: Iterable[Choice], calico: Sequence[Detection]) -> dict[Choice, str]:
        """
        Returns the name of the device for each address that this node is elected to hold.

        If Calico's IP autodetection could mistake an address for the node's IP on every possible device, the
        address is declined and recorded as a failure.
        """
        # A detection without a method is based only on Calico's node annotations, with no calico-node pod. If
        # weaveipam provides the pod network, those annotations are left over from a migration, so ignore
        # them.
        detections = [detection for detection in calico if detection.method or not self._config.pod_network]
        guard = CalicoGuard(detections, self._host_addresses, self.interfaces.indices, self._inherited)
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
        for assigned in unwanted:
            self._netlink.apply(remove_request(assigned), errno.EADDRNOTAVAIL)
            choice = choices.get(assigned.interface.ip)
            why = "no Service has it" if choice is None else choice.why
            if choice is not None and (choice.node or choice.here):
                why = f"it moves to {'another interface or prefix' if choice.here else choice.node}"
            self._log(Report.info("address-withdrawn", address=str(assigned.interface), why=why))
        if unwanted:  # Linux may have deleted the other addresses of the same subnets too
            self._host_addresses = read_host_addresses(self._netlink)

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
                self._netlink.apply(remove_request(assigned), errno.EADDRNOTAVAIL)
            self._host_addresses = read_host_addresses(self._netlink)

    def _add_and_renew(self, desired: Mapping[DeviceAddress, Choice], now: float) -> None:
        """Adds and renews addresses."""
        held = self._host_addresses.held
        lifetimes = {
            target: REMOTE_LIFETIME_S if choice.is_remote else LOCAL_LIFETIME_S
            for target, choice in desired.items()
        }
        # Renew all addresses together, because Linux reports all IPv6 multicast groups after each renewal.
        is_due = any(
            held[target].left_s < RENEWAL_THRESHOLD * lifetimes[target] for target in held.keys() & desired
        )
        requests = {
            target: add_request(target, lifetimes[target], has_route=choice.is_remote)
            for target, choice in desired.items()
            if is_due or target not in held
        }
        errors = dict(zip(requests, self._netlink.change([*requests.values()]), strict=True))
        for assigned, choice in desired.items():
            if error := errors.get(assigned):
                self._failures[choice.address] = (
                    now + RETRY_S,
                    f"the kernel rejected a change: {error.strerror}",
                )
            else:
                self._note_announced(assigned, choice, now)

    def _warn(self, choices: Sequence[Choice], now: float) -> None:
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

    def _note_announced(self, assigned: DeviceAddress, choice: Choice, now: float) -> None:
        """Starts gratuitous ARP and logs the announcement, unless the address is announced already."""
        if assigned in self._announced:
            return
        self._announced.add(assigned)
        self._start_arp(assigned, now)
        address, device = str(assigned.interface), socket.if_indextoname(assigned.device)
        self._log(Report.info("address-announced", address=address, device=device, services=choice.services))

    def _start_arp(self, assigned: DeviceAddress, now: float) -> None:
        if self._config.gratuitous and assigned.device not in self._dummies:
            self._arp.start(assigned, now)
