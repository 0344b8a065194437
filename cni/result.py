"""
Formats the output of a CNI call in the caller's version: a result, the supported versions, or an error.

The result of an IPAM plugin has no `interfaces`, and no `interface` in `ips` (specification 1.1.0, section
4). For versions before 1.0.0, results are byte for byte the same as host-local's.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from cni.codes import Blame, CniError
from cni.gateways import link_settings
from cni.ipam import Ipam, Route
from cni.netconf import SINGLE_ADDRESS_VERSIONS, VERSIONS, Network
from ring.address import Family, format_address
from weaveipam.config.pool_definition import DnsDefinition
from weaveipam.config.pool_printer import attributes_table
from weaveipam.core.protocol.findings import POD_REJECTION
from weaveipam.core.protocol.values import Allocation, Assigned, Attributes


def format_result(network: Network, ipam: Ipam, dns: Attributes, allocation: Allocation) -> bytes:
    """Returns the result of an ADD. A repeated call gets the same result."""
    result: dict[str, Any] = {"cniVersion": network.version}
    routes = _usable_routes(ipam, allocation) or _routes_of(allocation)
    if network.version in SINGLE_ADDRESS_VERSIONS:
        result.update(_format_by_family(ipam, routes, allocation))
    else:
        result["ips"] = [
            _format_ip(network.version, ipam, assigned) for assigned in allocation.client_addresses
        ]
        if routes:
            result["routes"] = [_format_route(route) for route in routes]
    # The configured DNS settings take precedence, followed by those of the first address whose pool has any.
    tables = (
        attributes_table(attributes)
        for attributes in (dns, *(assigned.attributes for assigned in allocation.client_addresses))
    )
    dns_settings = next((table["dns"] for table in tables if "dns" in table), DnsDefinition())
    if dns_settings or network.version < "1.0.0":
        result["dns"] = dns_settings
    return json.dumps(result, indent=4).encode()


def _format_by_family(ipam: Ipam, routes: Sequence[Route], allocation: Allocation) -> dict[str, Any]:
    """Returns the addresses in the CNI 0.2.0 format: one per family, with routes but no route attributes."""
    entries: dict[str, Any] = {}
    for assigned in sorted(allocation.client_addresses, key=lambda item: item.family):
        entry = _format_address(ipam, assigned, "ip")
        own = [route for route in routes if (":" in route.dst) is (assigned.family is Family.V6)]
        if own:
            entry["routes"] = [_format_route(replace(route, numbers=())) for route in own]
        entries[f"ip{int(assigned.family)}"] = entry
    return entries


def _usable_routes(ipam: Ipam, allocation: Allocation) -> Sequence[Route]:
    """
    Returns the configured routes, without default routes that would have no gateway.

    If the main plugin needs gateways, a default route without `gw` is omitted for a family in which the
    interface has no address. Such a route would lead nowhere, and the plugin could not add it if the family
    is disabled. This lets one configuration work for both single-stack and dual-stack pods.
    """
    if not ipam.needs_gateways:
        return ipam.routes
    families = {assigned.family for assigned in allocation.client_addresses}
    return [
        route
        for route in ipam.routes
        if route.gw
        or not route.dst.endswith("/0")
        or (Family.V6 if ":" in route.dst else Family.V4) in families
    ]


def _routes_of(allocation: Allocation) -> tuple[Route, ...]:
    """Returns the routes of the allocation's pools, without duplicates."""
    routes = dict.fromkeys(
        route for assigned in allocation.client_addresses for route in assigned.attributes.routes
    )
    return tuple(Route(route.destination, route.gateway, ()) for route in routes)


def _format_address(ipam: Ipam, assigned: Assigned, key: str) -> dict[str, Any]:
    """Returns an object with the address and its prefix length under `key`, and with any gateway."""
    prefix_length, gateway = link_settings(ipam, assigned)
    address = {key: f"{format_address(assigned.family, assigned.range.start)}/{prefix_length}"}
    return address if gateway is None else {**address, "gateway": format_address(assigned.family, gateway)}


def _format_ip(version: str, ipam: Ipam, assigned: Assigned) -> dict[str, Any]:
    family = {"version": str(int(assigned.family))} if version < "1.0.0" else {}
    return {**family, **_format_address(ipam, assigned, "address")}


def _format_route(route: Route) -> dict[str, Any]:
    """
    Returns a route in the CNI library's format, which is unchanged since CNI 0.3.0.

    Attributes with the value 0 are omitted, except where 0 is meaningful.
    """
    document: dict[str, Any] = {"dst": route.dst}
    if route.gw:
        document["gw"] = route.gw
    document.update((name, value) for name, value in route.numbers if value or name in ("table", "scope"))
    return document


def format_versions(version: str) -> bytes:
    """Returns the output of VERSION."""
    return _encode({"cniVersion": version, "supportedVersions": list(VERSIONS)})


def format_error(version: str, error: CniError) -> bytes:
    """Returns the output for an error, in the format of the specification."""
    message = f"{POD_REJECTION}: {error.message}" if error.blame is Blame.MANIFEST else error.message
    document = {"cniVersion": version, "code": int(error.code), "msg": message}
    if error.details:
        # Runtimes print both as `msg; details`.
        document["msg"] = message.removesuffix(".")
        document["details"] = error.details
    return _encode(document)


def _encode(document: dict[str, Any]) -> bytes:
    """Encodes a document as ASCII-only JSON, which every runtime can read."""
    return json.dumps(document).encode() + b"\n"
