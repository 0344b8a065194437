"""
Reconciles this host's VXLAN tunnel and routes with the daemon's view of the cluster.

The *routing view* lists the pools, the nodes, and which node owns which addresses. The host gets a route to
the pods of every other node, either directly or through the tunnel. This module uses the following terms:

- The *underlay* is the network between the nodes, and the *uplinks* are this host's devices that lead to it.
- A node is *far* if this host can reach its pods only through the tunnel.
- *Sources* are this node's own addresses on the tunnel. The host uses them as source addresses when it sends
  packets to pods on far nodes.
- The *export table* is an optional routing table, whose routes a BGP daemon on this host advertises.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Network
from typing import NamedTuple

from ring.address import Family, blocks
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.routing.firewall.chains import Pods
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.routes import MAIN_TABLE
from weaveipam.routing.model import POD_DEVICES, Address, MemberRange, NodeRoute, Prefix, RoutedPool, View
from weaveipam.routing.pods.forwarding import enable_forwarding
from weaveipam.routing.pods.ipv6 import why_no_ipv6
from weaveipam.routing.pods.overlaps import Surroundings, filter_routable, is_named, without_nodes
from weaveipam.routing.pods.plan import Plan
from weaveipam.routing.pods.prefixes import prefix_of
from weaveipam.routing.pods.route_table import Hop, KernelRoute, RouteMark, RouteTable, marked_tables
from weaveipam.routing.pods.tunnel import (
    OVERHEAD_BYTES,
    TunnelPlan,
    delete_device,
    ensure_device,
    find_device,
    sync_addresses,
    tunnel_addresses,
)
from weaveipam.routing.pods.tunnel_choice import NextHops
from weaveipam.routing.pods.tunnel_peers import TunnelPeers
from weaveipam.routing.pods.underlay import Underlay, api_service, read_underlay
from weaveipam.routing.pods.uplinks import read_uplinks
from weaveipam.system.log import PlainLog

_DEFAULT_MTU = 1500
"""The MTU that is assumed for the underlay until its device is known."""


class ReconcileResult(NamedTuple):
    """The result of one reconciliation of the kernel with the routing view."""

    prefixes: tuple[Prefix, ...]
    """The prefixes of all routed pools."""
    unrouted: Mapping[str, str]
    """The reason why a pool or one of its ranges is not routed, by pool name."""
    sources: Mapping[int, str]
    """The pool from which this node needs a tunnel address, by IP version."""
    mtu: int
    """The largest MTU with which pods can reach all nodes, in bytes."""
    refused: int
    """The number of route changes that the kernel rejected."""
    pods: Pods
    """The criteria by which firewall rules recognize packets from pods."""
    node: Address | None
    """This node's address, or None if it is not known."""
    tunnel: TunnelPlan | None = None
    """The settings of the tunnel, or None if the host has none."""
    pools: tuple[RoutedPool, ...] = ()
    """The routed pools, without their refused ranges."""


class _Applied(NamedTuple):
    """What a successful reconciliation has found and decided, which `Host.follow` builds on."""

    pools: tuple[RoutedPool, ...]
    """All pools of the daemon's view, including those that cannot be routed."""
    versions: Collection[int]
    """The IP versions by which nodes were judged to be far."""
    hops: NextHops
    other_nodes: frozenset[Address]
    far_nodes: frozenset[Address]
    uplinks: Collection[int]
    result: ReconcileResult


class Host:
    """The routes and the tunnel that this process manages in the host's kernel."""

    def __init__(self, config: RoutesConfig, netlink: Netlink, log: PlainLog) -> None:
        self._config = config
        self._netlink = netlink
        self._log = log
        self._table = RouteTable(netlink, RouteMark(config.protocol, config.metric, MAIN_TABLE), log)
        self._exported: RouteTable | None = None
        if config.export_table is not None:
            self._exported = RouteTable(
                netlink, RouteMark(config.protocol, config.metric, config.export_table), log
            )
        self._underlay_mtu = _DEFAULT_MTU
        """The MTU of the underlay. It keeps its last value while the node has no address."""
        self._leftovers_removed = False
        """Whether our leftover routes in other routing tables have been removed."""
        self._plan: Plan | None = None
        self._applied: _Applied | None = None
        """None unless the kernel has accepted all routes of `_plan`."""
        self.services: Collection[Prefix] = ()
        """The prefixes of this node's `remote` (BGP) Service addresses, for `reconcile` to export."""
        self.devices: frozenset[int] = frozenset()
        """The indexes of the tunnel and the underlay devices. A change to any of them can remove routes."""

    def sources(self) -> dict[int, Address]:
        """Returns the addresses that the tunnel currently has, by IP version."""
        installed_routes = tunnel_addresses(self._netlink, find_device(self._netlink))
        return {address.version: address for address in installed_routes}

    def reconcile(self, view: View, sources: Mapping[int, Address], why: str) -> ReconcileResult:
        """
        Reconciles the tunnel, the routes and IP forwarding with a routing view.

        Args:
            view: The daemon's routing view, in which the address owners must be known.
            sources: This node's tunnel addresses, by IP version.
            why: The reason for this reconciliation, for the log.

        Raises:
            OSError: a netlink request fails or times out, or the kernel rejects a change to the tunnel.
        """
        self._applied = None
        own_address = self._config.node_address or view.nodes.get(view.name)
        if not self._config.pod_network:
            self._export(replace(view, owned=()), why)
            return ReconcileResult((), {}, {}, _DEFAULT_MTU, 0, Pods(), own_address)
        tunnel = find_device(self._netlink)
        underlay = read_underlay(self._netlink, own_address, tunnel)
        all_pools = view.pools
        optional = {pool.name for pool in view.pools if self._may_lack_routes(pool)}
        other_nodes = _other_nodes(view)
        own = {it for it in (own_address, view.nodes.get(view.name)) if it is not None}
        view, overlaps = filter_routable(view, Surroundings(underlay, own, other_nodes), self._config.pools)
        secondary_networks = optional.intersection(view.unrouted)
        hops = NextHops(self._config.mode, underlay, own_address, sources)
        uplinks = self._find_uplinks(underlay, own_address, other_nodes, tunnel)
        versions = {prefix.version for pool in view.pools for prefix in pool.prefixes}
        far_nodes = hops.far(other_nodes, versions)
        mtu = self._pod_mtu(own_address)
        settings, tunnel_error = None, ""
        if (
            _needs_tunnel(view, far_nodes, tunnel)
            and own_address is not None
            and self._config.mode != "direct"
        ):
            try:
                hops.tunnel, settings = self._ensure_tunnel(view, own_address, mtu)
            except OSError as error:
                if tunnel or error.errno == errno.EPERM:
                    raise  # leave the existing routes as they are
                tunnel_error = f"the kernel cannot create a vxlan device: {error.strerror}"
        if no_ipv6 := why_no_ipv6(mtu, has_tunnel=hops.tunnel > 0):
            view = _without_ipv6(view, no_ipv6)
            hops.sources = {version: source for version, source in sources.items() if version == Family.V4}
        self._report_pools(view.unrouted, overlaps, secondary_networks)
        prefixes = tuple(prefix for pool in view.pools for prefix in pool.prefixes)
        enable_forwarding({it.version for it in prefixes}, uplinks | underlay.default_devices, self._log)
        if hops.tunnel and own_address is not None:
            hops.peers = TunnelPeers(self._netlink, hops.tunnel, own_address.version, has_ipv6=not no_ipv6)
        refused = self._sync_routes(view, hops, far_nodes, why)
        if tunnel and not hops.tunnel and delete_device(self._netlink):
            self._log(Report.info("tunnel-deleted", why="no node needs it any more"))
        self._report_unreachable(far_nodes, hops, tunnel_error)
        self._export(view, why)
        self.devices = frozenset(
            {hops.tunnel, *uplinks, *(assigned.device for assigned in underlay.assigned)}
        )
        pods = _pod_criteria(prefixes, {own_address, *other_nodes}, uplinks)
        source_pools = self._needed_sources(view, far_nodes, hops)
        result = ReconcileResult(
            prefixes, view.unrouted, source_pools, mtu, refused, pods, own_address, settings, view.pools
        )
        if not refused:
            self._applied = _Applied(all_pools, versions, hops, other_nodes, far_nodes, uplinks, result)
        return result

    def follow(self, view: View, changed: Collection[MemberRange], why: str) -> bool:
        """
        Applies a change of the members or their ranges, without reading the kernel's tables.

        The result of the last `reconcile` stays valid. The tunnel's entries for nodes that are gone remain
        until the next one.

        Args:
            view: The new view, which differs from the previous one only in `nodes`, `owned` and `lent`.
            changed: The ranges that only one of the two views has, and those whose member has a new address.
            why: The reason for this change, for the log.

        Returns:
            False if the change needs `reconcile`, because it affects more than routes and tunnel peers, or
            because the kernel has rejected something.
        """
        applied, plan, self._applied = self._applied, self._plan, None
        if applied is None or plan is None:
            return False
        view = replace(view, pools=plan.view.pools, unrouted=plan.view.unrouted)
        with suppress(OSError):  # `reconcile` tries again, and reports the error
            if view.nodes is not plan.view.nodes:
                applied = self._follow_nodes(applied, plan.view, view)
            if applied is None:
                return False
            lost, gained = plan.update(view, changed)
            hop = applied.hops.hop
            present = [KernelRoute(route.prefix, self._config.metric, hop(route)) for route in lost]
            if self._table.reconcile(present, gained, hop, why, len(plan)):
                return False
            if any(piece.member == view.name for piece in changed):
                self._export(view, why)
            self._applied = applied
        return self._applied is not None

    def _follow_nodes(self, applied: _Applied, before: View, view: View) -> _Applied | None:
        """Adds the tunnel peers for new nodes. Returns None if the changed nodes need more than that."""
        hops, other_nodes = applied.hops, _other_nodes(view)
        changed = other_nodes ^ applied.other_nodes
        changed_far = hops.far(changed, applied.versions)
        far_nodes = applied.far_nodes ^ changed_far
        if (
            view.nodes.get(view.name) != before.nodes.get(view.name)
            or any(node in prefix for pool in applied.pools for prefix in pool.prefixes for node in changed)
            or _needs_tunnel(view, far_nodes, hops.tunnel)
            != _needs_tunnel(before, applied.far_nodes, hops.tunnel)
            or not all(hops.reaches(node, node.version) for node in changed_far)
            or self._needed_sources(view, far_nodes, hops) != applied.result.sources
            or self._find_uplinks(hops.underlay, hops.own, other_nodes, hops.tunnel) != applied.uplinks
            or self._pod_mtu(hops.own) != applied.result.mtu
        ):
            return None
        if hops.peers is not None:
            hops.peers.reconcile(changed_far & far_nodes, keep_others=True)
        return applied._replace(other_nodes=other_nodes, far_nodes=far_nodes)

    def _sync_routes(self, view: View, hops: NextHops, far_nodes: frozenset[Address], why: str) -> int:
        """Updates the routes and the tunnel's peers and addresses. Returns the number of rejected routes."""
        peers, sources = hops.peers, hops.sources.values()
        if peers is not None:
            # When an address is deleted, the kernel also deletes all routes that use it as their source. So
            # only add addresses here, and remove the old ones after the routes have been updated.
            sync_addresses(
                self._netlink, hops.tunnel, {*sources, *tunnel_addresses(self._netlink, hops.tunnel)}
            )
            peers.reconcile(far_nodes, keep_others=True)
        installed_routes = self._table.read(hops.tunnel)
        routes = self._plan_routes(without_nodes(view), installed_routes, peers)
        refused = self._table.reconcile(installed_routes, routes, hops.hop, why)
        if peers is not None:
            tunnelled = {
                route.node
                for route in routes
                if route.node and route.node not in far_nodes and hops.hop(route).device
            }
            peers.reconcile(far_nodes | tunnelled, keep_others=False)
            sync_addresses(self._netlink, hops.tunnel, sources)
        return refused

    def _plan_routes(
        self, view: View, installed_routes: Sequence[KernelRoute], peers: TunnelPeers | None
    ) -> Collection[NodeRoute]:
        """Returns the routes that the host needs, and reuses the last plan if it is for the same view."""
        if self._plan is None or self._plan.view != view:
            before = [NodeRoute(route.prefix, _node_of(route.hop, peers)) for route in installed_routes]
            self._plan = Plan(view, before)
        return [*self._plan]

    def _export(self, view: View, why: str) -> None:
        """Writes this node's own ranges and its Service prefixes to the table that a BGP daemon exports."""
        if not self._leftovers_removed:
            self._remove_leftovers(why)
            self._leftovers_removed = True
        if self._exported is None:
            return
        owned = [
            NodeRoute(prefix_of(piece.family, block), None)
            for piece in view.owned
            if piece.member == view.name
            for block in blocks(piece.range)
        ]
        routes = dict.fromkeys([*owned, *(NodeRoute(prefix, None) for prefix in self.services)])
        self._exported.reconcile(self._exported.read(), routes, lambda _: Hop(None), why)

    def _remove_leftovers(self, why: str) -> None:
        """Removes our routes from tables that are no longer configured, so that no BGP daemon uses them."""
        for table in marked_tables(self._netlink, self._config.protocol):
            if table not in {MAIN_TABLE, self._config.export_table}:
                mark = RouteMark(self._config.protocol, self._config.metric, table)
                leftovers = RouteTable(self._netlink, mark, self._log)
                leftovers.reconcile(leftovers.read(), (), lambda _: Hop(None), why)

    def _may_lack_routes(self, pool: RoutedPool) -> bool:
        """Returns whether the pool may be for a secondary network, so that not routing it is no error."""
        service = api_service()
        has_services = service is not None and any(service in prefix for prefix in pool.prefixes)
        return pool.manual and not is_named(pool, self._config.pools) and not has_services

    def _report_pools(
        self, unrouted: Mapping[str, str], overlaps: Mapping[str, str], secondary_networks: Collection[str]
    ) -> None:
        reports = {
            pool: LoggedProblem("pool-overlaps", why, level=Level.ERROR, fields={"pool": pool})
            for pool, why in overlaps.items()
        }
        reports |= {
            pool: LoggedProblem("pool-not-routed", why, level=Level.ERROR, fields={"pool": pool})
            for pool, why in unrouted.items()
            if pool not in secondary_networks
        }
        self._log.update_all("pool", reports)

    def _find_uplinks(
        self, underlay: Underlay, own_address: Address | None, other_nodes: Collection[Address], tunnel: int
    ) -> set[int]:
        """
        Returns the indexes of the devices that lead to other nodes or have this node's address.

        Also records the MTU of the underlay.
        """
        device = None if own_address is None else underlay.device_of(own_address)
        if own_address is None or device is None:
            return set()
        mtus = read_uplinks(self._netlink, own_address, device, other_nodes, tunnel)
        # Prefer the MTU of the node's own link, so that one node behind a VPN with a small MTU does not
        # disable IPv6 for all pods.
        self._underlay_mtu = mtus.get(device) or min(mtus.values(), default=self._underlay_mtu)
        return {device, *mtus}

    def _pod_mtu(self, own_address: Address | None) -> int:
        """
        Returns the MTU for pods and the tunnel, in bytes.

        Except in `direct` mode, it always leaves room for the VXLAN headers, because a node that joins later
        may need the tunnel.
        """
        if self._config.mtu is not None:
            return self._config.mtu
        overhead = (
            0 if self._config.mode == "direct" or own_address is None else OVERHEAD_BYTES[own_address.version]
        )
        return self._underlay_mtu - overhead

    def _ensure_tunnel(self, view: View, own_address: Address, mtu: int) -> tuple[int, TunnelPlan]:
        """Creates or updates the tunnel device, and returns its index and settings."""
        advertised_address = view.nodes.get(view.name)
        plan = TunnelPlan(
            node=own_address,
            advertised_address=advertised_address,
            mtu=mtu,
            vni=self._config.vni,
            port=self._config.port,
        )
        device, change = ensure_device(self._netlink, plan)
        if change:
            self._log(
                Report.info("tunnel-changed", what=change, node=str(own_address), port=plan.port, mtu=mtu)
            )
        return device, plan

    def _needed_sources(self, view: View, far_nodes: Collection[Address], hops: NextHops) -> dict[int, str]:
        """
        Returns the pool that should supply this node's tunnel address, for each IP version that needs one.

        Pools that the configuration lists by name are preferred, so that creating another pool does not
        change the node's address. A fully reserved range cannot supply new addresses. Its pool is used only
        if there is no other, and the node already has an address from that range.
        """
        named_first = sorted(view.pools, key=lambda pool: pool.name not in self._config.pools)
        fallback_pools: dict[int, str] = {}
        open_pools: dict[int, str] = {}
        if hops.tunnel:
            for pool in named_first:
                for prefix in pool.prefixes:
                    if prefix not in pool.reserved:
                        open_pools.setdefault(prefix.version, pool.name)
                    elif any(source in prefix for source in hops.sources.values()):
                        fallback_pools[prefix.version] = pool.name
        return {
            version: name
            for version, name in (fallback_pools | open_pools).items()
            if not all(hops.is_direct(node, version) for node in far_nodes)
        }

    def _report_unreachable(self, far_nodes: Collection[Address], hops: NextHops, tunnel_error: str) -> None:
        """
        Reports the nodes whose pods are unreachable, and the remedy.

        `tunnel_error` explains why the tunnel could not be created, and is empty if nothing failed.
        """
        report = None
        unreachable = [node for node in far_nodes if not hops.reaches(node, node.version)]
        if unreachable:
            why = (
                tunnel_error
                or "they are not on a network of this host, and routes.mode is direct: "
                'set mode = "auto" in [routes] on all nodes (Helm: podNetwork.mode)'
            )
            if hops.own is None:
                why = "this node's own address is not known: set routes.node_address"
            nodes = " ".join(sorted(map(str, unreachable)))
            report = LoggedProblem("nodes-unreachable", why, level=Level.ERROR, fields={"nodes": nodes})
        self._log.update("unreachable", report)


def _other_nodes(view: View) -> frozenset[Address]:
    return frozenset({node for name, node in view.nodes.items() if node is not None and name != view.name})


def _needs_tunnel(view: View, far_nodes: Collection[Address], tunnel: int) -> bool:
    # Routes to members whose address is unknown are kept, and they may need the tunnel.
    return bool(far_nodes) or (tunnel > 0 and None in view.nodes.values())


def _without_ipv6(view: View, why: str) -> View:
    """Returns the view without the pools' IPv6 ranges, so that IPv4 still works on a host without IPv6."""
    pools, unrouted = [], dict(view.unrouted)
    for pool in view.pools:
        prefixes = tuple(prefix for prefix in pool.prefixes if isinstance(prefix, IPv4Network))
        if prefixes != pool.prefixes:
            unrouted[pool.name] = f"its IPv6 addresses cannot be used, because {why}"
        if prefixes:
            pools.append(pool._replace(prefixes=prefixes))
    return replace(view, pools=tuple(pools), unrouted=unrouted)


def _pod_criteria(
    prefixes: Sequence[Prefix], nodes: Collection[Address | None], uplinks: Collection[int]
) -> Pods:
    """Returns criteria that match packets from pods but not from nodes, which arrive on `uplinks`."""
    pod_only = [
        prefix for prefix in prefixes if not any(node is not None and node in prefix for node in nodes)
    ]
    return Pods(
        tuple(pod_only), not any(socket.if_indextoname(uplink).startswith(POD_DEVICES) for uplink in uplinks)
    )


def _node_of(hop: Hop, peers: TunnelPeers | None) -> Address | None:
    """Returns the address of the node that a next hop leads to, or None for an unreachable route."""
    return hop.gateway if hop.gateway is None or peers is None else peers.node_behind(hop.gateway)
