"""
Sends the packets of `weaveipam check --network`, between addresses that the nodes take from the pools.

They take the same path as packets of pods. A node with a tunnel has these addresses already. Any other takes
them for a short time, and puts them on `lo`. Both the kernel and the daemon end them by themselves.
"""

from __future__ import annotations

import errno
import socket
import time
from collections.abc import Mapping, Sequence
from ipaddress import ip_address, ip_interface
from typing import Any

from pyroute2.netlink.rtnl import RTM_NEWADDR

from weaveipam.client.errors import DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.core.protocol.keys import node_key
from weaveipam.routing.check.echo import SMALL_BYTES, Echo, measure
from weaveipam.routing.check.facts import look_up
from weaveipam.routing.check.packet_loss import COMMON_MTUS, ProbeResult
from weaveipam.routing.model import Address, Prefix, View
from weaveipam.routing.netlink import Netlink, Request
from weaveipam.routing.services.addresses import expiring
from weaveipam.routing.tunnel import DEVICE, OVERHEAD_BYTES, find_device, tunnel_addresses
from weaveipam.routing.underlay import DeviceAddress, address_request

LIFETIME_S = 40
"""The lifetime of an address on `lo`. It is allocated for twice as long."""
ANSWER_S = 3.0
"""Seconds after which packets count as lost. Routes to a new address need some of this time."""
_SIZES_S = 0.6
_ALLOCATE_S = 2
_HOST_SCOPE = 254


class Prober:
    """This node's end of the probes."""

    def __init__(self, client: RoutesClient) -> None:
        self._client = client
        self._short: dict[int, tuple[Address, float]] = {}
        """The addresses on `lo` by family, each with the time until which probes may begin."""
        self._troubles: dict[int, str] = {}

    def addresses(self, prefixes: Sequence[Prefix]) -> dict[int, Address]:
        """This node's addresses of the routed pools now, by family."""
        now = time.monotonic()
        short = {version: address for version, (address, until) in self._short.copy().items() if now < until}
        with Netlink() as netlink:
            return {**short, **_in_tunnel(netlink, prefixes)}

    def prepare(self, view: View, prefixes: Sequence[Prefix]) -> None:
        """Takes or renews an address for each family in which the tunnel has none."""
        pools = {
            prefix.version: pool.name
            for pool in reversed(view.pools)
            for prefix in pool.prefixes
            if prefix in prefixes
        }
        with Netlink() as netlink:
            for version in pools.keys() - _in_tunnel(netlink, prefixes).keys():
                try:
                    address = self._allocate(view.name, version, pools[version])
                    netlink.demand(_assignment(address))
                    self._short[version] = address, time.monotonic() + LIFETIME_S / 2
                except (DaemonError, OSError) as error:
                    self._troubles[version] = str(error)

    def _allocate(self, node: str, version: int, pool: str) -> Address:
        key = node_key(node, f"probe-ipv{version}")
        given = self._client.allocate(key, family=version, pool=pool, ttl=2 * LIFETIME_S, wait=_ALLOCATE_S)
        return given.addresses[0].address

    def probe(
        self, view: View, prefixes: Sequence[Prefix], mtu: int, targets: Sequence[Any]
    ) -> list[ProbeResult]:
        """
        Sends small packets, and packets of the size `mtu`.

        Each target has `node`, its `addresses`, and `skipped`. Packets only go to addresses of routed pools.
        """
        sources = self.addresses(prefixes)
        results: list[ProbeResult] = []
        echoes: dict[tuple[str, int], Echo] = {}
        for target in targets:
            name, addresses = str(target["node"]), map(ip_address, target["addresses"])
            routed = {
                int(found.version): found for found in addresses if any(found in some for some in prefixes)
            }
            for version in sorted({prefix.version for prefix in prefixes}):
                skipped = str(target["skipped"]) or self._obstacle(view.name, name, version, sources, routed)
                results.append(ProbeResult(name, version, mtu, skipped=skipped))
                if not skipped:
                    echoes[name, version] = Echo(sources[version], routed[version], mtu)
        try:
            measured = _measure(echoes, view.nodes)
        except OSError as error:
            advice = ". Give it the capability NET_RAW" if error.errno == errno.EPERM else ""
            why = f"weaveipam routes on {view.name} cannot send packets: {error.strerror}{advice}"
            return [result._replace(skipped=result.skipped or why) for result in results]
        return [measured.get((result.node, result.family), result) for result in results]

    def _obstacle(
        self, me: str, node: str, version: int, sources: Mapping[int, Address], targets: Mapping[int, Address]
    ) -> str:
        if version not in sources:
            why = self._troubles.get(version, "its daemon was too slow")
            return f"{me} has got no IPv{version} address for the probe: {why}"
        return (
            "" if version in targets else f"{node} has no IPv{version} address of the pools that {me} routes"
        )


def _measure(
    echoes: Mapping[tuple[str, int], Echo], nodes: Mapping[str, Address | None]
) -> dict[tuple[str, int], ProbeResult]:
    small = {pair: echo._replace(size_bytes=SMALL_BYTES) for pair, echo in echoes.items()}
    times = measure([*small.values(), *echoes.values()], ANSWER_S)
    with Netlink() as netlink:
        devices = {pair: look_up(netlink, echo.target).device.name for pair, echo in echoes.items()}
    smaller: list[Echo] = []
    for pair, echo in echoes.items():
        if small[pair] in times and echo not in times:
            node = nodes.get(pair[0])
            overhead = OVERHEAD_BYTES[node.version] if node is not None and devices[pair] == DEVICE else 0
            sizes = (mtu - overhead for mtu in COMMON_MTUS if mtu - overhead < echo.size_bytes)
            smaller += [echo._replace(size_bytes=size) for size in sizes]
    passing = measure(smaller, _SIZES_S)

    def microseconds(echo: Echo) -> int | None:
        return round(times[echo] * 1e6) if echo in times else None

    return {
        pair: ProbeResult(
            *pair,
            size_bytes=echo.size_bytes,
            small_us=microseconds(small[pair]),
            full_us=microseconds(echo),
            device=devices[pair],
            passing_bytes=max((size for _, target, size in passing if target == echo.target), default=0),
        )
        for pair, echo in echoes.items()
    }


def _in_tunnel(netlink: Netlink, prefixes: Sequence[Prefix]) -> dict[int, Address]:
    present = tunnel_addresses(netlink, find_device(netlink))
    return {found.version: found for found in present if any(found in prefix for prefix in prefixes)}


def _assignment(address: Address) -> Request:
    """Puts an address on `lo`: deprecated and with scope `host`, so that no other program sends from it."""
    assigned = DeviceAddress(ip_interface(address), socket.if_nametoindex("lo"))
    return address_request(RTM_NEWADDR, assigned, *expiring(LIFETIME_S, has_route=False), scope=_HOST_SCOPE)
