"""Names the netlink attributes of conntrack, from `linux/netfilter/nfnetlink_conntrack.h`."""

from __future__ import annotations

from weaveipam.routing.kernel.netlink import ATTRIBUTE
from weaveipam.routing.kernel.nft_netlink import Kind
from weaveipam.routing.kernel.nft_schema import Schema

_IP: Schema = {"v4_src": (1, bytes), "v4_dst": (2, bytes), "v6_src": (3, bytes), "v6_dst": (4, bytes)}
_PORTS: Schema = {"num": (1, bytes), "src_port": (2, bytes), "dst_port": (3, bytes)}
_TUPLE: Schema = {"ip": (1, _IP), "proto": (2, _PORTS)}
_STATUS: Schema = {"status": (3, int), "status_mask": (26, int)}
_PROTOINFO: Schema = {"tcp": (1, {"state": (1, int)})}
KEY: Schema = {"tuple_orig": (1, _TUPLE), "id": (12, int), "zone": (18, bytes)}
"""The attributes that identify an entry."""
FLOWS = Kind(0, {**KEY, **_STATUS, "tuple_reply": (2, _TUPLE), "protoinfo": (4, _PROTOINFO)}, subsystem=1)
"""The entries of the table. Older kernels ignore the `status` and `status_mask` of a request."""
STATISTICS = Kind(3, {}, subsystem=1)
"""The counters of each processor."""

IPS_SEEN_REPLY, IPS_ASSURED = 0x2, 0x4
TCP_CLOSED = frozenset({6, 7, 8})
"""The states LAST_ACK, TIME_WAIT and CLOSE."""


def original_addresses(entry: bytes, version: int) -> tuple[bytes, bytes]:
    """
    Returns the packed source and destination of an encoded entry, before any NAT.

    The kernel always puts them first, and slicing is ten times as fast as decoding.
    """
    size = 4 if version == 4 else 16  # noqa: PLR2004 - an IP version
    source = 3 * ATTRIBUTE.size
    destination = source + size + ATTRIBUTE.size
    return entry[source : source + size], entry[destination : destination + size]
