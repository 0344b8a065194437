"""
Deletes the conntrack entries of flows that began while their NAT rule was missing.

The kernel consults NAT rules only for the first packet of a flow. A UDP client that keeps sending from one
port keeps its untranslated entry alive, and never gets a reply. The attributes are from
`linux/netfilter/nfnetlink_conntrack.h`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import cache, partial
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.routing.firewall.masquerade import is_masqueraded
from weaveipam.routing.kernel.addresses import read_addresses
from weaveipam.routing.kernel.netlink import FAMILIES, Netlink
from weaveipam.routing.kernel.nft_netlink import Connection, Kind
from weaveipam.routing.kernel.nft_schema import Object, Schema
from weaveipam.routing.kernel.routes import look_up
from weaveipam.routing.kernel.rules import IPS_DST_NAT, IPS_SRC_NAT
from weaveipam.routing.model import POD_DEVICES, TUNNEL_DEVICE, Address, Port, Prefix

_IP: Schema = {"v4_src": (1, bytes), "v4_dst": (2, bytes), "v6_src": (3, bytes), "v6_dst": (4, bytes)}
_TUPLE: Schema = {"ip": (1, _IP), "proto": (2, {"num": (1, bytes), "src_port": (2, bytes)})}
_KEY: Schema = {"tuple_orig": (1, _TUPLE), "id": (12, int), "zone": (18, bytes)}
_FLOWS = Kind(
    0, {**_KEY, "tuple_reply": (2, _TUPLE), "status": (3, int), "status_mask": (26, int)}, subsystem=1
)
_IPS_SEEN_REPLY = 0x2
_PROTOCOLS = {6: "tcp", 17: "udp", 132: "sctp"}


class _Flow(NamedTuple):
    """A flow without replies and without source NAT. Its destination and port are those after any DNAT."""

    source: Address
    destination: Address
    port: Port
    is_dnat: bool


def reset_flows_from_pods(pods: Mapping[Prefix, bool], exceptions: Collection[Prefix]) -> None:
    """Deletes the stale entries that `masquerade_chain` matches. Raises OSError if netlink fails."""
    local = _local_addresses()

    def is_stale(flow: _Flow) -> bool:
        return flow.destination not in local and is_masqueraded(
            flow.source, flow.destination, pods, exceptions
        )

    _delete_flows(next(iter(pods)).version, is_stale)


def reset_flows_from_node(prefixes: Collection[Prefix], node: Address | None) -> None:
    """Deletes the stale entries that `from_node_chain` matches. Raises OSError if netlink fails."""
    local = _local_addresses()
    with Netlink() as netlink:
        route_to = cache(partial(look_up, netlink))

        def is_stale(flow: _Flow) -> bool:
            is_to_pod = flow.destination not in local and any(flow.destination in it for it in prefixes)
            if flow.source not in local or not is_to_pod:
                return False
            device = route_to(flow.destination).device
            if device.number in local[flow.source] or device.name.startswith(POD_DEVICES):
                return False
            return device.name == TUNNEL_DEVICE or (flow.is_dnat and flow.source != node)

        _delete_flows(next(iter(prefixes)).version, is_stale)


def reset_flows_to_ports(version: int, ports: Collection[tuple[Address | None, Port]]) -> None:
    """Deletes the stale entries for host ports, where None is any address. Raises OSError on failure."""
    local = _local_addresses()

    def is_stale(flow: _Flow) -> bool:
        is_mapped = (None, flow.port) in ports or (flow.destination, flow.port) in ports
        return is_mapped and flow.destination in local and not flow.is_dnat

    _delete_flows(version, is_stale)


def _local_addresses() -> dict[Address, set[int]]:
    """Returns the host's addresses, each with the indexes of its devices."""
    devices: dict[Address, set[int]] = {}
    with Netlink() as netlink:
        for assigned, *_ in read_addresses(netlink, lambda _: True):
            devices.setdefault(assigned.interface.ip, set()).add(assigned.device)
    return devices


def _delete_flows(version: int, is_stale: Callable[[_Flow], bool]) -> None:
    mask = _IPS_SEEN_REPLY | IPS_SRC_NAT
    with Connection() as reader, Connection() as writer:
        for entry in reader.dump(_FLOWS, FAMILIES[version], status=0, status_mask=mask):
            # Older kernels ignore the filter of the request.
            if not entry["status"] & mask and is_stale(_decode(entry, version)):
                # The response is not read, because this fails only if the entry has expired.
                writer.send(
                    _FLOWS.delete(FAMILIES[version], **{key: entry[key] for key in _KEY if key in entry})
                )


def _decode(entry: Object, version: int) -> _Flow:
    reply = entry["tuple_reply"]
    destination, source = (ip_address(reply["ip"][f"v{version}_{end}"]) for end in ("src", "dst"))
    port = Port(_PROTOCOLS.get(reply["proto"]["num"][0], ""), int.from_bytes(reply["proto"]["src_port"]))
    return _Flow(source, destination, port, bool(entry["status"] & IPS_DST_NAT))
