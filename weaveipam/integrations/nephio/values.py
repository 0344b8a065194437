"""The requests to the planner, and its answers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface, IPv6Network
from typing import NamedTuple, Self, TypeAlias

from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.selectors import Selector

GROUP = "ipam.resource.nephio.org"
VERSION = "v1alpha1"
RETIRED_GROUPS = ("ipam.nephio.org", "ipam.alloc.nephio.org")
"""The API groups of earlier releases of k8s-ipam."""
INSTANCE, PREFIX, CLAIM = "NetworkInstance", "IPPrefix", "IPClaim"
RETIRED_CLAIM = "IPAllocation"
DEFAULT_NAMESPACE = "default"
GATEWAY_LABEL = "nephio.org/gateway"
NAME_LABEL = "nephio.org/nsn-name"

Interface: TypeAlias = IPv4Interface | IPv6Interface
"""An address with a prefix length, such as 10.0.1.1/24."""
Block: TypeAlias = IPv4Network | IPv6Network
"""A CIDR without host bits. A single address is a /32 or a /128."""


class InstanceName(NamedTuple):
    """Names a network instance."""

    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


class Owner(NamedTuple):
    """Names a claim within its instance. Make it with `of`, so that all callers name a claim alike."""

    kind: str
    """`IPClaim`, `IPPrefix`, `NetworkInstance`, or `KIND.VERSION.GROUP` of another object that claims."""
    namespace: str
    name: str
    made_for: str = ""
    """`NAMESPACE/NAME` of the object for which a program claims, unless the claim has the same name."""

    @classmethod
    def of(
        cls, kind: str, namespace: str, name: str, owner_namespace: str = "", owner_name: str = ""
    ) -> Self:
        """
        The owner for the fields of Nokia's gRPC header, or for the labels that say the same.

        Args:
            kind: `ownerGvk`, as `KIND` or `KIND.VERSION.GROUP`. Empty: `IPClaim`.
            namespace: Of `nsn`. Empty: `default`.
            name: Of `nsn`.
            owner_namespace: Of `ownerNsn`. Empty: as the claim.
            owner_name: Of `ownerNsn`. Empty: as the claim.
        """
        short, _, rest = kind.partition(".")
        if rest.partition(".")[2] in {"", GROUP, *RETIRED_GROUPS}:
            kind = CLAIM if short in {"", RETIRED_CLAIM} else short
        namespace = namespace or DEFAULT_NAMESPACE
        made_for = f"{owner_namespace or namespace}/{owner_name or name}"
        is_own = kind == INSTANCE or made_for == f"{namespace}/{name}"
        return cls(kind, namespace, name, "" if is_own else made_for)

    def __str__(self) -> str:
        return f"{self.kind.partition('.')[0]} {self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """An IPClaim, an IPPrefix, or one prefix of a NetworkInstance, after the checks of its input."""

    instance: InstanceName
    owner: Owner
    kind: PrefixKind
    is_prefix: bool
    """Whether it asks for a prefix. Otherwise it asks for one address."""
    static: Interface | None = None
    """Exactly this prefix or address. None: the planner chooses."""
    length: int | None = None
    """The length of a prefix that the planner chooses."""
    family: int | None = None
    """4 or 6. None: IPv4 if a matching prefix has it."""
    index: int | None = None
    """The number of the address or block in its parent, from 0."""
    labels: Mapping[str, str] = field(default_factory=dict)
    selector: Selector = field(default_factory=Selector)
    hint: Interface | None = None
    """The address or prefix that the claim had before. It gets this again if it fits and is free."""
    may_be_outermost: bool = False
    """Whether it is an aggregate that needs no prefix around it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Query:
    """An IPClaim that only asks what its owner or another one has."""

    instance: InstanceName
    owner: Owner
    is_prefix: bool
    """Whether the selector names a prefix. Otherwise it names an address."""
    family: int | None
    selector: Selector


@dataclass(frozen=True, slots=True)
class Instance:
    """A NetworkInstance: an address space of its own."""

    name: InstanceName
    aggregates: tuple[Claim, ...] = ()
    """Its `spec.prefixes`, in their order."""


@dataclass(frozen=True, slots=True)
class Holding:
    """The prefix or address of a claim."""

    instance: InstanceName
    owner: Owner
    prefix: str
    """For `status.prefix`. An address of kind network has the length of its network: `10.0.1.2/24`."""
    gateway: str | None = None
    """For `status.gateway`."""
    surroundings: str = ""
    """A digest of the prefixes around it, which only serves to notice their changes."""

    @property
    def status(self) -> dict[str, str]:
        """The fields `prefix` and, if there is one, `gateway`."""
        return {"prefix": self.prefix} | ({"gateway": self.gateway} if self.gateway else {})
