"""
The interfaces that hide the differences between claim APIs, so that one reconciler can serve them all.

A *contract* is the API of one system, such as Cluster API or Metal3. It has two parts: a `ClaimFormat` reads
and writes claims and their address objects, and a `PoolFormat` reads and writes pool objects. The parts are
separate because one kind of claim can use the pools of several contracts, and one pool can serve several
kinds of claims.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum, auto
from typing import Any, NamedTuple, TypedDict

from weaveipam.controller.free_list import AddressRange, Span
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import Key
from weaveipam.kube.workqueue import Topic

CLUSTER_LABEL = "cluster.x-k8s.io/cluster-name"
PAUSED = "cluster.x-k8s.io/paused"
"""The annotation that pauses the reconciliation of an object. Its value is ignored."""

MOVED = "clusterctl.cluster.x-k8s.io/delete-for-move"
"""The annotation on objects that `clusterctl move` has copied elsewhere and is deleting here."""

_PREFIX = "claim/"
"""The prefix of the allocation keys for claims."""

REQUESTED = "ipAddress"
"""Metal3's annotation with which a claim requests a specific address."""


class PoolKey(NamedTuple):
    """A reference to a pool object, as found in a claim or an address object."""

    group: str
    kind: str
    namespace: str
    """The namespace of the claim. It is ignored if the pool is cluster-scoped."""
    name: str


class OwnerReference(TypedDict, total=False):
    """An entry of an object's `metadata.ownerReferences`."""

    apiVersion: str
    kind: str
    name: str
    uid: str
    controller: bool
    blockOwnerDeletion: bool


class PoolMetadata(TypedDict, total=False):
    """The fields of a pool object's `metadata` that the controller sets."""

    labels: dict[str, str]
    ownerReferences: list[OwnerReference]


class ClaimProblem(Enum):
    """The reasons why a claim has no address."""

    POOL_MISSING = auto()
    POOL_NOT_READY = auto()
    """The pool is about to vanish or is invalid, or the daemons have not accepted its addresses yet."""
    EXHAUSTED = auto()
    INVALID_REQUEST = auto()
    """The claim requests something that is not a valid address."""
    REQUEST_CONFLICT = auto()
    """The claim requests a different address from the one that the pool has preallocated for it."""
    IN_USE = auto()
    """The requested or preallocated address is in use."""
    OUT_OF_RANGE = auto()
    """The requested or preallocated address is not in the pool."""
    NAME_TAKEN = auto()
    """Another claim's address object already has the required name."""
    OBJECT_REFUSED = auto()
    """The API server rejected the address object, for example because of its name or a quota."""
    FAILED = auto()
    """The daemon rejected the allocation."""


class ClaimFailure(NamedTuple):
    """The outcome for a claim that cannot get an address at the moment."""

    problem: ClaimProblem
    message: str
    """A human-readable explanation."""
    wait_for: Sequence[Topic] = ()
    """The topics of changes that may resolve the problem. The claim is retried when one of them is woken."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PoolSettings:
    """The parsed spec of a pool object: the addresses that it offers, and how it assigns them."""

    spans: Sequence[Span]
    """The pool's addresses, in the order in which they are used."""
    block: int = 1
    """The number of addresses that each claim gets, a power of two."""
    is_random: bool = False
    """Whether claims get a random address from the first span with a free one, instead of the lowest."""
    preallocated: Mapping[str, AddressRange] = field(default_factory=dict)
    """The preallocated addresses, by the name of the only claim that can get each."""
    errors: tuple[str, ...] = ()
    """Messages about invalid settings. The pool ignores those settings, and otherwise works."""
    notes: tuple[str, ...] = ()
    """Warnings about settings that are allowed, but may surprise the user."""
    grace_s: float = 0.0
    """Seconds after a claim's deletion before its address can be reused."""


class Counts(NamedTuple):
    """The usage of a pool, for its status."""

    total: int
    """The number of claims that the pool can serve."""
    used: int
    """The number of address objects that refer to the pool."""
    outside: int
    """How many of those objects have an address outside the pool."""
    holders: Callable[[], Mapping[str, str]]
    """
    A function that returns all used addresses by claim name, sorted.

    It is called only when needed, because its cost grows with the number of addresses.
    """
    shared: int = 0
    """The number of the pool's addresses that are in use only through other, overlapping pools."""


class ClaimFormat(ABC):
    """Reads and writes the claims and address objects of one API group."""

    name: str
    """The name of the contract. It is part of the allocation keys, so it must never change."""
    claims: Kind
    addresses: Kind
    address_field: str
    """The field of a claim's status that refers to its address object."""
    needs_cluster: bool = True
    """Whether a claim has to wait until the Cluster that it refers to exists."""

    @abstractmethod
    def pool_of(self, item: Object) -> PoolKey:
        """Returns the pool that a claim or an address object refers to. The pool may not exist."""

    @abstractmethod
    def claim_of(self, address: Object) -> Key:
        """Returns the namespace and name of the claim that an address object belongs to. It may not exist."""

    def ip_of(self, address: Object, pool: PoolFormat) -> AddressRange | None:
        """
        Returns the address in an address object, or None if it is invalid.

        If the pool assigns blocks, the result is the whole block.
        """
        spec = address["spec"]
        try:
            return AddressRange.of(
                spec["address"], (spec.get("prefix") or 0) if pool.assigns_blocks else None
            )
        except ValueError:
            return None

    def is_served(self, claim: Object) -> bool:
        """Returns whether a claim's status refers to an address object."""
        return bool((claim.get("status") or {}).get(self.address_field))

    def requested(self, claim: Object) -> str:
        """Returns the address that a claim's annotation requests, or an empty string if any will do."""
        return str((claim["metadata"].get("annotations") or {}).get(REQUESTED, ""))

    def cluster_of(self, claim: Object) -> str:
        """Returns the name of the Cluster that a claim belongs to, or an empty string if there is none."""
        return label_of(claim, CLUSTER_LABEL)

    @abstractmethod
    def spec(self, claim: Object, pool: PoolKey, ip: AddressRange, span: Span) -> dict[str, Any]:
        """Returns the `spec` for a claim's address object."""

    @abstractmethod
    def assigned_status(self, claim: Object, address: Object) -> dict[str, Any]:
        """Returns the `status` for a claim that has an address."""

    @abstractmethod
    def failed_status(self, claim: Object, failure: ClaimFailure) -> dict[str, Any]:
        """Returns the `status` for a claim that could not get an address."""


class PoolFormat(ABC):
    """Reads and writes one kind of pool object."""

    kind: Kind
    is_global: bool = False
    """Whether the pool objects are cluster-scoped."""
    finalizer: str
    """The finalizer that keeps a pool object until no address object refers to it."""
    claim_finalizers: Mapping[str, str]
    """
    The finalizer that keeps a claim until its address is released, by the name of the claim format.

    The pool only serves claims of the formats listed here.
    """
    address_finalizers: Mapping[str, str]
    """The finalizer that keeps an address object until its claim is deleted, by claim format name."""
    assigns_blocks: bool = False
    """
    Whether claims get blocks instead of single addresses.

    If so, the `prefix` of an address object is the prefix length of its block.
    """
    force_delete_annotation: str = ""
    """
    The annotation that allows a pool in use to be deleted.

    If this is empty, deletion is always allowed.
    """
    lists_holders: bool = False
    """Whether the status lists every claim that has an address. If so, a large pool is updated less often."""

    @abstractmethod
    def read(self, item: Object) -> PoolSettings:
        """
        Parses a pool object.

        Raises:
            ValueError: the settings are invalid. The message says which ones, and how to fix them.
        """

    @abstractmethod
    def status(self, item: Object, counts: Counts, now: datetime) -> dict[str, Any]:
        """Returns the `status` for a pool object."""

    def cluster_of(self, item: Object) -> str:  # noqa: ARG002 - used by subclasses
        """Returns the name of the Cluster that can pause this pool, or an empty string if there is none."""
        return ""

    def metadata(self, item: Object, cluster: OwnerReference | None) -> PoolMetadata:  # noqa: ARG002 - used by subclasses
        """
        Returns the labels and owner references that a pool object must have.

        Args:
            item: The pool object.
            cluster: An owner reference to the pool's Cluster, or None if the Cluster does not exist.
        """
        return {}

    def address_name(self, item: Object, claim: Object, ip: AddressRange) -> str:  # noqa: ARG002 - used by subclasses
        """Returns the name for the address object that assigns `ip` from the pool `item` to a claim."""
        return str(claim["metadata"]["name"])

    def labels(self, claim: Object) -> dict[str, str]:
        """Returns the labels for a claim's address object."""
        name = label_of(claim, CLUSTER_LABEL)
        return {CLUSTER_LABEL: name} if name else {}

    def owners(self, claims: Kind, claim: Object, pool: Object) -> list[OwnerReference]:
        """Returns the `ownerReferences` for an address object."""
        return [
            {**owner_reference(claims, claim), "controller": True, "blockOwnerDeletion": True},
            {**owner_reference(self.kind, pool), "controller": False, "blockOwnerDeletion": True},
        ]

    def key_of(self, key: Key) -> PoolKey:
        """Returns the reference to the pool object with the given namespace and name."""
        return PoolKey(self.kind.group, self.kind.name, *key)


def key_for(contract: str, claim: Key) -> str:
    """Returns the allocation key for the claim with the given namespace and name."""
    return f"{_PREFIX}{contract}/{claim[0]}/{claim[1]}"


def claim_for(key: str) -> tuple[str, Key]:
    """
    Returns the contract and the claim that an allocation key belongs to.

    This is the inverse of `key_for`.
    """
    contract, _, claim = key.removeprefix(_PREFIX).partition("/")
    namespace, _, name = claim.partition("/")
    return contract, (namespace, name)


def label_of(item: Object, name: str) -> str:
    """Returns the value of a label, or an empty string if the object does not have the label."""
    return str((item["metadata"].get("labels") or {}).get(name, ""))


def is_paused(item: Object) -> bool:
    """Returns whether an object has the annotation that tells controllers to leave it alone."""
    return PAUSED in (item["metadata"].get("annotations") or {})


def is_moved(item: Object) -> bool:
    """Returns whether an object is only being deleted because it has moved to another management cluster."""
    return MOVED in (item["metadata"].get("annotations") or {})


def owner_reference(kind: Kind, item: Object) -> OwnerReference:
    """Returns an owner reference to an object, without the optional fields."""
    metadata = item["metadata"]
    return {
        "apiVersion": kind.api_version,
        "kind": kind.name,
        "name": metadata["name"],
        "uid": metadata["uid"],
    }
