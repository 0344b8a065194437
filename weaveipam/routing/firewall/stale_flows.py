"""
Deletes the conntrack entries of flows that began while their NAT rule was missing, or whose pod is gone.

The kernel consults NAT rules only for the first packet of a flow. A UDP client that keeps sending from one
port keeps its outdated entry alive, and so gets no reply, or reaches the wrong pod.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import cache, partial
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.routing.firewall.masquerade import is_masqueraded
from weaveipam.routing.kernel.addresses import read_addresses
from weaveipam.routing.kernel.conntrack import FLOWS, IPS_ASSURED, IPS_SEEN_REPLY, KEY
from weaveipam.routing.kernel.netlink import FAMILIES, Netlink
from weaveipam.routing.kernel.nft_netlink import Connection
from weaveipam.routing.kernel.nft_schema import Object
from weaveipam.routing.kernel.routes import look_up
from weaveipam.routing.kernel.rules import IPS_DST_NAT, IPS_SRC_NAT
from weaveipam.routing.model import POD_DEVICES, TUNNEL_DEVICE, Address, Port, PortMapping, Prefix

_PROTOCOLS = {6: "tcp", 17: "udp", 132: "sctp"}


class _Flow(NamedTuple):
    """A flow, with its source before any SNAT, and its destination after any DNAT."""

    source: Address
    destination: Address
    port: Port
    """The port that the client has called, before any DNAT."""
    is_dnat: bool
    is_connection: bool
    """Whether the flow has completed a handshake, so that another host would reject its packets."""


class PortChanges(NamedTuple):
    """The host ports whose rules were added, and those whose rules were deleted."""

    opened: frozenset[PortMapping] = frozenset()
    closed: frozenset[PortMapping] = frozenset()


def reset_flows_from_pods(pods: Mapping[Prefix, bool], exceptions: Collection[Prefix]) -> None:
    """Deletes the stale entries that `masquerade_chain` matches. Raises OSError if netlink fails."""
    local = _local_addresses()

    def is_stale(flow: _Flow) -> bool:
        return flow.destination not in local and is_masqueraded(
            flow.source, flow.destination, pods, exceptions
        )

    _delete_unanswered(next(iter(pods)).version, is_stale)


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

        _delete_unanswered(next(iter(prefixes)).version, is_stale)


def reset_flows_of_pods(departed: Collection[Address], ports: PortChanges) -> None:
    """
    Deletes the entries of pods that have ended, and those that predate a change of their host port.

    An address that is still routed may have a holder, such as the next pod or a virtual machine that has
    migrated. Its established connections are kept, because only that holder can accept their packets.

    Raises:
        OSError: netlink fails.
    """
    closed = {(it.port, it.target) for it in ports.closed}
    opened = {(it.host, it.port) for it in ports.opened}
    local = _local_addresses() if opened else {}

    def is_untranslated(flow: _Flow) -> bool:
        is_mapped = (None, flow.port) in opened or (flow.destination, flow.port) in opened
        return is_mapped and flow.destination in local and not flow.is_dnat

    with Netlink() as netlink:
        route_to = cache(partial(look_up, netlink))

        def is_stale(flow: _Flow) -> bool:
            ends = [address for address in (flow.source, flow.destination) if address in departed]
            if flow.is_dnat and (flow.port, flow.destination) in closed:
                ends.append(flow.destination)
            return any(not (flow.is_connection and route_to(address).device.number) for address in ends)

        addresses = {*departed, *(target for _, target in closed)}
        for version in FAMILIES:
            _delete_involving(version, [it for it in addresses if it.version == version], is_stale)
    for version in {it.target.version for it in ports.opened}:
        _delete_unanswered(version, is_untranslated)


def _local_addresses() -> dict[Address, set[int]]:
    """Returns the host's addresses, each with the indexes of its devices."""
    devices: dict[Address, set[int]] = {}
    with Netlink() as netlink:
        for assigned, *_ in read_addresses(netlink, lambda _: True):
            devices.setdefault(assigned.interface.ip, set()).add(assigned.device)
    return devices


def _delete_unanswered(version: int, is_stale: Callable[[_Flow], bool]) -> None:
    """Deletes the stale ones among the flows that have neither replies nor source NAT."""
    mask = IPS_SEEN_REPLY | IPS_SRC_NAT
    with Connection() as reader:
        entries = reader.dump(FLOWS, FAMILIES[version], status=0, status_mask=mask)
        # Older kernels ignore the filter of the request.
        _delete(version, (entry for entry in entries if not entry["status"] & mask), is_stale)


def _delete_involving(
    version: int, addresses: Collection[Address], is_stale: Callable[[_Flow], bool]
) -> None:
    """Deletes the stale ones among the flows of some addresses. `is_stale` may also get other flows."""
    if not addresses:
        return
    # The kernel's own filter would take two passes over the table for each address, and needs Linux 5.8.
    with Connection() as reader:
        _delete(version, reader.search(FLOWS, FAMILIES[version], [it.packed for it in addresses]), is_stale)


def _delete(version: int, entries: Iterable[Object], is_stale: Callable[[_Flow], bool]) -> None:
    with Connection() as writer:
        for entry in entries:
            if is_stale(_decode(entry, version)):
                # The response is not read, because this fails only if the entry has expired.
                writer.send(
                    FLOWS.delete(FAMILIES[version], **{key: entry[key] for key in KEY if key in entry})
                )


def _decode(entry: Object, version: int) -> _Flow:
    original, reply, status = entry["tuple_orig"], entry["tuple_reply"], entry["status"]
    source, destination = (ip_address(side["ip"][f"v{version}_src"]) for side in (original, reply))
    ports = original["proto"]
    port = Port(_PROTOCOLS.get(ports["num"][0], ""), int.from_bytes(ports["dst_port"]))
    is_connection = port.protocol in {"tcp", "sctp"} and bool(status & IPS_ASSURED)
    return _Flow(source, destination, port, bool(status & IPS_DST_NAT), is_connection)
