"""
The `status`, `members`, `ring` and `pools` commands, which show the state of the cluster.

The *ring* maps each address range to the daemon that owns it. The API returns it as a list of *runs*, which
are ranges with a single owner.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING

import click

from weaveipam.cli.common import Failure, ask, common
from weaveipam.cli.completion import complete_network
from weaveipam.cli.health import show_status
from weaveipam.cli.output import Row, Table, emit
from weaveipam.cli.pool_usage import (
    cluster_rows,
    node_tables,
    read_cluster_counts,
    with_counts,
    without_name_pools,
)
from weaveipam.cli.quorum import peer_of, read_quorum
from weaveipam.cli.watch_and_wait import repeat_until, wait_options, watchable
from weaveipam.client import api

if TYPE_CHECKING:
    from weaveipam.client import responses

CLUSTER_POOL_COLUMNS = (
    "name family size used free cooling unreachable set_apart+ network+ ranges+ kind+ parent+ gateways+ "
    "excluded+ blocks+ disabled?"
)
MEMBER_COLUMNS = "name endpoint state seconds_in_state owned self incarnation+ closed? elector"
RING_COLUMNS = (
    "range size owner family network+ generation+ epoch+ author+ owner_incarnation+ author_incarnation+"
)
SHARE_COLUMNS = "owner network family owned percent owner_incarnation+"


@common(
    "weaveipam status",
    "weaveipam status -o json | jq .ready",
    "weaveipam status --wait",
)
@click.command()
@wait_options("the daemon is ready")
@watchable
def status(*, wait: bool, timeout: float) -> None:
    """
    Show the health of this daemon and its cluster.

    The first line is the verdict: OK, DEGRADED with the kinds of problems, NOT READY with the reason, or
    UNKNOWN if the cluster could not be checked. The verdict does not affect the exit status. Use weaveipam
    check --all for details, or to also search all allocations for duplicate IPs.

    The table shows this node's share of each pool, with one row per IP family. JSON and YAML output describe
    only this daemon.
    """
    document: responses.Status

    def attempt() -> str:
        nonlocal document
        document = ask(api.STATUS)
        return "" if document["ready"] else document["why_not_ready"]

    repeat_until(attempt, timeout if wait else 0)
    show_status(document)
    if wait and not document["ready"]:
        raise Failure(f"the daemon is not ready after {timeout:g} s: {document['why_not_ready']}")


@common(
    "weaveipam members",
    "weaveipam members -o json | jq -r '.[] | select(.state != \"alive\") | .name'",
)
@click.command()
@watchable
def members() -> None:
    """
    List the cluster's members, as seen by this daemon.

    ELECTOR marks the voting members. Pool changes, new nodes and removals need a quorum (a majority) of them.
    CLOSED marks a daemon whose removal has been agreed, but whose addresses have not yet been freed.
    If a member has not responded since this daemon started, its time counts from that start.

    You can also run this command as weaveipam nodes or weaveipam peers.
    """
    listed = ask(api.MEMBERS)
    electors = read_quorum(listed).electors
    document = [{**member, "elector": peer_of(member) in electors if electors else None} for member in listed]
    emit(document, Table(MEMBER_COLUMNS, document))


@common(
    "weaveipam ring",
    "weaveipam ring --network default --family 4 -o wide",
)
@click.command()
@click.option(
    "--network",
    metavar="NAME",
    shell_complete=complete_network,
    help="Show only this network. Default: all networks.",
)
@click.option("--family", type=click.Choice(["4", "6"]), help="Show only this IP family. Default: both.")
@watchable
def ring(network: str | None, family: str | None) -> None:
    """
    Show which daemon owns each address range.

    The second table shows each daemon's share of the addresses.
    """
    document = ask(api.ring(network, family))
    networks = {run["network"] for run in document}
    table = Table(RING_COLUMNS, document)
    if len(networks) > 1:  # two networks can have the same addresses
        table = Table(RING_COLUMNS.replace("network+", "network"), document)
    emit(document, table, Table(SHARE_COLUMNS, _shares(document)))


@common(
    "weaveipam pools",
    "weaveipam pools -o wide",
    "weaveipam pools --watch",
    "weaveipam pools -o json | jq '.[].cluster'",
)
@click.command()
@watchable
def pools() -> None:
    """
    List the pools and their cluster-wide usage.

    UNREACHABLE counts the addresses of daemons that are not responding. SIZE also includes gateways and
    reserved addresses, which -o wide shows as SET_APART. With -o wide, a second table shows the usage per
    node. When a node's FREE count drops below REFILL_BELOW, it requests more addresses from other nodes.

    In JSON and YAML output, the "cluster" field has the cluster-wide counts, and the other fields describe
    only this daemon.
    """
    listed = ask(api.POOLS)
    document = with_counts(listed, read_cluster_counts() if listed else [])
    shown = without_name_pools(document)
    emit(document, Table(CLUSTER_POOL_COLUMNS, cluster_rows(shown)), *node_tables(shown))


def _shares(runs: Iterable[responses.Run]) -> list[Row]:
    """Returns one row for each daemon's share of each network and IP family, given the ring's ranges."""
    owned: Counter[tuple[str, int, str, str]] = Counter()
    sizes: Counter[tuple[str, int]] = Counter()
    for run in runs:
        owned[run["network"], run["family"], run["owner"], run["owner_incarnation"]] += run["size"]
        sizes[run["network"], run["family"]] += run["size"]
    return [
        {
            "owner": owner,
            "owner_incarnation": incarnation,
            "network": network,
            "family": family,
            "owned": size,
            "percent": 100 * size / sizes[network, family],
        }
        for (network, family, owner, incarnation), size in sorted(owned.items())
    ]
