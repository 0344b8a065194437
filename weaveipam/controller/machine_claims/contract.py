"""
The interface for reading and writing the objects of a contract.  `reconciler` does the rest, for all of them.

A contract has two parts. `ClaimFormat` is about claims and addresses, `PoolFormat` about pools. One kind of
claims can use pools of several contracts, and one pool can serve several kinds of claims.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import Enum, auto
from typing import Any, NamedTuple

from weaveipam.controller.free_list import AddressRange, Span
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import Key
from weaveipam.kube.workqueue import Topic

CLUSTER_LABEL = "cluster.x-k8s.io/cluster-name"
PAUSED = "cluster.x-k8s.io/paused"
"""An annotation. Its value has no meaning."""

MOVED = "clusterctl.cluster.x-k8s.io/delete-for-move"
"""An annotation of objects that `clusterctl move` has created elsewhere, and deletes here."""

_PREFIX = "claim/"
"""Of the daemon's keys for claims."""

REQUESTED = "ipAddress"
"""The annotation of Metal3 for claims that need a certain address."""


class PoolKey(NamedTuple):
    """The reference of a claim or an address to a pool object."""

    group: str
    kind: str
    namespace: str
    """That of the claim. It is ignored if the pool belongs to the whole cluster."""
    name: str


class ClaimProblem(Enum):
    """The reasons for a claim to have no address."""

    POOL_MISSING = auto()
    POOL_NOT_READY = auto()
    """It is being deleted, its settings are wrong, or the cluster has not taken its addresses yet."""
    EXHAUSTED = auto()
    INVALID_REQUEST = auto()
    """The claim asks for something that is no address."""
    REQUEST_CONFLICT = auto()
    """The claim asks for another address than the pool keeps for it."""
    IN_USE = auto()
    """The address that the claim asks for, or that the pool keeps for it."""
    OUT_OF_RANGE = auto()
    """As above: the address is not in the pool."""
    NAME_TAKEN = auto()
    """The name of the address object."""
    OBJECT_REFUSED = auto()
    """The API server does not accept the address object, for example because of its name or of a quota."""
    FAILED = auto()
    """The daemon has refused."""


class ClaimFailure(NamedTuple):
    """The outcome for a claim that gets no address now."""

    problem: ClaimProblem
    message: str
    """A sentence for people."""
    wait_for: Sequence[Topic] = ()
    """Changes that can help."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Offer:
    """The addresses that a pool object offers, and its settings for them."""

    spans: Sequence[Span]
    """In the order in which they are used up."""
    block: int = 1
    """How many addresses each claim gets, a power of two."""
    is_random: bool = False
    """Whether claims get a random address of the first span that has one. Otherwise the lowest one."""
    kept: Mapping[str, AddressRange] = field(default_factory=dict)
    """Addresses that only the claim with this name gets."""
    flaws: tuple[str, ...] = ()
    """Sentences about wrong settings. The pool works without these settings."""
    notes: tuple[str, ...] = ()
    """Sentences about settings that may surprise the user, but are allowed."""
    grace_s: float = 0.0
    """Seconds from the deletion of a claim until another one can have its address."""


class Counts(NamedTuple):
    """The holders of a pool's addresses."""

    total: int
    """For how many claims the pool has addresses."""
    used: int
    """How many address objects refer to the pool."""
    outside: int
    """How many of these have an address that is not in the pool."""
    holders: Callable[[], Mapping[str, str]]
    """All addresses in use by the name of their claim, sorted. The cost grows with their number."""
    shared: int = 0
    """How many more addresses of the pool are in use through other pools."""


class ClaimFormat(ABC):
    """Claims and addresses of one API group."""

    name: str
    """A part of the daemon's keys. It never changes."""
    claims: Kind
    addresses: Kind
    needs_cluster: bool = True
    """Whether a claim waits while the Cluster that it names does not exist."""

    @abstractmethod
    def pool_of(self, item: Object) -> PoolKey:
        """The pool that a claim or an address refers to. It may not exist."""

    @abstractmethod
    def claim_of(self, address: Object) -> Key:
        """Namespace and name of the claim that an address belongs to. The claim may not exist."""

    def ip_of(self, address: Object, pool: PoolFormat) -> AddressRange | None:
        """The address in an object, or its block if the pool gives blocks. None: it is invalid."""
        spec = address["spec"]
        try:
            return AddressRange.of(spec["address"], (spec.get("prefix") or 0) if pool.gives_blocks else None)
        except ValueError:
            return None

    def requested(self, claim: Object) -> str:
        """The address that a claim asks for with an annotation; empty for any."""
        return str((claim["metadata"].get("annotations") or {}).get(REQUESTED, ""))

    def cluster_of(self, claim: Object) -> str:
        """The name of the Cluster that a claim belongs to; empty if there is none."""
        return label_of(claim, CLUSTER_LABEL)

    @abstractmethod
    def spec(self, claim: Object, pool: PoolKey, ip: AddressRange, span: Span) -> dict[str, Any]:
        """The `spec` of the address object for a claim."""

    @abstractmethod
    def served(self, claim: Object, address: Object) -> dict[str, Any]:
        """The `status` of a claim that has an address."""

    @abstractmethod
    def failed(self, claim: Object, failure: ClaimFailure) -> dict[str, Any]:
        """The `status` of a claim that waits for an address."""


class PoolFormat(ABC):
    """One kind of pool objects."""

    kind: Kind
    is_global: bool = False
    """Whether its objects belong to the whole cluster, and have no namespace."""
    finalizer: str
    """Of pools: keeps them until no address refers to them."""
    claim_finalizers: Mapping[str, str]
    """
    By the names of claim formats: keeps a claim until its address is free.

    The pool serves only claims of these formats.
    """
    address_finalizers: Mapping[str, str]
    """In the same way: keeps an address object until its claim is deleted."""
    gives_blocks: bool = False
    """Whether claims get blocks of addresses. Their size is the prefix length of the address."""
    unguarded: str = ""
    """An annotation. Pools without it cannot be deleted while they have addresses. Empty: all can."""
    lists_holders: bool = False
    """Whether the status has the names of all claims with an address. Large ones are written less often."""
    waits_for_others: bool = False
    """Whether a deleted claim keeps its address while it has finalizers of other programs."""

    @abstractmethod
    def read(self, item: Object) -> Offer:
        """
        Reads a pool object.

        Raises:
            ValueError: the settings are wrong. The message says which, and what to do.
        """

    @abstractmethod
    def status(self, item: Object, counts: Counts, now: datetime) -> dict[str, Any]:
        """The `status` of a pool object."""

    def cluster_of(self, item: Object) -> str:  # noqa: ARG002 - for other contracts
        """The name of the Cluster whose pause also stops this pool; empty if there is none."""
        return ""

    def metadata(self, item: Object, cluster: Mapping[str, Any] | None) -> dict[str, Any]:  # noqa: ARG002 - as above
        """
        Labels and owners that a pool object must have.

        Args:
            item: The pool.
            cluster: An owner reference to its Cluster; None if that does not exist.
        """
        return {}

    def address_name(self, item: Object, claim: Object, ip: AddressRange) -> str:  # noqa: ARG002 - for other contracts
        """The name of the object for an address of a pool."""
        return str(claim["metadata"]["name"])

    def labels(self, claim: Object) -> dict[str, str]:
        """The labels of the object for a claim's address."""
        name = label_of(claim, CLUSTER_LABEL)
        return {CLUSTER_LABEL: name} if name else {}

    def owners(self, claims: Kind, claim: Object, pool: Object) -> list[dict[str, Any]]:
        """The `ownerReferences` of an address object."""
        return [
            {**owner(claims, claim), "controller": True, "blockOwnerDeletion": True},
            {**owner(self.kind, pool), "controller": False, "blockOwnerDeletion": True},
        ]

    def key_of(self, key: Key) -> PoolKey:
        """How claims refer to a pool object, which is given by its namespace and name."""
        return PoolKey(self.kind.group, self.kind.name, *key)


def key_for(contract: str, claim: Key) -> str:
    """The key for a claim, given by its namespace and name."""
    return f"{_PREFIX}{contract}/{claim[0]}/{claim[1]}"


def claim_for(key: str) -> tuple[str, Key]:
    """The reverse of `key_for`."""
    contract, _, claim = key.removeprefix(_PREFIX).partition("/")
    namespace, _, name = claim.partition("/")
    return contract, (namespace, name)


def label_of(item: Object, name: str) -> str:
    """The value of a label; empty if the object does not have it."""
    return str((item["metadata"].get("labels") or {}).get(name, ""))


def is_paused(item: Object) -> bool:
    """Whether the annotation of an object says that controllers must leave it alone."""
    return PAUSED in (item["metadata"].get("annotations") or {})


def is_moved(item: Object) -> bool:
    """Whether an object is deleted only because it is in another management cluster now."""
    return MOVED in (item["metadata"].get("annotations") or {})


def owner(kind: Kind, item: Object) -> dict[str, Any]:
    """An entry of `ownerReferences`, without the optional fields."""
    about = item["metadata"]
    return {"apiVersion": kind.api_version, "kind": kind.name, "name": about["name"], "uid": about["uid"]}
