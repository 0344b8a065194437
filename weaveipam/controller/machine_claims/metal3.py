"""
The objects of Metal3's IP address manager: IPPool, IPClaim and IPAddress.

A pool also serves claims of Cluster API.  Differences from Metal3, which its users have asked for:

- A claim that got no address is tried again when one may be free.
- A pre-allocated address belongs to its claim in every spelling, such as `fd00::05` for `fd00::5`.
- A range that is wrong does not keep claims from the addresses of the others.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any

from ring.address import Family, Range, format_address, parse_address
from weaveipam.controller.free_list import AddressRange, Span
from weaveipam.controller.machine_claims.contract import (
    CLUSTER_LABEL,
    ClaimFailure,
    ClaimFormat,
    ClaimProblem,
    Counts,
    Offer,
    PoolFormat,
    PoolKey,
    owner,
)
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import Key

GROUP, VERSION = "ipam.metal3.io", "v1alpha1"
POOLS = Kind("ippools", GROUP, VERSION, "IPPool")
CLAIMS = Kind("ipclaims", GROUP, VERSION, "IPClaim")
ADDRESSES = Kind("ipaddresses", GROUP, VERSION, "IPAddress")

PROVIDER_LABEL, PROVIDER = "cluster.x-k8s.io/provider", "ipam-metal3"
"""Of pools that belong to a Cluster."""

_OPEN_LENGTHS = {Family.V4: 24, Family.V6: 64}
"""A range without an end ends with the network of this prefix length, or of its own if that is larger."""

_RANDOM_MAX = 2**63 - 1
"""Addresses in one range of a pool with random addresses."""

_MESSAGES = {
    ClaimProblem.EXHAUSTED: "Exhausted IP Pools",
    ClaimProblem.INVALID_REQUEST: "Invalid ipAddress annotation",
    ClaimProblem.REQUEST_CONFLICT: "PreAllocation and requested ip address are conflicting",
    ClaimProblem.IN_USE: "Requested IP not available",
    ClaimProblem.OUT_OF_RANGE: "Pre-allocated IP out of bounds",
    ClaimProblem.FAILED: "Failed to create associated IPAddress object",
    ClaimProblem.OBJECT_REFUSED: "Failed to create associated IPAddress object",
}
"""The messages of Metal3. Programs of its users may look for it."""


class Metal3Claims(ClaimFormat):
    """IPClaims and IPAddresses."""

    name = "metal3"
    claims = CLAIMS
    addresses = ADDRESSES
    needs_cluster = False

    def pool_of(self, item: Object) -> PoolKey:
        """The pool in the object's own namespace. Metal3 also ignores another namespace in the reference."""
        return PoolKey(GROUP, POOLS.name, item["metadata"]["namespace"], _name(item, "pool"))

    def claim_of(self, address: Object) -> Key:
        """Namespace and name of the claim."""
        return address["metadata"]["namespace"], _name(address, "claim")

    def spec(self, claim: Object, pool: PoolKey, ip: AddressRange, span: Span) -> dict[str, Any]:
        """The address with the settings of its range."""
        space = claim["metadata"]["namespace"]
        settings = {"prefix": span.prefix_length, "gateway": span.gateway, "dnsServers": list(span.dns)}
        return {
            "address": ip.address,
            "pool": {"name": pool.name, "namespace": space},
            "claim": {"name": claim["metadata"]["name"], "namespace": space},
            **{key: value for key, value in settings.items() if value},
        }

    def served(self, claim: Object, address: Object) -> dict[str, Any]:  # noqa: ARG002 - as in the base
        """A reference to the address object. Metal3's machines would take an empty error for a failure."""
        about = address["metadata"]
        return {"address": {"name": about["name"], "namespace": about["namespace"]}}

    def failed(self, claim: Object, failure: ClaimFailure) -> dict[str, Any]:
        """The reason. Metal3's machines show it, and look again later."""
        problem = failure.problem
        if problem is ClaimProblem.OUT_OF_RANGE and self.requested(claim):
            problem = ClaimProblem.IN_USE  # the other message is about pre-allocated addresses
        known = _MESSAGES.get(problem)
        return {"errorMessage": f"{known}: {failure.message}" if known else failure.message}


class Metal3Pool(PoolFormat):
    """IPPools."""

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
    waits_for_others = True

    def read(self, item: Object) -> Offer:
        """All ranges that have addresses. Raises ValueError if there are only wrong ones."""
        spec = item["spec"]
        spans, problems, notes = _spans(spec)
        kept = dict(_kept(spec, problems))
        for text, is_accepted in _misplaced(spec, spans, kept):
            (notes if is_accepted else problems).append(text)
        if problems and not spans:
            raise ValueError("; ".join(problems))
        is_random = spec.get("allocationStrategy") == "random"
        return Offer(spans=spans, is_random=is_random, kept=kept, flaws=tuple(problems), notes=tuple(notes))

    def status(self, item: Object, counts: Counts, now: datetime) -> dict[str, Any]:
        """The addresses in use."""
        before = item.get("status") or {}
        indexes = dict(counts.holders())
        updated = before.get("lastUpdated") or item["metadata"]["creationTimestamp"]
        if indexes != (before.get("indexes") or {}):
            updated = now.strftime("%Y-%m-%dT%H:%M:%SZ")
        return {"indexes": indexes, "lastUpdated": updated}

    def cluster_of(self, item: Object) -> str:
        """The Cluster in the same namespace."""
        return str((item.get("spec") or {}).get("clusterName") or "")

    def metadata(self, item: Object, cluster: Mapping[str, Any] | None) -> dict[str, Any]:
        """The Cluster as an owner, so that `clusterctl move` moves the pool too."""
        name = self.cluster_of(item)
        if not name:
            return {}
        about = item["metadata"]
        labels = {**(about.get("labels") or {}), CLUSTER_LABEL: name, PROVIDER_LABEL: PROVIDER}
        if cluster is None:
            return {"labels": labels}
        owners = [
            other
            for other in about.get("ownerReferences") or ()
            if (other["kind"], other["name"]) != (cluster["kind"], cluster["name"])
        ]
        return {"labels": labels, "ownerReferences": [*owners, cluster]}

    def address_name(self, item: Object, claim: Object, ip: AddressRange) -> str:  # noqa: ARG002 - as in the base
        """The prefix and the address, such as `prefix-192-168-0-10`."""
        address = ip.address.replace(".", "-").replace(":", "-")
        return f"{item['spec']['namePrefix']}-{address}".rstrip("-")

    def labels(self, claim: Object) -> dict[str, str]:
        """All labels of the claim."""
        return dict(claim["metadata"].get("labels") or {})

    def owners(self, claims: Kind, claim: Object, pool: Object) -> list[dict[str, Any]]:
        """Both, without a controller."""
        return [owner(self.kind, pool), owner(claims, claim)]


class _EmptyRangeError(ValueError):
    """A range has no addresses. Metal3 accepts it."""


def _misplaced(
    spec: Mapping[str, Any], spans: Sequence[Span], kept: Mapping[str, AddressRange]
) -> Iterator[tuple[str, bool]]:
    """A sentence for each wrong pre-allocated address, and whether Metal3 accepts it."""
    claims: dict[AddressRange, str] = {}
    for claim, ip in kept.items():
        text = f"preAllocations.{claim}: {ip.address}"
        if ip in claims:
            yield f"{text} is kept for {claims[ip]}, too. Choose another address", False
        claims.setdefault(ip, claim)
        ranges = (addresses for span in spans if span.family is ip.family for addresses in span.ranges)
        if not any(addresses.covers(ip.addresses) for addresses in ranges):
            is_accepted = any(_accepts(entry, ip) for entry in spec.get("pools") or ())
            yield f"{text} is in no range of the pool. Add a range with it", is_accepted


def _accepts(entry: Mapping[str, Any], ip: AddressRange) -> bool:
    """Whether Metal3 accepts a pre-allocated address because of this range, even if no claim can get it."""
    if not any(entry.get(key) for key in ("start", "end", "subnet")):
        return False
    family, address = ip.family, ip.addresses.start
    try:
        start = parse_address(entry["start"]) if entry.get("start") else (family, 0)
        end = parse_address(entry["end"]) if entry.get("end") else (family, family.size)
        other, _, net = (
            _subnet(entry["subnet"]) if entry.get("subnet") else (family, 0, Range(0, family.size))
        )
    except ValueError:
        return False
    return other is family and address in net and start <= (family, address) <= end


def _name(item: Object, key: str) -> str:
    """The name in a reference. Older objects may have none."""
    return str(((item.get("spec") or {}).get(key) or {}).get("name") or "")


def _kept(spec: Mapping[str, Any], problems: list[str]) -> Iterator[tuple[str, AddressRange]]:
    """The pre-allocated addresses. Adds those that cannot be read to the problems."""
    for claim, text in sorted((spec.get("preAllocations") or {}).items()):
        try:
            yield claim, AddressRange.of(text)
        except ValueError as error:
            problems.append(f"preAllocations.{claim}: {error}")


def _spans(spec: Mapping[str, Any]) -> tuple[list[Span], list[str], list[str]]:
    """The ranges of a pool that have addresses, what is wrong with the others, and which ones have none."""
    spans: list[Span] = []
    problems: list[str] = []
    notes: list[str] = []
    is_random = spec.get("allocationStrategy") == "random"
    for index, entry in enumerate(spec.get("pools") or ()):
        length = entry.get("prefix") or spec.get("prefix") or 0
        try:
            family, addresses = _range(entry, length)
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


def _check_random(entry: Mapping[str, Any], addresses: Range) -> None:
    """Raises ValueError for ranges that Metal3 does not accept in pools with random addresses."""
    if not entry.get("end") and not entry.get("subnet"):
        raise ValueError("end and subnet are missing. With allocationStrategy random, add one of them")
    if addresses.size > _RANDOM_MAX:
        raise ValueError("the range is too large for allocationStrategy random. Use less than 2^63 addresses")


def _range(entry: Mapping[str, Any], length: int) -> tuple[Family, Range]:
    """
    The addresses of one range. All of them can be given out, also the last one of a subnet and the gateway.

    Args:
        entry: An element of `pools`.
        length: The prefix length of its network; 0 if it is not known.

    Raises:
        ValueError: there are none.
    """
    texts = {key: entry[key] for key in ("start", "end") if entry.get(key)}
    values = {key: parse_address(text) for key, text in texts.items()}
    if entry.get("subnet"):
        family, first, net = _subnet(entry["subnet"])
    elif "start" in values:
        family, first = values["start"]
        short = min(length or _OPEN_LENGTHS[family], _OPEN_LENGTHS[family])
        net = _net(family, first, short) if "end" not in values else Range(0, family.size)
    else:
        text = "start and subnet are missing. Add one of them"
        raise _EmptyRangeError(text) if "end" in values else ValueError(text)
    if any(other is not family for other, _ in values.values()):
        raise ValueError("start, end and subnet must all be IPv4 or all IPv6 addresses")
    start = values["start"][1] if "start" in values else first + 1
    end = values["end"][1] if "end" in values else net.stop - 1
    if start not in net:
        raise _EmptyRangeError(f"{format_address(family, start)} is not in subnet {entry['subnet']}")
    if end < start:
        raise ValueError(f"end {format_address(family, end)} is before start {format_address(family, start)}")
    return family, Range(start, min(end + 1, net.stop))


def _subnet(text: str) -> tuple[Family, int, Range]:
    """The family, the written address and the whole network of a CIDR, which may have host bits."""
    head, _, length = text.partition("/")
    family, address = parse_address(head)
    if not length.isdecimal() or int(length) > family.bits:
        raise ValueError(f"subnet {text!r} is not a CIDR such as 192.168.0.0/24")
    return family, address, _net(family, address, int(length))


def _net(family: Family, address: int, length: int) -> Range:
    size = 1 << (family.bits - length)
    return Range(address - address % size, address - address % size + size)
