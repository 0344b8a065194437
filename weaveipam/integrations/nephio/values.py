"""The request and result types of the Nephio planner, and the names in k8s-ipam's API."""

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
    """The namespace and name of a network instance."""

    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


class Owner(NamedTuple):
    """
    The identity of a claim within its network instance.

    Create it with `of`, which normalizes the fields so that all callers identify a claim in the same way.
    """

    kind: str
    """`IPClaim`, `IPPrefix`, `NetworkInstance`, or the `KIND.VERSION.GROUP` of another claiming object."""
    namespace: str
    name: str
    on_behalf_of: str = ""
    """The `NAMESPACE/NAME` of the object on whose behalf a client claims, if it differs from the claim's."""

    @classmethod
    def of(
        cls, kind: str, namespace: str, name: str, owner_namespace: str = "", owner_name: str = ""
    ) -> Self:
        """
        Builds an owner from the fields of k8s-ipam's gRPC header, or from the equivalent labels.

        Args:
            kind: `ownerGvk`, as `KIND` or `KIND.VERSION.GROUP`. Defaults to `IPClaim` if empty.
            namespace: The namespace in `nsn`. Defaults to `default` if empty.
            name: The name in `nsn`.
            owner_namespace: The namespace in `ownerNsn`. Defaults to the claim's namespace.
            owner_name: The name in `ownerNsn`. Defaults to the claim's name.
        """
        short_kind, _, rest = kind.partition(".")
        if rest.partition(".")[2] in {"", GROUP, *RETIRED_GROUPS}:
            kind = CLAIM if short_kind in {"", RETIRED_CLAIM} else short_kind
        namespace = namespace or DEFAULT_NAMESPACE
        on_behalf_of = f"{owner_namespace or namespace}/{owner_name or name}"
        is_own = kind == INSTANCE or on_behalf_of == f"{namespace}/{name}"
        return cls(kind, namespace, name, "" if is_own else on_behalf_of)

    def __str__(self) -> str:
        return f"{self.kind.partition('.')[0]} {self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """A validated request from an IPClaim, an IPPrefix, or one prefix of a NetworkInstance."""

    instance: InstanceName
    owner: Owner
    kind: PrefixKind
    is_prefix: bool
    """Whether the claim requests a prefix, rather than a single address."""
    static: Interface | None = None
    """The specific prefix or address that is requested, or None to let the planner choose."""
    length: int | None = None
    """The requested prefix length, if the planner chooses the prefix."""
    family: int | None = None
    """The IP version, 4 or 6. If it is None, IPv4 is used if a matching prefix has it."""
    index: int | None = None
    """The requested zero-based position of the address or block within its parent prefix."""
    labels: Mapping[str, str] = field(default_factory=dict)
    selector: Selector = field(default_factory=Selector)
    hint: Interface | None = None
    """The claim's previous address or prefix, which it gets back if that still matches and is free."""
    mark: str = ""
    """The mark of the allocation that the claim has from k8s-ipam, if any (see `inheritance`)."""
    stores_mark: bool = False
    """Whether the daemons store the mark, because the claim's client does not."""
    may_be_outermost: bool = False
    """Whether the claim is for a top-level aggregate, which needs no parent prefix."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Query:
    """An IPClaim that only looks up an existing allocation, either its owner's or another claim's."""

    instance: InstanceName
    owner: Owner
    is_prefix: bool
    """Whether the selector selects a prefix, rather than an address."""
    family: int | None
    selector: Selector


@dataclass(frozen=True, slots=True)
class Instance:
    """A NetworkInstance, which is an isolated address space."""

    name: InstanceName
    aggregates: tuple[Claim, ...] = ()
    """The claims for the instance's `spec.prefixes`, in the same order."""


@dataclass(frozen=True, slots=True)
class Holding:
    """The result of a claim: the prefix or address that its owner holds."""

    instance: InstanceName
    owner: Owner
    prefix: str
    """The value for `status.prefix`. A network address has its network's length, as in `10.0.1.2/24`."""
    gateway: str | None = None
    """The value for `status.gateway`, if there is a gateway."""
    parents_digest: str = ""
    """A hash of the enclosing prefixes, which is used only to detect changes to them."""
    warning: str = field(default="", compare=False)
    """How an allocation from k8s-ipam differs from what the claim requests, if it does."""

    @property
    def status(self) -> dict[str, str]:
        """The claim's status fields: `prefix`, and `gateway` if there is one."""
        return {"prefix": self.prefix} | ({"gateway": self.gateway} if self.gateway else {})
