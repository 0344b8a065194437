"""
The contract of Metal3's IP address manager: IPPool, IPClaim and IPAddress.

An IPPool also serves Cluster API claims. This implementation differs from Metal3's in three ways that
Metal3's users have asked for:

- A claim that could not get an address is retried when one may have become free.
- A preallocated address is recognized however it is spelled, such as `fd00::05` for `fd00::5`.
- An invalid range does not stop claims from getting addresses from the pool's other ranges.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, TypedDict

from ring.address import Family, Range, format_address, parse_address
from weaveipam.config.range_drafts import link_of
from weaveipam.controller.free_list import AddressRange, Span
from weaveipam.controller.machine_claims.contract import (
    CLUSTER_LABEL,
    ClaimFailure,
    ClaimFormat,
    ClaimProblem,
    Counts,
    OwnerReference,
    PoolFormat,
    PoolKey,
    PoolMetadata,
    PoolSettings,
    owner_reference,
)
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import Key

GROUP, VERSION = "ipam.metal3.io", "v1alpha1"
POOLS = Kind("ippools", GROUP, VERSION, "IPPool")
CLAIMS = Kind("ipclaims", GROUP, VERSION, "IPClaim")
ADDRESSES = Kind("ipaddresses", GROUP, VERSION, "IPAddress")

PROVIDER_LABEL, PROVIDER = "cluster.x-k8s.io/provider", "ipam-metal3"
"""The label, and its value, for pools that belong to a Cluster."""

_OPEN_RANGE_LENGTHS = {Family.V4: 24, Family.V6: 64}
"""
The default prefix lengths for a range that has neither an end nor a subnet.

Such a range extends to the end of the subnet with this length, or of its own subnet if that is larger.
"""

_RANDOM_MAX = 2**63 - 1
"""The maximum number of addresses in one range of a pool that allocates randomly."""

_MESSAGES = {
    ClaimProblem.EXHAUSTED: "Exhausted IP Pools",
    ClaimProblem.INVALID_REQUEST: "Invalid ipAddress annotation",
    ClaimProblem.REQUEST_CONFLICT: "PreAllocation and requested ip address are conflicting",
    ClaimProblem.IN_USE: "Requested IP not available",
    ClaimProblem.OUT_OF_RANGE: "Pre-allocated IP out of bounds",
    ClaimProblem.FAILED: "Failed to create associated IPAddress object",
    ClaimProblem.OBJECT_REFUSED: "Failed to create associated IPAddress object",
}
"""Metal3's own error messages, which are kept because its users' tools may search for them."""


class _LinkSpec(TypedDict, total=False):
    """The settings that a range inherits from its IPPool, unless it has its own."""

    prefix: int
    gateway: str
    dnsServers: list[str]


class _RangeSpec(_LinkSpec, total=False):
    """An entry of an IPPool's `spec.pools`."""

    start: str
    end: str
    subnet: str


class _PoolSpec(_LinkSpec, total=False):
    """The fields of an IPPool's `spec` that determine its addresses."""

    pools: list[_RangeSpec]
    preAllocations: dict[str, str]
    allocationStrategy: str


class Metal3Claims(ClaimFormat):
    """Metal3's IPClaims and IPAddresses."""

    name = "metal3"
    claims = CLAIMS
    addresses = ADDRESSES
    address_field = "address"
    needs_cluster = False

    def pool_of(self, item: Object) -> PoolKey:
        """
        Returns the pool that an IPClaim or IPAddress refers to.

        As in Metal3, the pool is always in the object's own namespace, even if the reference specifies
        another.
        """
        return PoolKey(GROUP, POOLS.name, item["metadata"]["namespace"], _referenced_name(item, "pool"))

    def claim_of(self, address: Object) -> Key:
        """Returns the namespace and name of the claim that an IPAddress belongs to."""
        return address["metadata"]["namespace"], _referenced_name(address, "claim")

    def spec(self, claim: Object, pool: PoolKey, ip: AddressRange, span: Span) -> dict[str, Any]:
        """Returns the `spec` for an IPAddress, which includes the settings of the address's range."""
        namespace = claim["metadata"]["namespace"]
        settings = {"prefix": span.prefix_length, "gateway": span.gateway, "dnsServers": list(span.dns)}
        return {
            "address": ip.address,
            "pool": {"name": pool.name, "namespace": namespace},
            "claim": {"name": claim["metadata"]["name"], "namespace": namespace},
            **{key: value for key, value in settings.items() if value},
        }

    def assigned_status(self, claim: Object, address: Object) -> dict[str, Any]:  # noqa: ARG002 - as in the base class
        """Returns a status with only the address. Metal3 machines treat even an empty error as a failure."""
        metadata = address["metadata"]
        return {"address": {"name": metadata["name"], "namespace": metadata["namespace"]}}

    def failed_status(self, claim: Object, failure: ClaimFailure) -> dict[str, Any]:
        """Returns a status with an error message. Metal3 machines display it, and check again later."""
        problem = failure.problem
        if problem is ClaimProblem.OUT_OF_RANGE and self.requested(claim):
            problem = ClaimProblem.IN_USE  # the OUT_OF_RANGE message is about preallocated addresses
        summary = _MESSAGES.get(problem)
        return {"errorMessage": f"{summary}: {failure.message}" if summary else failure.message}


class Metal3Pool(PoolFormat):
    """Metal3's IPPool kind."""

    kind = POOLS
    finalizer = "ippool.ipam.metal3.io"
    claim_finalizers: Mapping[str, str] = {
        "metal3": "ipclaim.ipam.metal3.io",
        "cluster-api": "ipam.metal3.io/ipaddressclaim",
    }
    address_finalizers: Mapping[str, str] = {
        "metal3": "ipaddress.ipam.metal3.io",
        "cluster-api": "ipam.metal3.io/ipaddress",
    }
    lists_holders = True

    def read(self, item: Object) -> PoolSettings:
        """
        Parses an IPPool, skipping invalid ranges.

        Raises ValueError if the pool has errors and no usable range.
        """
        spec: _PoolSpec = item["spec"]
        spans, problems, notes = _parse_spans(spec)
        preallocated = dict(_parse_preallocations(spec, problems))
        for text, is_accepted in _check_preallocations(spec, spans, preallocated):
            (notes if is_accepted else problems).append(text)
        if problems and not spans:
            raise ValueError("; ".join(problems))
        is_random = spec.get("allocationStrategy") == "random"
        return PoolSettings(
            spans=spans,
            is_random=is_random,
            preallocated=preallocated,
            errors=tuple(problems),
            notes=tuple(notes),
        )

    def status(self, item: Object, counts: Counts, now: datetime) -> dict[str, Any]:
        """Returns a status that lists the addresses in use, by claim name."""
        before = item.get("status") or {}
        indexes = dict(counts.holders())
        updated = before.get("lastUpdated") or item["metadata"]["creationTimestamp"]
        if indexes != (before.get("indexes") or {}):
            updated = now.strftime("%Y-%m-%dT%H:%M:%SZ")
        return {"indexes": indexes, "lastUpdated": updated}

    def cluster_of(self, item: Object) -> str:
        """Returns the name of the pool's Cluster, which is in the same namespace."""
        return str((item.get("spec") or {}).get("clusterName") or "")

    def metadata(self, item: Object, cluster: OwnerReference | None) -> PoolMetadata:
        """Returns the Cluster's labels and owner reference, so that `clusterctl move` also moves the pool."""
        name = self.cluster_of(item)
        if not name:
            return {}
        metadata = item["metadata"]
        labels = {**(metadata.get("labels") or {}), CLUSTER_LABEL: name, PROVIDER_LABEL: PROVIDER}
        if cluster is None:
            return {"labels": labels}
        owners = [
            other
            for other in metadata.get("ownerReferences") or ()
            if (other["kind"], other["name"]) != (cluster["kind"], cluster["name"])
        ]
        return {"labels": labels, "ownerReferences": [*owners, cluster]}

    def address_name(self, item: Object, claim: Object, ip: AddressRange) -> str:  # noqa: ARG002 - as in the base class
        """Returns the pool's name prefix followed by the address, such as `prefix-192-168-0-10`."""
        address = ip.address.replace(".", "-").replace(":", "-")
        return f"{item['spec']['namePrefix']}-{address}".rstrip("-")

    def labels(self, claim: Object) -> dict[str, str]:
        """Returns all labels of the claim, which its IPAddress inherits."""
        return dict(claim["metadata"].get("labels") or {})

    def owners(self, claims: Kind, claim: Object, pool: Object) -> list[OwnerReference]:
        """Returns references to the pool and the claim. Neither is marked as the controller."""
        return [owner_reference(self.kind, pool), owner_reference(claims, claim)]


class _EmptyRangeError(ValueError):
    """A range contains no addresses, which Metal3 accepts."""


def _check_preallocations(
    spec: _PoolSpec, spans: Sequence[Span], preallocated: Mapping[str, AddressRange]
) -> Iterator[tuple[str, bool]]:
    """Yields a message for each duplicate or out-of-range preallocation, and whether Metal3 accepts it."""
    claims: dict[AddressRange, str] = {}
    for claim, ip in preallocated.items():
        text = f"preAllocations.{claim}: {ip.address}"
        if ip in claims:
            yield f"{text} is also preallocated to {claims[ip]}. Choose another address", False
        claims.setdefault(ip, claim)
        ranges = (addresses for span in spans if span.family is ip.family for addresses in span.ranges)
        if not any(addresses.covers(ip.addresses) for addresses in ranges):
            is_accepted = any(_is_accepted_by_metal3(entry, ip) for entry in spec.get("pools") or ())
            yield f"{text} is in no range of the pool. Add a range with it", is_accepted


def _is_accepted_by_metal3(entry: _RangeSpec, ip: AddressRange) -> bool:
    """Returns whether Metal3 considers a preallocated address to be in a range, even if it is unusable."""
    if not any(entry.get(key) for key in ("start", "end", "subnet")):
        return False
    family, address = ip.family, ip.addresses.start
    try:
        start = parse_address(entry["start"]) if entry.get("start") else (family, 0)
        end = parse_address(entry["end"]) if entry.get("end") else (family, family.size)
        subnet_family, _, net = (
            _parse_subnet(entry["subnet"]) if entry.get("subnet") else (family, 0, Range(0, family.size))
        )
    except ValueError:
        return False
    return subnet_family is family and address in net and start <= (family, address) <= end


def _referenced_name(item: Object, key: str) -> str:
    """Returns the name in the reference `spec[key]`. It can be empty in older objects."""
    return str(((item.get("spec") or {}).get(key) or {}).get("name") or "")


def _parse_preallocations(spec: _PoolSpec, problems: list[str]) -> Iterator[tuple[str, AddressRange]]:
    """Yields each preallocation as (claim name, address), and adds the invalid ones to `problems`."""
    for claim, text in sorted((spec.get("preAllocations") or {}).items()):
        try:
            yield claim, AddressRange.of(text)
        except ValueError as error:
            problems.append(f"preAllocations.{claim}: {error}")


def _parse_spans(spec: _PoolSpec) -> tuple[list[Span], list[str], list[str]]:
    """Returns a pool's usable ranges, errors for its invalid ranges, and warnings for its empty ones."""
    spans: list[Span] = []
    problems: list[str] = []
    notes: list[str] = []
    is_random = spec.get("allocationStrategy") == "random"
    for index, entry in enumerate(spec.get("pools") or ()):
        length = entry.get("prefix") or spec.get("prefix") or 0
        try:
            family, addresses = _parse_range(entry, length)
            if is_random:
                _check_random(entry, addresses)
        except _EmptyRangeError as error:
            (problems if is_random else notes).append(f"pools[{index}]: {error}")
            continue
        except ValueError as error:
            problems.append(f"pools[{index}]: {error}")
            continue
        gateway = entry.get("gateway") or spec.get("gateway") or ""
        dns = entry.get("dnsServers") or spec.get("dnsServers") or ()
        spans.append(Span(family, (addresses,), length, gateway, tuple(dns)))
    return spans, problems, notes


def _check_random(entry: _RangeSpec, addresses: Range) -> None:
    """Raises ValueError if Metal3 would not accept a range in a pool that allocates randomly."""
    if not entry.get("end") and not entry.get("subnet"):
        raise ValueError("end and subnet are missing. With allocationStrategy random, add one of them")
    if addresses.size > _RANDOM_MAX:
        raise ValueError("the range is too large for allocationStrategy random. Use less than 2^63 addresses")


def _parse_range(entry: _RangeSpec, length: int) -> tuple[Family, Range]:
    """
    Returns the addresses of one range. All are assignable, even the gateway and the subnet's last address.

    Args:
        entry: An element of `spec.pools`.
        length: The prefix length of the range's subnet, or 0 if it is unknown.

    Raises:
        ValueError: the range is invalid or empty.
    """
    texts = {"start": entry.get("start"), "end": entry.get("end")}
    values = {key: parse_address(text) for key, text in texts.items() if text}
    if entry.get("subnet"):
        family, first, net = _parse_subnet(entry["subnet"])
    elif "start" in values:
        family, first = values["start"]
        open_length = min(length or _OPEN_RANGE_LENGTHS[family], _OPEN_RANGE_LENGTHS[family])
        net = link_of(family, first, open_length) if "end" not in values else Range(0, family.size)
    else:
        text = "start and subnet are missing. Add one of them"
        raise _EmptyRangeError(text) if "end" in values else ValueError(text)
    if any(other is not family for other, _ in values.values()):
        raise ValueError("start, end and subnet must all be IPv4 or all IPv6 addresses")
    # By default, a range starts after the address in `subnet`, and ends with the subnet's last address.
    start = values["start"][1] if "start" in values else first + 1
    end = values["end"][1] if "end" in values else net.stop - 1
    if start not in net:
        raise _EmptyRangeError(f"{format_address(family, start)} is not in subnet {entry['subnet']}")
    if end < start:
        raise ValueError(f"end {format_address(family, end)} is before start {format_address(family, start)}")
    return family, Range(start, min(end + 1, net.stop))


def _parse_subnet(text: str) -> tuple[Family, int, Range]:
    """
    Parses a CIDR that may have host bits set.

    Returns its family, the address as written, and the subnet.
    """
    head, _, length = text.partition("/")
    family, address = parse_address(head)
    if not length.isdecimal() or int(length) > family.bits:
        raise ValueError(f"subnet {text!r} is not a CIDR such as 192.168.0.0/24")
    return family, address, link_of(family, address, int(length))
