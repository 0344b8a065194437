"""Finds the Service addresses to which clients outside this host have open TCP connections, in conntrack."""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Collection, Iterator
from functools import cache, partial
from ipaddress import ip_address

from weaveipam.routing.kernel.conntrack import FLOWS, IPS_ASSURED, STATISTICS, TCP_CLOSED, original_addresses
from weaveipam.routing.kernel.netlink import FAMILIES, Netlink
from weaveipam.routing.kernel.nft_netlink import Connection
from weaveipam.routing.kernel.nft_schema import Object
from weaveipam.routing.kernel.routes import look_up
from weaveipam.routing.kernel.rules import IPS_DST_NAT
from weaveipam.routing.model import IPVS_DEVICE, Address
from weaveipam.routing.services.interfaces import KUBE_ROUTER_DEVICE, POD_INTERFACE_PREFIXES
from weaveipam.routing.services.messages import Connections, ReadConnections

_UNSUPPORTED = {errno.EINVAL, errno.EOPNOTSUPP, errno.EPROTONOSUPPORT, errno.EPERM}
_POD_BRIDGES = {"cni0", "cbr0", "kube-bridge", "weave", "antrea-gw0", "cilium_host"}
"""The devices behind which pod networks put a node's pods. An unknown one only prolongs the draining."""


def read_connections(request: ReadConnections) -> Connections:
    """Performs a request. Raises OSError if that fails, unless the kernel can never list its connections."""
    try:
        with Connection() as connection:
            next(connection.dump(STATISTICS, socket.AF_UNSPEC), None)
    except OSError as error:
        if error.errno in _UNSUPPORTED:
            return Connections(frozenset(), is_supported=False)
        raise
    found: set[Address] = set()
    with Netlink() as netlink:
        is_outside = cache(partial(_is_outside, netlink))
        for version in FAMILIES:
            if request.addresses is None:
                found.update(_find_connected(version, None, is_outside))
            elif wanted := {it.packed for it in request.addresses if it.version == version}:
                found.update(_find_connected(version, wanted, is_outside))
    return Connections(frozenset(found))


def _find_connected(
    version: int, wanted: Collection[bytes] | None, is_outside: Callable[[bytes], bool]
) -> Iterator[Address]:
    """Yields the `wanted` destinations that have an open connection, or all such destinations for None."""
    # IPVS translates connections without setting the flag for DNAT.
    has_ipvs = any(name in {IPVS_DEVICE, KUBE_ROUTER_DEVICE} for _, name in socket.if_nameindex())
    status = IPS_ASSURED if has_ipvs else IPS_ASSURED | IPS_DST_NAT
    found: set[bytes] = set()
    with Connection() as connection:
        # The kernel's filter for addresses would need a pass over the table for each of them.
        for entry in connection.dump_encoded(FLOWS, FAMILIES[version], status=status, status_mask=status):
            source, destination = original_addresses(entry, version)
            if destination in found or (wanted is not None and destination not in wanted):
                continue
            if _is_open(Object(FLOWS.schema, entry), version, destination) and is_outside(source):
                found.add(destination)
                yield ip_address(destination)
                if found == wanted:
                    return


def _is_open(entry: Object, version: int, destination: bytes) -> bool:
    """Returns whether an entry is a translated TCP connection in which at least one side may still send."""
    # The kernel omits the state of a connection that a flowtable has taken over.
    if entry["protoinfo"]["tcp"]["state"] in TCP_CLOSED or not entry["status"] & IPS_ASSURED:
        return False
    reply = entry["tuple_reply"]
    is_translated: bool = reply["ip"][f"v{version}_src"] != destination
    return is_translated and reply["proto"]["num"][0] == socket.IPPROTO_TCP


def _is_outside(netlink: Netlink, source: bytes) -> bool:
    """Returns whether a client is neither this host nor one of its pods, which never use another node."""
    route = look_up(netlink, ip_address(source))
    if route.is_local or route.device.name in _POD_BRIDGES:
        return False
    # The uplink of a node that is a container can be named like a pod's interface.
    is_single = route.route is not None and route.route.num_addresses == 1
    return not (is_single and route.device.name.startswith(POD_INTERFACE_PREFIXES))
