"""
Suggests a pool for a NetworkAttachmentDefinition (NAD) that has no ranges.

The pods of such a NAD request static IPs in their Multus annotation, and only an administrator can decide
which addresses of the subnet they may have. The controller therefore suggests a WeavePool in an event instead
of creating one.

This module performs no I/O.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address, ip_interface
from itertools import chain, count
from typing import NamedTuple

from ring.address import Family, Range, format_address, format_range, parse_address, subtract
from weaveipam.config.gateways import NO_GATEWAY
from weaveipam.config.range_drafts import edges, link_of
from weaveipam.controller.address_set import AddressSet, address_set
from weaveipam.controller.pools.derived import is_derived
from weaveipam.controller.pools.spec import addresses_in, object_name
from weaveipam.controller.secondary_networks.nads import Layout, Nad
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.client import Object
from weaveipam.kube.events import Event
from weaveipam.kube.pod_addresses import NETWORKS

_USUAL_LENGTH = {Family.V4: 24, Family.V6: 64}
"""The prefix length to suggest if no pod specifies one."""
_EVERYTHING = AddressSet({family: (Range(0, family.size),) for family in Family})
_SUBNETS_MAX = 4
"""The maximum number of subnets in a suggestion, which must fit into an event."""


class StaticIp(NamedTuple):
    """An address that a pod requests in its Multus annotation."""

    nad: str
    """The NAD that the request is for, as `NAMESPACE/NAME`."""
    family: Family
    address: int
    prefix_length: int

    def __str__(self) -> str:
        return format_address(self.family, self.address)


def static_ips_of(pod: Object) -> list[StaticIp]:
    """Returns the static IPs that a pod requests from Multus. Parsing stops at an invalid entry."""
    metadata = pod["metadata"]
    ips: list[StaticIp] = []
    with suppress(ValueError, TypeError, AttributeError, KeyError, RecursionError):
        for selection in json.loads((metadata.get("annotations") or {}).get(NETWORKS, "[]")):
            nad = f"{selection.get('namespace') or metadata['namespace']}/{selection['name']}"
            for text in selection.get("ips") or ():
                family, address = parse_address(text.partition("/")[0])
                length = ip_interface(text).network.prefixlen if "/" in text else _USUAL_LENGTH[family]
                ips.append(StaticIp(nad, family, address, length))
    return ips


def advise_pool(layout: Layout, nad: Nad, requested: Sequence[StaticIp]) -> Event | None:
    """Returns an event with the WeavePool to create, or None if existing pools seem to serve the NAD."""
    network = layout.network_of(nad)
    # `hints` are the addresses whose subnets the suggested pool should cover: the requested addresses that
    # are in no pool, or the NAD's gateways if no pod requests any.
    hints = [ip for ip in requested if not layout.pools_in(network, AddressSet.of(ip.family, _single(ip)))]
    problem = f"no pool contains {listed(sorted(set(map(str, hints))))}"
    if requested and not hints:
        return None
    if not requested:
        problem = "no suitable pool exists"
        hints = [*_gateways_of(nad)]
        subnets = address_set(format_range(it.family, _subnet(it)) for it in hints)
        pools = layout.pools_in(network, subnets or _EVERYTHING)
        if any(not (is_derived(pool) or pool.get("services")) for pool in pools):
            return None
    stem = object_name(f"static.{nad.namespace}.{nad.name}"[:50])
    name = next(it for it in chain([stem], (f"{stem}-{n}" for n in count(2))) if it not in layout.pools)
    pool = {"apiVersion": "weaveipam.io/v1", "kind": "WeavePool", "metadata": {"name": name}}
    spec = {**_ranges_for(layout, network, hints), "manual": True, "gateway": NO_GATEWAY}
    if network != DEFAULT_NETWORK:
        spec["network"] = network
    return Event(
        "NoPool",
        f"this NAD has no range, so its pods need a pool for their static IPs, and {problem}. Adjust the "
        f"range, and run: echo '{json.dumps({**pool, 'spec': spec})}' | kubectl create -f -",
    )


def _gateways_of(nad: Nad) -> Iterator[StaticIp]:
    for family, address in nad.ipam.gateways:
        gateway = StaticIp(str(nad), family, address, _USUAL_LENGTH[family])
        if not ip_address(str(gateway)).is_link_local:
            yield gateway


def _ranges_for(layout: Layout, network: str, hints: Sequence[StaticIp]) -> Mapping[str, Sequence[object]]:
    """Returns the WeavePool spec fields that cover the hints' subnets, except for parts in other pools."""
    ranges: list[str] = []
    parts: list[dict[str, str | int]] = []
    for family, subnet, length in sorted(
        {(hint.family, _subnet(hint), hint.prefix_length) for hint in hints}
    ):
        pooled = addresses_in(layout.pools_in(network, AddressSet.of(family, subnet))).get(family, ())
        if not pooled:
            ranges.append(format_range(family, subnet))
            continue
        free = subtract([subnet], (*pooled, *edges(family, length, subnet)))
        hinted = {hint.address for hint in hints if hint.family is family}
        # Only a few ranges fit into an event, so those that contain requested addresses come first.
        ordered = sorted((not any(address in part for address in hinted), part) for part in free)
        parts += ({"range": format_range(family, part), "prefixLength": length} for _, part in ordered)
    spec: dict[str, Sequence[object]] = {"ranges": ranges[:_SUBNETS_MAX], "subnets": parts[:_SUBNETS_MAX]}
    return {key: value for key, value in spec.items() if value} or {"ranges": ["CIDR"]}


def _single(ip: StaticIp) -> Range:
    return Range(ip.address, ip.address + 1)


def _subnet(ip: StaticIp) -> Range:
    return link_of(ip.family, ip.address, ip.prefix_length)
