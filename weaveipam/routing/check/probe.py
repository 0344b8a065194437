"""
Diagnoses the paths to other nodes, with probes between pool addresses of the nodes.

This runs for `weaveipam check --network`, and when `path_monitor` keeps failing. Echoes find the packet
sizes that pass, and `flow_diagnosis` decides whether the path works.

Because both ends use pool addresses, the probes take the same path as pod traffic. A node with a tunnel
already has such addresses. Any other node allocates temporary ones and adds them to `lo`. They expire
automatically, both in the kernel and in the daemon.
"""

from __future__ import annotations

import errno
import socket
import time
from collections.abc import Collection, Mapping, Sequence
from ipaddress import ip_interface

from pyroute2.netlink.rtnl import RTM_NEWADDR

from weaveipam.client.errors import DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.core.protocol.keys import node_key
from weaveipam.routing.check.echo import SMALL_BYTES, Echo, measure
from weaveipam.routing.check.flow_diagnosis import Path, judge_paths
from weaveipam.routing.check.packet_loss import COMMON_MTUS, ProbeResult
from weaveipam.routing.check.request import Target
from weaveipam.routing.check.transit import Sources
from weaveipam.routing.kernel.addresses import RT_SCOPE_HOST, address_request, expiry_attributes
from weaveipam.routing.kernel.netlink import Netlink, Request
from weaveipam.routing.kernel.routes import look_up
from weaveipam.routing.model import Address, DeviceAddress, Prefix, View
from weaveipam.routing.pods.tunnel import DEVICE, OVERHEAD_BYTES, find_device, tunnel_addresses

LIFETIME_S = 40
"""Seconds for which a temporary address stays on `lo`. Its allocation lasts twice as long."""
REPLY_TIMEOUT_S = 3.0
"""Seconds after which a probe counts as lost. This includes time for routes to a new address to appear."""
_SMALLER_SIZES_TIMEOUT_S = 0.6
"""Seconds to wait for replies when smaller packet sizes are tried."""
_ALLOCATE_S = 2
"""Seconds that the daemon may take to allocate a temporary address."""


class Prober:
    """This node's end of the probes, which provides addresses for other nodes to ping, and pings them."""

    def __init__(self, client: RoutesClient, sources: Sources) -> None:
        self._sources = sources
        self._client = client
        self._temporary: dict[int, tuple[Address, float]] = {}
        """The temporary address of each IP version, and the time until which a probe may start using it."""
        self._errors: dict[int, str] = {}
        """Why the last attempt to get a temporary address failed, by IP version."""

    def addresses(self, prefixes: Sequence[Prefix]) -> dict[int, Address]:
        """Returns the addresses that this node currently has in the routed pools, by IP version."""
        now = time.monotonic()
        temporary = {
            version: address for version, (address, until) in self._temporary.copy().items() if now < until
        }
        if not prefixes:
            return temporary
        with Netlink() as netlink:
            return {**temporary, **_pool_addresses_in_tunnel(netlink, prefixes)}

    def prepare(self, view: View, prefixes: Sequence[Prefix]) -> None:
        """Allocates or renews a temporary address for each IP version in which the tunnel has no address."""
        pools = {
            prefix.version: pool.name
            for pool in reversed(view.pools)
            for prefix in pool.prefixes
            if prefix in prefixes
        }
        with Netlink() as netlink:
            for version in pools.keys() - _pool_addresses_in_tunnel(netlink, prefixes).keys():
                try:
                    address = self._allocate(view.name, version, pools[version])
                    netlink.apply(_add_to_loopback(address))
                    self._temporary[version] = address, time.monotonic() + LIFETIME_S / 2
                    self._errors.pop(version, None)
                except (DaemonError, OSError) as error:
                    self._errors[version] = str(error)

    def _allocate(self, node: str, version: int, pool: str) -> Address:
        key = node_key(node, f"probe-ipv{version}")
        allocation = self._client.allocate(
            key, family=version, pool=pool, ttl=2 * LIFETIME_S, wait=_ALLOCATE_S
        )
        return allocation.addresses[0].address

    def probe(
        self,
        view: View,
        prefixes: Sequence[Prefix],
        mtu: int,
        targets: Sequence[Target],
        failing: Collection[str],
    ) -> list[ProbeResult]:
        """
        Probes each target with small packets and with packets of `mtu` bytes.

        Each target is a mapping with the keys `node`, `addresses` and `skipped`. Packets are sent only to
        addresses in the routed `prefixes`. The loss rate is measured for the `failing` nodes.
        """
        sources = self.addresses(prefixes)
        results: list[ProbeResult] = []
        echoes: dict[tuple[str, int], Echo] = {}
        for target in targets:
            name = target.node
            routed = {
                int(address.version): address
                for address in target.addresses
                if any(address in network for network in prefixes)
            }
            for version in sorted({prefix.version for prefix in prefixes}):
                skipped = target.skipped or self._why_skipped(view.name, name, version, sources, routed)
                results.append(ProbeResult(name, version, mtu, skipped=skipped))
                if not skipped:
                    echoes[name, version] = Echo(sources[version], routed[version], mtu)
        forwards = {target.node: target.forwards for target in targets}
        try:
            pinged = _measure(echoes, view.nodes).items()
            paths = [Path(echoes[pair], it, it.node in failing, forwards[it.node]) for pair, it in pinged]
            measured = {(it.node, it.family): it for it in judge_paths(paths, view, prefixes, self._sources)}
        except OSError as error:
            advice = ". Give it the capability NET_RAW" if error.errno == errno.EPERM else ""
            why = f"weaveipam routes on {view.name} cannot send packets: {error.strerror}{advice}"
            return [result._replace(skipped=result.skipped or why) for result in results]
        return [measured.get((result.node, result.family), result) for result in results]

    def _why_skipped(
        self,
        own_name: str,
        node: str,
        version: int,
        sources: Mapping[int, Address],
        targets: Mapping[int, Address],
    ) -> str:
        """Returns why `node` cannot be probed in an IP version, or an empty string if it can."""
        if version not in sources:
            why = self._errors.get(version, "its daemon was too slow")
            return f"{own_name} could not get an IPv{version} address for the probe: {why}"
        return (
            ""
            if version in targets
            else f"{node} has no IPv{version} address of the pools that {own_name} routes"
        )


def _measure(
    echoes: Mapping[tuple[str, int], Echo], nodes: Mapping[str, Address | None]
) -> dict[tuple[str, int], ProbeResult]:
    """
    Measures the echoes, which are keyed by node name and IP version.

    Where only small packets get through, common MTUs are tried to find the largest size that works.
    """
    small = {pair: echo._replace(size_bytes=SMALL_BYTES) for pair, echo in echoes.items()}
    times = measure([*small.values(), *echoes.values()], REPLY_TIMEOUT_S)
    with Netlink() as netlink:
        devices = {pair: look_up(netlink, echo.target).device.name for pair, echo in echoes.items()}
    smaller: list[Echo] = []
    for pair, echo in echoes.items():
        if small[pair] in times and echo not in times:
            node = nodes.get(pair[0])
            overhead = OVERHEAD_BYTES[node.version] if node is not None and devices[pair] == DEVICE else 0
            sizes = (mtu - overhead for mtu in COMMON_MTUS if mtu - overhead < echo.size_bytes)
            smaller += [echo._replace(size_bytes=size) for size in sizes]
    passing = measure(smaller, _SMALLER_SIZES_TIMEOUT_S)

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


def _pool_addresses_in_tunnel(netlink: Netlink, prefixes: Sequence[Prefix]) -> dict[int, Address]:
    addresses = tunnel_addresses(netlink, find_device(netlink))
    return {
        address.version: address for address in addresses if any(address in prefix for prefix in prefixes)
    }


def _add_to_loopback(address: Address) -> Request:
    """
    Returns the request that adds a temporary address to `lo`.

    The address is deprecated and has the scope `host`, so that no other program uses it as a source address.
    """
    assigned = DeviceAddress(ip_interface(address), socket.if_nametoindex("lo"))
    return address_request(
        RTM_NEWADDR, assigned, *expiry_attributes(LIFETIME_S, has_route=False), scope=RT_SCOPE_HOST
    )
