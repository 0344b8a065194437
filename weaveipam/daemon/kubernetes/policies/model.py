"""Parses NetworkPolicies, and defines the pods that they apply to. This module performs no I/O."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from hashlib import blake2b
from ipaddress import ip_network
from typing import Literal, NamedTuple, TypeAlias

from ring.address import Family, Range, format_address, subtract, union
from weaveipam.core.protocol.selectors import Operator, Requirement
from weaveipam.daemon.kubernetes.pods import NamedPort
from weaveipam.kube.client import Object
from weaveipam.kube.label_selectors import requirements_of

Direction: TypeAlias = Literal["ingress", "egress"]
DIRECTIONS: tuple[Direction, ...] = ("ingress", "egress")
PEERS_FIELD: Mapping[Direction, str] = {"ingress": "from", "egress": "to"}
Labels: TypeAlias = Mapping[str, str]
Selector: TypeAlias = tuple[Requirement, ...]

_NAME_LABEL = "kubernetes.io/metadata.name"
"""The label in which the API server repeats the name of a namespace."""
_LEADING_ZEROS = re.compile(r"\b0+(?=[0-9a-fA-F])")


def matches(selector: Selector, labels: Labels | None) -> bool:
    """Returns whether labels satisfy a selector. Unknown labels satisfy only the empty selector."""
    if labels is None:
        return not selector
    return all(requirement.matches(labels) for requirement in selector)


def digest_of(value: object, size_bytes: int = 10) -> str:
    """Returns a hash for names in the kernel. It is the same in every process."""
    return blake2b(repr(value).encode(), digest_size=size_bytes).hexdigest()


class Policy(NamedTuple):
    """A NetworkPolicy. Its rules are parsed only on the nodes of the pods that it selects."""

    selector: Selector
    directions: tuple[Direction, ...]
    spec: bytes
    """The policy's `spec` as JSON."""

    @classmethod
    def parse(cls, spec: Object) -> Policy:
        """Parses a `spec`, to which the API server has added the default `policyTypes`."""
        directions = tuple(it for it in DIRECTIONS if it.capitalize() in spec["policyTypes"])
        selector = tuple(requirements_of(spec.get("podSelector") or {}))
        return cls(selector, directions, json.dumps(spec, separators=(",", ":")).encode())

    def rules(self) -> list[tuple[Direction, Object]]:
        """Returns the rules that have an effect, which are those of the directions in `policyTypes`."""
        spec = json.loads(self.spec)
        return [(direction, rule) for direction in self.directions for rule in spec.get(direction) or ()]


class LocalPod(NamedTuple):
    """A pod on this node. A container that is no pod has no namespace."""

    namespace: str
    name: str
    addresses: tuple[str, ...]
    """Empty for a pod that is about to start. It has no chains, but makes its policies active."""
    labels: Labels | None
    """None if the labels are unknown."""
    ports: tuple[NamedPort, ...] = ()

    @property
    def full_name(self) -> str:
        """The pod as `NAMESPACE/NAME`."""
        return f"{self.namespace}/{self.name}"


class PodSet(NamedTuple):
    """Describes the pods whose addresses are in one set of the kernel."""

    namespaces: str | Selector
    """The name of a namespace, or a selector for namespaces."""
    pods: Selector = ()
    named_port: tuple[str, str] | None = None
    """A protocol and a port's name. The set then has only the pods with that port, each with its number."""
    is_local: bool = False
    """Whether only the pods on this node are needed."""

    @classmethod
    def of_peer(cls, namespace: str, peer: Object) -> PodSet:
        """Returns the pods that an entry of `from` or `to` selects, in a policy of `namespace`."""
        pods = tuple(requirements_of(peer.get("podSelector") or {}))
        if peer.get("namespaceSelector") is None:
            return cls(namespace, pods)
        namespaces = tuple(requirements_of(peer["namespaceSelector"]))
        match namespaces:
            case [Requirement(key, Operator.IN, [name])] if key == _NAME_LABEL and name:
                return cls(name, pods)  # spares the watch of namespaces
            case _:
                return cls(namespaces, pods)


def ranges_of(blocks: Iterable[Object]) -> list[list[str]]:
    """Returns the first and last address of each range that some `ipBlock` contains, in order."""
    ranges: dict[Family, list[Range]] = {family: [] for family in Family}
    for block in blocks:
        family, whole = _parse_cidr(block["cidr"])
        holes = (hole for kind, hole in map(_parse_cidr, block.get("except") or ()) if kind is family)
        ranges[family] += subtract([whole], holes)
    return [
        [format_address(family, it.start), format_address(family, it.stop - 1)]
        for family, parts in ranges.items()
        for it in union(parts)
    ]


def normalize_address(text: str) -> str:
    """Returns an address of a pod's status in the form that allocations have."""
    family, addresses = _parse_cidr(text)
    return format_address(family, addresses.start)


def _parse_cidr(text: str) -> tuple[Family, Range]:
    """Parses a CIDR as Kubernetes does, which accepts host bits, leading zeros and IPv4-mapped addresses."""
    network = ip_network(_LEADING_ZEROS.sub("", text), strict=False)
    first, last = (getattr(it, "ipv4_mapped", None) or it for it in (network[0], network[-1]))
    if first.version != last.version:
        first, last = network[0], network[-1]
    return Family(first.version), Range(int(first), int(last) + 1)
