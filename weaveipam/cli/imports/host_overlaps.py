"""Warns before an import about pod pools whose routes would cut this host off from a network that it uses."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from ipaddress import ip_address

from weaveipam.cli.common import ask, note
from weaveipam.client import api
from weaveipam.integrations.migration.cluster import SourcePool
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import Address
from weaveipam.routing.pods.overlaps import Surroundings
from weaveipam.routing.pods.prefixes import prefix_of
from weaveipam.routing.pods.underlay import read_underlay

_REMEDY = "If pods use it, keep the old pod network, and use a live migration to move them to another range"


def warn_about_overlaps(pools: Iterable[SourcePool]) -> None:
    """Prints what `weaveipam routes` would report on this host about the pools, which must be CIDRs."""
    nodes = list(_node_addresses())
    try:
        with Netlink() as netlink:
            underlay = read_underlay(netlink, None, 0)
    except OSError as error:
        note(f"warning: cannot check whether the pools overlap this host's networks: {error}")
        return
    surroundings = Surroundings(underlay, nodes, nodes)  # any node may be the one that refuses a range
    for pool in pools:
        prefix = prefix_of(pool.family, pool.range)
        if why := surroundings.why_refused(prefix, is_named=True):
            note(f"warning: pool {pool.name}: {why}. It will not be routed. {_REMEDY}")
        elif why := surroundings.describe_overlap(prefix):
            note(f"warning: pool {pool.name}: {why}. Otherwise the pool needs another range. {_REMEDY}")


def _node_addresses() -> Iterator[Address]:
    for member in ask(api.MEMBERS):
        with suppress(ValueError):  # the endpoint is unknown, or has a hostname
            yield ip_address(member["endpoint"].rpartition(":")[0].strip("[]"))
