"""
Compares pools with the cluster's ServiceCIDRs, from which the API server assigns cluster IPs.

An overlap gives a pod or a LoadBalancer Service the cluster IP of another Service. In its nftables mode,
kube-proxy also drops all packets to the unused addresses of a ServiceCIDR.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ring.address import Family, Range, format_range, meeting, parse_cidr, subtract
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool
from weaveipam.kube.client import ForbiddenError, Kind, NotFoundError, Reader

SERVICE_CIDRS = Kind("servicecidrs", "networking.k8s.io", name="ServiceCIDR")


class ServiceCidr(NamedTuple):
    """One CIDR of the ServiceCIDR object `name`."""

    name: str
    family: Family
    range: Range


async def read_service_cidrs(reader: Reader) -> list[ServiceCidr]:
    """Returns the CIDRs, or none before Kubernetes 1.33 or without permission. Raises other errors."""
    try:
        listing = await reader.listing(SERVICE_CIDRS)
    except (NotFoundError, ForbiddenError):
        return []
    return [
        ServiceCidr(item["metadata"]["name"], *parse_cidr(text)[:2])
        for item in listing.items
        for text in item["spec"]["cidrs"]
    ]


def is_in_cluster_space(pool: Pool) -> bool:
    """Returns whether a pool's addresses pass kube-proxy's rules, unlike those of machines and NADs."""
    if pool.network != DEFAULT_NETWORK:
        return False
    if pool.holds_services:
        return True
    return (
        pool.pods
        and (not pool.manual or any(part.gateway is not None for part in pool.ranges))
        and not (pool.is_derived or pool.holds_machines)
    )


def describe_overlap(pool: Pool, cidrs: Sequence[ServiceCidr], known: Pool | None = None) -> str:
    """Describes a pool's overlap with a CIDR, outside the ranges of its earlier version `known`, or is ""."""
    if not is_in_cluster_space(pool):
        return ""
    for cidr in cidrs:
        earlier = _ranges(known, cidr.family) if known and is_in_cluster_space(known) else ()
        if overlap := meeting(subtract(_ranges(pool, cidr.family), earlier), cidr.range):
            return (
                f"{format_range(cidr.family, overlap[0])} is inside {format_range(cidr.family, cidr.range)} "
                f"of the ServiceCIDR {cidr.name}, from which Services get their cluster IPs"
            )
    return ""


def _ranges(pool: Pool, family: Family) -> Iterable[Range]:
    return [part.range for part in pool.ranges if part.family is family]
