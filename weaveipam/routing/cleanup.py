"""Removes everything that the routes process has installed on this host, under any configuration."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from weaveipam.client.errors import DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.config.routes import RoutesConfig
from weaveipam.routing.check import forward_watch
from weaveipam.routing.firewall.reconciler import remove_rules
from weaveipam.routing.kernel.iptables import IptablesError
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.nft_schema import INET
from weaveipam.routing.kernel.own_table import OwnTable
from weaveipam.routing.pods import pod_routes, tunnel_filter
from weaveipam.routing.pods.route_table import RouteMark, delete_route, marked_tables, read_routes
from weaveipam.routing.pods.tunnel import delete_device
from weaveipam.routing.pods.tunnel_addresses import key_of
from weaveipam.routing.policies import messages as policy_messages
from weaveipam.routing.services.driver.interface_holder import remove_all
from weaveipam.routing.services.driver.responder import remove_responder
from weaveipam.routing.state import mark_removed


def undo(config: RoutesConfig) -> Iterator[str]:
    """
    Removes routes, devices, firewall rules, and tunnel and Service addresses. Yields a message for each step.

    Raises:
        OSError: the kernel rejects a change. The steps that were already yielded remain done.
    """
    yield from undo_kernel(config)
    Path(config.socket).with_name(pod_routes.NAME).unlink(missing_ok=True)
    mark_removed(config.socket)
    yield from _release_tunnel_addresses(RoutesClient(config.socket))


def undo_kernel(config: RoutesConfig) -> Iterator[str]:
    """Cleans up the kernel like `undo`, but releases no allocations, so it works without a daemon."""
    with Netlink() as netlink:
        for table in marked_tables(netlink, config.protocol):
            mark = RouteMark(config.protocol, config.metric, table)
            present = read_routes(netlink, mark, 0)
            requests = [
                delete_route(installed.prefix, mark._replace(metric=installed.metric))
                for installed in present
            ]
            errors = [error for error in netlink.change(requests) if error is not None]
            if errors:
                raise errors[0]
            yield f"removed {len(present)} routes from table {table}"
        if delete_device(netlink):
            yield "removed the tunnel"
        yield from remove_all(netlink)
        yield from remove_responder(netlink)
    for name in (tunnel_filter.TABLE, policy_messages.TABLE, forward_watch.TABLE):
        if OwnTable(INET, name).remove():
            yield f"removed the nftables table {name}"
    try:
        if names := remove_rules():
            yield f"removed the iptables chains {', '.join(sorted(set(names)))}"
    except IptablesError as error:
        yield f"cannot list the iptables rules: {error}"


def _release_tunnel_addresses(client: RoutesClient) -> Iterator[str]:
    """Releases the allocations of this node's tunnel addresses, if the daemon is reachable."""
    try:
        name = client.status()["name"]
        for version in (4, 6):
            if released := client.release(key_of(name, version)):
                yield f"released {released.addresses[0].address}"
    except DaemonError as error:
        yield f"this node's address in the tunnel was not released: {error}"
