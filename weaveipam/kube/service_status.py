"""
The conditions through which the controller tells nodes how to announce a Service's addresses.

The controller uses conditions in the Service's status, because labels and annotations belong to the Service's
owner, who can change or remove them at any time.
"""

from __future__ import annotations

import json
from collections.abc import Container, Iterable, Sequence
from typing import Any, Literal, NamedTuple, TypeAlias

from weaveipam.kube.client import Kind, Object
from weaveipam.kube.objects import condition_of

SERVICES = Kind("services", name="Service")
LOAD_BALANCERS = "spec.type=LoadBalancer"
"""The field selector for LoadBalancer Services. API servers before Kubernetes 1.31 reject it."""
SETTINGS = "weaveipam-services"
"""The ConfigMap that enables support for LoadBalancer Services."""
LABEL = "weaveipam.io/announced"
"""COMPAT(0.12.0, stored): up to that release, served Services had this label. The controller removes it."""
ASSIGNED = "weaveipam.io/AddressAssigned"
"""The condition that the controller sets on every Service that it serves."""
FOREIGN_STATUS = "ForeignStatus"
"""The reason in `ASSIGNED` while the status contains only addresses that another controller wrote."""
TWO_CONTROLLERS = "TwoControllers"
"""The reason in `ASSIGNED` until the controller restores addresses that another controller has replaced."""
CONTESTED = "weaveipam.io/Contested"
"""The condition on a Service whose addresses another controller has recently replaced."""
RECORD = "weaveipam.io/AnnounceAs"
"""The condition whose message specifies how nodes announce the addresses, as a JSON list of `Announced`."""
INHERITED = "Inherited"
"""The reason in `RECORD` while a Service has the addresses that PureLB assigned, which it may share."""
ANNOTATION = "weaveipam.io/announce-as"
"""An annotation with a copy of that message. Backups keep it, so a restored Service regains its addresses."""
ANNOUNCERS = "weaveipam.io/AnnounceFrom"
"""The condition whose message lists the `Announcers`, if the addresses may not be announced everywhere."""
ANNOUNCED_BY = "weaveipam.io/AnnouncedBy"
"""The condition that tells people which node announces each layer 2 address. No node reads it."""
DEGRADED = "weaveipam.io/Degraded"
"""The condition on a Service that lacks an address of its manifest, or has one that clients cannot reach."""
RESERVED_BY_LINK = "reserved by the subnet"
"""The start of the role with which daemons report a network, broadcast or anycast address."""
_UNPROXIED = ("service.kubernetes.io/service-proxy-name", "service.kubernetes.io/headless")
"""The labels that make kube-proxy ignore a Service."""

Mode: TypeAlias = Literal["layer2", "bgp", "local", "remote", "auto", "none"]
ROUTED_MODES = frozenset({"bgp", "remote"})
"""The modes in which all eligible nodes announce an address, instead of one."""


class Announcers(NamedTuple):
    """The nodes and interfaces that may announce an address. A node uses the first entry that selects it."""

    selector: str = ""
    """A label selector for nodes. If it is empty, it selects all nodes."""
    interfaces: tuple[str, ...] = ()
    """
    Regular expressions that must match a whole interface name. If there are none, any interface is used.
    """


class Announced(NamedTuple):
    """One address of a Service, and how it is announced."""

    address: str
    mode: Mode
    """
    The announcement mode.

    - `layer2`: one node responds to ARP and NDP for the address, which is on no interface.
    - `bgp`: all nodes advertise the address through FRR-K8s, and it is on no interface.
    - `local`: one node adds the address to an interface, and therefore responds to ARP and NDP for it.
    - `remote`: all nodes have the address, so that a BGP daemon can export it.
    - `auto`: `local` if the address is in one of the node's subnets, and otherwise `remote`.
    - `none`: no node has the address. Daemons treat unknown modes in the same way.
    """
    subnet: str = ""
    """The subnet that contains the address, as a CIDR. Empty if it is unknown."""
    length: int | None = None
    """The prefix length on the interface. None selects the node's subnet, or a host prefix if `remote`."""
    skips_dad: bool = False
    """Whether the node skips IPv6 duplicate address detection."""


def ports_of(service: Object) -> tuple[str, ...]:
    """Returns the ports of a Service, such as `80/TCP`."""
    ports = (service.get("spec") or {}).get("ports") or ()
    return tuple(f"{port['port']}/{port.get('protocol', 'TCP')}" for port in ports)


def kube_proxy_skip_label(service: Object) -> str:
    """
    Returns the label that makes kube-proxy ignore a Service, or an empty string if it has none.

    The label's value does not matter.
    """
    labels = service["metadata"].get("labels") or {}
    return next((label for label in _UNPROXIED if label in labels), "")


def text_of(addresses: Sequence[Announced]) -> str:
    """Encodes addresses as the message of the `RECORD` condition."""
    return json.dumps([entry._asdict() for entry in addresses], separators=(",", ":"))


def with_layer2(entries: Iterable[Announced], addresses: Container[str]) -> list[Announced]:
    """
    Returns the entries, with the mode `layer2` in place of `local` for these addresses.

    COMPAT(0.13.0, stored): up to that release, a `layer2` address was stored as `local`, and listed again.
    """
    return [
        entry._replace(mode="layer2") if entry.mode == "local" and entry.address in addresses else entry
        for entry in entries
    ]


def recorded(service: Object) -> list[Announced]:
    """Returns the entries in the `RECORD` condition, including addresses that the Service no longer has."""
    return _decode_entries(condition_of(service, RECORD).get("message", "[]"))


def is_announced(service: Object) -> bool:
    """Returns whether nodes should announce the addresses that `announced_by` returns."""
    if (service.get("spec") or {}).get("type") != "LoadBalancer":
        return False
    if record := condition_of(service, RECORD):
        return record.get("status") != "False"
    # A controller that writes no `RECORD` condition uses the label to mark the Services that it serves.
    is_labelled = (service["metadata"].get("labels") or {}).get(LABEL) == "true"
    return is_labelled and bool(condition_of(service, ASSIGNED))


def announced_by(service: Object) -> list[Announced]:
    """
    Returns how to announce each address in a Service's status.

    COMPAT(0.1.0, stored): for an address that this release assigned, the annotation is used until the
    controller has written the `RECORD` condition.
    """
    entries = recorded(service)
    if condition_of(service, ASSIGNED) and not condition_of(service, RECORD):
        entries += _decode_entries((service["metadata"].get("annotations") or {}).get(ANNOTATION, "[]"))
    ingress = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    matches = (
        next((entry for entry in entries if entry.address == assigned.get("ip")), None)
        for assigned in ingress
    )
    return [entry for entry in matches if entry is not None]


def announcers_in(service: Object) -> tuple[Announcers, ...]:
    """Returns the entries in the `ANNOUNCERS` condition, or none if it is missing or malformed."""
    try:
        return announcers_from(json.loads(condition_of(service, ANNOUNCERS).get("message", "[]")))
    except (ValueError, TypeError, RecursionError):
        return ()  # the controller will rewrite the condition


def announcers_from(entries: Any) -> tuple[Announcers, ...]:
    """Converts decoded JSON to `Announcers`. Raises TypeError or ValueError if it is malformed."""
    return tuple(Announcers(str(selector), tuple(map(str, names))) for selector, names, *_ in entries)


def _decode_entries(text: str) -> list[Announced]:
    try:
        known = ({key: entry[key] for key in Announced._fields if key in entry} for entry in json.loads(text))
        entries = [Announced(**entry) for entry in known]
    except (ValueError, TypeError, RecursionError):
        return []  # the controller will rewrite the condition
    first = {entry.address: entry for entry in reversed(entries)}
    layer2 = {entry.address for entry in entries if entry.mode == "layer2"}
    return with_layer2((entry for entry in entries if first[entry.address] is entry), layer2)
