"""
The Cluster API contract: IPAddressClaims, IPAddresses, and the pools of the in-cluster IPAM provider.

All of these kinds are in the API group `ipam.cluster.x-k8s.io`. See `contract` for the interfaces that this
module implements.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any

from ring.address import (
    Family,
    Range,
    meeting,
    parse_address,
    parse_cidr,
    parse_range,
    subtract,
    union,
)
from weaveipam.config.range_drafts import link_of
from weaveipam.controller.free_list import AddressRange, Span
from weaveipam.controller.machine_claims.contract import (
    ClaimFailure,
    ClaimFormat,
    ClaimProblem,
    Counts,
    PoolFormat,
    PoolKey,
    PoolSettings,
)
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import Key
from weaveipam.kube.objects import Condition, with_conditions

GROUP = "ipam.cluster.x-k8s.io"
CLAIMS = Kind("ipaddressclaims", GROUP, "v1beta2", "IPAddressClaim")
ADDRESSES = Kind("ipaddresses", GROUP, "v1beta2", "IPAddress")
VERSIONS = ("v1beta2", "v1beta1")
"""The supported API versions of claims and addresses, the preferred one first."""
COUNT_MAX = 2**63 - 1
"""The largest count that a status can hold. Larger counts are capped at this value."""
BLOCK_LENGTH = 64
"""The default prefix length of the blocks in a prefix pool."""

_REASONS = {ClaimProblem.EXHAUSTED: "PoolExhausted", ClaimProblem.POOL_MISSING: "PoolNotReady"} | {
    ClaimProblem.POOL_NOT_READY: "PoolNotReady"
}


class ClusterApiClaims(ClaimFormat):
    """Cluster API's IPAddressClaims and IPAddresses. A claim can refer to a pool in any API group."""

    name = "cluster-api"
    address_field = "addressRef"

    def __init__(self, version: str = VERSIONS[0]) -> None:
        """Creates the format for one of the API versions in VERSIONS."""
        self.claims = Kind(CLAIMS.plural, GROUP, version, CLAIMS.name)
        self.addresses = Kind(ADDRESSES.plural, GROUP, version, ADDRESSES.name)

    def pool_of(self, item: Object) -> PoolKey:
        reference = (item.get("spec") or {}).get("poolRef") or {}  # `spec` is optional in v1beta1
        group, kind, name = (reference.get(key) or "" for key in ("apiGroup", "kind", "name"))
        return PoolKey(group, kind, item["metadata"]["namespace"], name)

    def claim_of(self, address: Object) -> Key:
        return address["metadata"]["namespace"], address["spec"]["claimRef"]["name"]

    def cluster_of(self, claim: Object) -> str:
        return claim["spec"].get("clusterName") or super().cluster_of(claim)

    def spec(self, claim: Object, pool: PoolKey, ip: AddressRange, span: Span) -> dict[str, Any]:
        return {
            "claimRef": {"name": claim["metadata"]["name"]},
            "poolRef": {"apiGroup": pool.group, "kind": pool.kind, "name": pool.name},
            "address": ip.address,
            "prefix": span.prefix_length,
            **({"gateway": span.gateway} if span.gateway else {}),
        }

    def assigned_status(self, claim: Object, address: Object) -> dict[str, Any]:
        message = f"the claim has {address['spec']['address']}"
        ready = Condition("Ready", is_true=True, reason="Allocated", message=message)
        return {**self._status(claim, ready), "addressRef": {"name": address["metadata"]["name"]}}

    def failed_status(self, claim: Object, failure: ClaimFailure) -> dict[str, Any]:
        reason = _REASONS.get(failure.problem, "AllocationFailed")
        ready = Condition("Ready", is_true=False, reason=reason, message=failure.message)
        return self._status(claim, ready)

    def _status(self, claim: Object, ready: Condition) -> dict[str, Any]:
        conditions = with_conditions(claim, ready)
        if self.claims.version == "v1beta1":  # v1beta1 conditions have a severity, but no generation
            for condition in conditions:
                condition.pop("observedGeneration", None)
                if condition["type"] == ready.type and not ready.is_true:
                    condition["severity"] = "Warning"
                elif condition["type"] == ready.type:
                    condition.pop("severity", None)
        return {**(claim.get("status") or {}), "conditions": conditions}


class _ClusterApiPool(PoolFormat):
    """The base class for the pool kinds of the in-cluster provider."""

    finalizer = f"{GROUP}/ProtectPool"
    force_delete_annotation = f"{GROUP}/skip-validate-delete-webhook"

    def __init__(self, kind: str) -> None:
        """Creates the format for the kind with the given name, such as InClusterIPPool."""
        self.kind = Kind(f"{kind.lower()}s", GROUP, "v1alpha2", kind)
        self.claim_finalizers = {ClusterApiClaims.name: f"{GROUP}/ReleaseAddress"}
        self.address_finalizers = {ClusterApiClaims.name: f"{GROUP}/ProtectAddress"}
        self.is_global = kind.startswith("Global")

    def status(self, item: Object, counts: Counts, now: datetime) -> dict[str, Any]:  # noqa: ARG002 - as in the base class
        numbers = {
            "total": counts.total,
            "used": counts.used,
            "free": self._free_count(counts),
            "outOfRange": counts.outside,
        }
        capped = {name: min(number, COUNT_MAX) for name, number in numbers.items()}
        return {**(item.get("status") or {}), "ipAddresses": capped}

    def _free_count(self, counts: Counts) -> int:
        return counts.total - counts.used - counts.shared


class AddressPool(_ClusterApiPool):
    """InClusterIPPool and GlobalInClusterIPPool, which assign the lowest free address to each claim."""

    def read(self, item: Object) -> PoolSettings:
        spec = item["spec"]
        family, ranges = _parse_ranges("addresses", spec.get("addresses") or ())
        length = int(spec.get("prefix", -1))
        if not 0 <= length <= family.bits:
            raise ValueError(f"prefix: expected 0 to {family.bits} for IPv{family}, not {length}")
        network = _subnet_of(ranges[0].start, family, length)
        if any(not network.covers(addresses) for addresses in ranges):
            raise ValueError(f"addresses: not all are in one network of prefix {length}. Use a pool for each")
        unusable: list[Range] = []
        if spec.get("excludedAddresses"):
            unusable += _parse_ranges("excludedAddresses", spec["excludedAddresses"], family)[1]
        if spec.get("gateway"):
            unusable += _parse_ranges("gateway", [spec["gateway"]], family)[1]
        # A subnet with only one or two addresses has neither a network address nor a broadcast address.
        if not spec.get("allocateReservedIPAddresses") and network.size > 2:  # noqa: PLR2004 - see the comment above
            unusable.append(Range(network.start, network.start + 1))
            if family is Family.V4:
                unusable.append(Range(network.stop - 1, network.stop))
        span = Span(family, subtract(ranges, unusable), length, spec.get("gateway") or "")
        return PoolSettings(spans=(span,), grace_s=float(spec.get("addressReuseGracePeriodSeconds") or 0))


class PrefixPool(_ClusterApiPool):
    """InClusterPrefixPool and GlobalInClusterPrefixPool, which assign the lowest free IPv6 block."""

    assigns_blocks = True

    def read(self, item: Object) -> PoolSettings:
        spec = item["spec"]
        length = int(spec.get("allocationPrefixLength") or BLOCK_LENGTH)
        if not 0 < length <= Family.V6.bits:
            raise ValueError(f"allocationPrefixLength: expected 1 to {Family.V6.bits}, not {length}")
        ranges = []
        for text in spec.get("prefixes") or ():
            family, addresses, own_length = parse_cidr(text)
            if family is not Family.V6:
                raise ValueError(f"prefixes: {text} is not IPv6")
            if own_length > length:
                raise ValueError(
                    f"prefixes: {text} is smaller than one block of allocationPrefixLength {length}"
                )
            ranges.append(addresses)
        if not ranges:
            raise ValueError("prefixes: expected at least one")
        gateway = _parse_ranges("gateway", [spec["gateway"]], Family.V6)[1] if spec.get("gateway") else ()
        unusable: Sequence[Range] = ()
        if spec.get("excludedPrefixes"):
            _, excluded = _parse_ranges("excludedPrefixes", spec["excludedPrefixes"], Family.V6)
            # A block is never allocated if even one of its addresses is excluded.
            size = 1 << (Family.V6.bits - length)
            # Round each excluded range outwards to block boundaries.
            unusable = [
                Range(addresses.start - addresses.start % size, -(-addresses.stop // size) * size)
                for addresses in excluded
            ]
        span = Span(Family.V6, subtract(ranges, unusable), length, spec.get("gateway") or "")
        notes = []
        if length == Family.V6.bits:
            notes.append("each claim gets a single address. An InClusterIPPool is better suited for that")
            if any(meeting(span.ranges, addresses) for addresses in gateway):
                notes.append("a claim can get the address of the gateway. Add it to excludedPrefixes")
        return PoolSettings(spans=(span,), block=1 << (Family.V6.bits - length), notes=tuple(notes))

    def _free_count(self, counts: Counts) -> int:
        return max(0, counts.total - counts.used - counts.shared + counts.outside)


POOLS = (
    AddressPool("InClusterIPPool"),
    AddressPool("GlobalInClusterIPPool"),
    PrefixPool("InClusterPrefixPool"),
    PrefixPool("GlobalInClusterPrefixPool"),
)


def _parse_ranges(
    field: str, texts: Iterable[str], only: Family | None = None
) -> tuple[Family, tuple[Range, ...]]:
    """
    Parses the entries of a spec field, and returns their family and their sorted, disjoint ranges.

    Each entry is an address, a CIDR (which may have host bits set), or `FIRST-LAST`.

    Raises:
        ValueError: there are no entries, an entry is invalid, the families are mixed, or the family is not
            `only`.
    """
    by_family: dict[Family, list[Range]] = {}
    for text in texts:
        try:
            head, slash, length = text.partition("/")
            if slash and length.isdecimal():
                family, address = parse_address(head)
                addresses = _subnet_of(address, family, int(length))
            else:
                family, addresses = parse_range(text)
        except ValueError as error:
            raise ValueError(f"{field}: {error}") from None
        by_family.setdefault(family, []).append(addresses)
    if only and by_family.keys() - {only}:
        raise ValueError(f"{field}: expected IPv{only}, as in the rest of the pool")
    if len(by_family) != 1:
        detail = (
            "a pool has either IPv4 or IPv6. Use a pool for each" if by_family else "expected at least one"
        )
        raise ValueError(f"{field}: {detail}")
    family, ranges = by_family.popitem()
    return family, union(ranges)


def _subnet_of(address: int, family: Family, length: int) -> Range:
    """Returns the subnet that contains an address. Raises ValueError if the prefix length is too large."""
    if length > family.bits:
        raise ValueError(f"an IPv{family} address has no prefix of length {length}")
    return link_of(family, address, length)
