"""
Predicts whether Calico's IP autodetection could choose a Service or tunnel address as the node's address.

Calico repeats the detection every minute, and moves its tunnels and BGP sessions to the result. Most methods
take the first matching address of the newest matching interface, even if that address is deprecated.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, ip_address, ip_network
from typing import NamedTuple

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import LoggedProblem
from weaveipam.routing.model import IPVS_DEVICE, TUNNEL_DEVICE, Address
from weaveipam.routing.services.holdings import Holdings
from weaveipam.routing.services.interfaces import Interfaces
from weaveipam.routing.services.messages import NOWHERE, Place, is_on_interface

_NEWEST = 2**32 - 1
"""
A device index above all real ones. It is used for our dummy devices, which are created last after a reboot.
"""

_SKIPPED_PREFIXES = (
    *("br-", "cali", "cbr", "cni", "docker", "dummy", "flannel", "kube-ipvs", "lo", "lxcbr", "nodelocaldns"),
    *("podman", "tunl", "veth", "virbr", "vxlan-v6.calico", "vxlan.calico", "wg-v6.cali", "wireguard.cali"),
)
"""The name prefixes of the interfaces that Calico skips by default."""
_RISK = "Calico could mistake it for the node's own address"
_BUCKETS = 256
"""Older kernels list the interfaces by their index modulo this number."""


class Candidate(NamedTuple):
    """An address on an interface of this host."""

    address: Address
    device: str
    device_index: int


class Detection(NamedTuple):
    """How Calico detects this node's address in one IP version. `CalicoDetection` documents the fields."""

    version: int
    method: str
    address: str = ""

    def could_choose(self, new: Candidate, own: Iterable[Candidate]) -> bool:
        """Returns whether Calico could prefer the Service address `new` to the host's `own` addresses."""
        if not self._matches(new):
            return False
        return not any(_precedes(other, new) and self._matches(other) for other in own)

    def _matches(self, candidate: Candidate) -> bool:
        kind, _, argument = self.method.partition("=")
        values = re.split(r"\s*,\s*", argument)
        # `can-reach` asks the kernel for a source address, and the kernel avoids Service addresses.
        if candidate.address.version != self.version or kind in {"kubernetes-internal-ip", "can-reach"}:
            return False
        try:
            if kind == "cidr":
                return any(candidate.address in ip_network(text, strict=False) for text in values)
            if kind == "interface":
                return any(re.search(pattern, candidate.device) for pattern in values)
            if kind == "skip-interface" and any(re.search(pattern, candidate.device) for pattern in values):
                return False
        except (ValueError, re.error):  # Go accepts some patterns that Python does not, so assume the default
            pass
        return not candidate.device.startswith(_SKIPPED_PREFIXES)


def _chosen(detections: Iterable[Detection]) -> Iterator[Address]:
    """Yields the addresses that Calico has chosen. Annotations that are not addresses are skipped."""
    for detection in detections:
        with suppress(ValueError):
            yield ip_address(detection.address)


class CalicoGuard:
    """Decides, for one snapshot of the host, where a Service address cannot confuse Calico."""

    def __init__(self, detections: Sequence[Detection], host: Interfaces, holdings: Holdings) -> None:
        self._detections = detections
        self._indices = host.indices
        self._holdings = holdings
        names = {index: name for name, index in host.indices.items() if name != IPVS_DEVICE}
        self._own = [
            Candidate(own.ip, names[index], index) for own, index in host.facts.own if index in names
        ]
        self._harmed_versions = {it.version for it in _chosen(detections) if is_on_interface(holdings[it])}

    def is_at_risk(self, address: Address, place: Place) -> bool:
        """Returns whether Calico could choose the address if it were in this place."""
        index = _NEWEST if place.mode == "remote" else self._indices.get(place.device, _NEWEST)
        new = Candidate(address, place.device, index)
        return any(detection.could_choose(new, self._own) for detection in self._detections)

    def allows(self, address: Address, place: Place) -> bool:
        """
        Returns whether the address is safe in this place, or is already there and evidently harmless.

        The prediction is pessimistic. So an address stays if it was there before this process started, or
        while the method is unknown, unless Calico has chosen any Service address of that IP version.
        """
        present = self._holdings[address]
        if all(detection.method for detection in self._detections):
            present &= (self._holdings.inherited or {}).get(address, NOWHERE)
        is_there = any((it.mode, it.device) == (place.mode, place.device) for it in present)
        return (is_there and address.version not in self._harmed_versions) or not self.is_at_risk(
            address, place
        )


def _precedes(own: Candidate, new: Candidate) -> bool:
    """Returns whether Calico sees the host's own address before the Service address."""
    if own.device == new.device:
        # Linux lists a new IPv4 address after the existing ones, but a new IPv6 address before them.
        return isinstance(new.address, IPv4Address)
    # Calico prefers the interface that is listed last, so the host's interface must come later in both the
    # new and the old kernel order.
    return own.device_index > new.device_index and own.device_index % _BUCKETS > new.device_index % _BUCKETS


def refusal(address: Address) -> str:
    """Returns the message that explains why this node does not add an address, and what to configure."""
    return ". ".join((_RISK, *_advice(address.version)))


def risk_finding(address: Address, usual: str, device: str) -> Problem:
    """Returns the warning for an address on `device` that Calico could choose on its `usual` device."""
    summary, steps = f"{_RISK}, so it will not be added to {usual} again", _advice(address.version)
    if device != usual:
        summary = f"{_RISK} on {usual}, so it is on {device}"
        steps += (f"Or make your BGP daemon export {device}, and set routes.service_device to that name",)
    return LoggedProblem("calico-autodetection", summary, steps=steps, fields={"address": str(address)})


def tunnel_findings(detections: Iterable[Detection], addresses: Collection[Address]) -> list[Problem]:
    """Returns a warning for each of the tunnel's `addresses` that a running calico-node could choose."""
    running = [detection for detection in detections if detection.method]
    return [
        LoggedProblem(
            "calico-autodetection",
            f"{_RISK} on {TUNNEL_DEVICE}.",
            steps=_advice(address.version),
            fields={"address": str(address)},
        )
        for address in addresses
        if any(method.could_choose(Candidate(address, TUNNEL_DEVICE, _NEWEST), ()) for method in running)
    ]


def _advice(version: int) -> tuple[str, ...]:
    """Returns advice on the Calico setting that makes all our addresses of an IP version safe."""
    variable = {4: "IP_AUTODETECTION_METHOD", 6: "IP6_AUTODETECTION_METHOD"}[version]
    # The operator rejects two methods, so the patch replaces the whole object, including `firstFound`.
    path = f"/spec/calicoNetwork/nodeAddressAutodetectionV{version}"
    patch = f'[{{"op":"add","path":"{path}","value":{{"kubernetes":"NodeInternalIP"}}}}]'
    advice = (
        f"Set {variable}=kubernetes-internal-ip on calico-node, or with the Tigera operator run "
        f"`kubectl patch installations.operator.tigera.io default --type json -p '{patch}'`"
    )
    if variable.startswith("IP6"):
        return advice, "Before that, give each kubelet an IPv6 address in --node-ip"
    return (advice,)
