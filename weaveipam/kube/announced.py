"""
How the controller tells nodes which addresses of a Service to announce.

It writes a label, by which nodes watch only these Services, and an annotation with the details.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Literal, NamedTuple

from weaveipam.kube.client import Kind, Object

SERVICES = Kind("services", name="Service")
LABEL = "weaveipam.io/announced"
"""Its value is `true`. Kubernetes copies it to the endpoints of the Service."""
ANNOTATION = "weaveipam.io/announce-as"


class Announced(NamedTuple):
    """One address of a Service."""

    address: str
    mode: Literal["local", "remote", "auto"]
    """
    `local`: one node answers ARP and neighbour discovery.
    `remote`: all nodes have the address, for a BGP daemon to export.
    `auto`: `local` if the address is in a network of the node, otherwise `remote`.
    """
    subnet: str = ""
    """The network that the address belongs to, as a CIDR. Empty: not known."""
    length: int | None = None
    """The prefix length on the interface. None: that of the node's network, or of one address if remote."""
    skips_dad: bool = False
    """Whether the node uses an IPv6 address without detecting duplicates first."""


def text_of(addresses: Sequence[Announced]) -> str:
    """The value of the annotation."""
    return json.dumps([address._asdict() for address in addresses], separators=(",", ":"))


def announced_by(service: Object) -> list[Announced]:
    """
    What the annotation of a Service says, for the addresses in its status.

    Users can write annotations, but not the status. So they cannot make nodes announce other addresses.
    """
    ingress = ((service.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    given = [entry.get("ip") for entry in ingress]
    try:
        entries = json.loads((service["metadata"].get("annotations") or {}).get(ANNOTATION, "[]"))
        return [Announced(**entry) for entry in entries if entry["address"] in given]
    except (ValueError, TypeError, KeyError, RecursionError):
        return []  # the controller writes it again
