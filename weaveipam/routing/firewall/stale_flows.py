"""
Deletes the conntrack entries of flows that began while their NAT rule was missing.

The kernel consults NAT rules only for the first packet of a flow. A UDP client that keeps sending from one
port keeps its untranslated entry alive, and never gets a reply. The attribute numbers are from
`linux/netfilter/nfnetlink_conntrack.h`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import cache, partial
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.routing.firewall.masquerade import is_masqueraded
from weaveipam.routing.kernel.addresses import read_addresses
from weaveipam.routing.kernel.netlink import FAMILIES, Netlink, attributes
from weaveipam.routing.kernel.nft_netlink import DUMP, Connection
from weaveipam.routing.kernel.routes import look_up
from weaveipam.routing.model import POD_DEVICES, TUNNEL_DEVICE, Address, Port, Prefix

_GET, _DELETE, _ACKNOWLEDGE, _NESTED = 1, 2, 0x4, 0x8000
_ORIGINAL, _REPLY, _STATUS, _ID, _ZONE, _STATUS_MASK = 1, 2, 3, 12, 18, 26
_SEEN_REPLY, _SNAT, _DNAT = 0x2, 0x10, 0x20
_PROTOCOLS = {6: "tcp", 17: "udp", 132: "sctp"}


class _Conntrack(Connection):
    subsystem = 1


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
    family, mask = FAMILIES[version], _SEEN_REPLY | _SNAT
    with _Conntrack() as reader, _Conntrack() as writer:
        for _, entry in reader.request(_GET, family, {_STATUS: 0, _STATUS_MASK: mask}, DUMP):
            # Older kernels ignore the filter of the request.
            if not int.from_bytes(entry[_STATUS]) & mask and is_stale(_decode(entry)):
                key = {number: entry[number] for number in (_ID, _ZONE) if number in entry}
                key[_NESTED | _ORIGINAL] = entry[_ORIGINAL]
                with suppress(FileNotFoundError):  # the entry has expired
                    list(writer.request(_DELETE, family, key, _ACKNOWLEDGE))


def _decode(entry: Mapping[int, bytes]) -> _Flow:
    """Decodes an entry from its reply tuple, which has the addresses (1) and the protocol and ports (2)."""
    reply = attributes(entry[_REPLY], 0)
    destination, source = (ip_address(value) for _, value in sorted(attributes(reply[1], 0).items()))
    transport = attributes(reply[2], 0)
    port = Port(_PROTOCOLS.get(transport[1][0], ""), int.from_bytes(transport.get(2, b"")))
    return _Flow(source, destination, port, bool(int.from_bytes(entry[_STATUS]) & _DNAT))
