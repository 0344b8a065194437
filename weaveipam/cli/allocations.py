"""
The `allocations` and `lookup` commands, and the allocation tables that other commands also print.

The `*_COLUMNS` constants use the notation of `output.Table`, in which `+` and `?` mark optional columns.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Literal

import click

from ring.address import Family, format_address, parse_address, parse_range
from weaveipam.cli.cluster_requests import ask_cluster, stream_cluster
from weaveipam.cli.common import (
    Failure,
    ask,
    common,
    note,
    output_format,
    reads_bundle,
    require_nonempty,
    stream_list,
)
from weaveipam.cli.completion import complete_key, complete_member, complete_network, complete_pool
from weaveipam.cli.listing_output import emit_list
from weaveipam.cli.output import Row, Table, emit, printable
from weaveipam.cli.watch_and_wait import watchable
from weaveipam.client import api
from weaveipam.core.protocol.keys import user_of, workload_name
from weaveipam.core.protocol.wording import NAMED_MAX

if TYPE_CHECKING:
    from weaveipam.client import responses

ALLOCATION_COLUMNS = (
    "key range pool network prefix_length gateway node? durable+ ttl+ expires_at+ since+ labels?"
)
LIST_COLUMNS = (
    "range pod_or_key node? since pool key+ network+ prefix_length+ gateway+ durable+ ttl+ expires_at+ "
    "labels+"
)
"""The columns for a list of allocations that can belong to different pods or keys."""
FREE_COLUMNS = "range key? pool owner owner_incarnation+"
"""The columns for an address that is not in use."""
SPECIAL_USES: Mapping[Literal["gateways", "excluded"], str] = {
    "gateways": "as the gateway of its pool",
    "excluded": "no, and its pool never allocates it",
}
"""The "in use" text for an unallocated gateway or excluded address, by the pool field that lists it."""
USE_UNKNOWN = "unknown, because a member that may have it is not responding"
"""The "in use" text for an address that was not found, if some members did not respond."""


@common(
    "weaveipam allocations",
    "weaveipam allocations --pool pods -o json",
    "weaveipam allocations --all --namespace db",
    "weaveipam allocations --node node-2",
)
@click.command()
@click.option(
    "--pool", metavar="NAME", shell_complete=complete_pool, help="List only allocations from this pool."
)
@click.option("--namespace", metavar="NAME", help="List only pods in this Kubernetes namespace.")
@click.option(
    "--node", metavar="NAME", shell_complete=complete_member, help="List the allocations of this node."
)
@click.option("--all", "everywhere", is_flag=True, help="List the allocations of all daemons.")
@watchable
def allocations(*, pool: str | None, namespace: str | None, node: str | None, everywhere: bool) -> None:
    """
    List the allocations of this daemon, another daemon, or the whole cluster.

    With --all or --node, each entry includes the name of its node.
    """
    if everywhere and node is not None:
        raise click.UsageError("use either --all or --node")
    if everywhere or node is not None:
        entries = stream_cluster(api.cluster_allocations(pool=pool, namespace=namespace, node=node))
    else:
        entries = stream_list(api.allocations(pool).filtering(namespace=namespace))
        if namespace is not None:
            entries = (entry for entry in entries if entry["labels"].get("namespace") == namespace)
    emit_list(entries, lambda batch: Table(LIST_COLUMNS, list(allocation_rows(batch))))


@common(
    "weaveipam lookup 10.32.0.7",
    "weaveipam lookup db/web-0",
    "weaveipam lookup cni/pods/4f2a/eth0",
)
@click.command()
@click.argument(
    "subject", metavar="ADDRESS-or-KEY-or-POD", shell_complete=complete_key, callback=require_nonempty
)
@click.option(
    "--network",
    metavar="NAME",
    shell_complete=complete_network,
    help="The network to search. Default: the default network for an address, and all networks for a key or "
    "pod.",
)
@watchable
def lookup(subject: str, network: str | None) -> None:
    """
    Look up an allocation by address, key, pod or Service.

    Specify a pod, Service or claim as NAMESPACE/NAME, and a Docker or Podman container by its name. The
    command searches all daemons. For a Service, NODE is the node that announces the address. If the address
    is not allocated, the command shows which daemon owns it.
    """
    document = ask_cluster(api.lookup(subject, network))
    if document["found"]:
        owner = {"owner": document["owner"], "owner_incarnation": document["owner_incarnation"]}
        rows = [{**row, **owner} for allocation in document["found"] for row in user_rows(allocation)]
        emit(document, Table(f"{LIST_COLUMNS} owner+ owner_incarnation+", rows))
    elif document["pool"] is None:
        who = "no member that responded" if document["unanswered"] else "no member"
        raise Failure(f"not-found: {who} has {_describe_not_found(subject)}")
    else:
        address = parse_address(subject)
        in_use = USE_UNKNOWN if document["unanswered"] else "no"
        facts = {"in use": _describe_special_use(document["pool"], address) or in_use}
        row = {**document, "range": format_address(*address)}
        emit(document, Table(FREE_COLUMNS, [row]), facts=facts)
    point_to_describe(subject)


def point_to_describe(*arguments: str) -> None:
    """Names the command that shows more, but only to a person who reads a table on a terminal."""
    if sys.stdout.isatty() and output_format() in ("table", "wide") and not reads_bundle():
        note(f"to see more, run: {printable(shlex.join(['weaveipam', 'describe', *arguments]))}")


def _describe_special_use(name: str, address: tuple[Family, int]) -> str | None:
    """Returns the `SPECIAL_USES` text for an address in the pool `name`, or None if it can be allocated."""
    pools = ask(api.pools_named(name))
    for field, use in SPECIAL_USES.items():
        ranges = [parse_range(text) for pool in pools for text in pool[field]]
        if any(family is address[0] and address[1] in addresses for family, addresses in ranges):
            return use
    return None


def _describe_not_found(subject: str) -> str:
    """Describes a key or pod that was not found, and suggests a command to try instead."""
    address = _extract_address(subject)
    if address is not None:
        return f"a key {subject}. To look up the address: weaveipam lookup {address}"
    quoted = shlex.quote(subject)
    if "/" not in subject:
        return f"a key or container {subject}. To search all names: weaveipam describe {quoted}"
    return f"a key, pod or Service {subject}. To see why: weaveipam describe {quoted}"


def _extract_address(subject: str) -> str | None:
    """Extracts the address from text such as `10.32.0.7/16` or `[fd00::7]`. Returns None if there is none."""
    try:
        return format_address(*parse_address(subject.partition("/")[0].strip("[]")))
    except ValueError:
        return None


def allocation_table(allocations: Iterable[responses.Allocation]) -> Table:
    """Returns a table of allocations, with one row for each address."""
    return Table(ALLOCATION_COLUMNS, list(allocation_rows(allocations)))


def allocation_rows(allocations: Iterable[responses.Allocation]) -> Iterator[Row]:
    """Yields one row for each address, which combines its fields with those of its allocation."""
    for allocation in allocations:
        name = workload_name(allocation["key"], allocation["labels"])
        for address in allocation["addresses"]:
            yield {**allocation, "pod_or_key": name, **address}


def user_rows(allocation: responses.Allocation) -> list[Row]:
    """Returns an allocation's rows, in which Services have their names and their announcing nodes."""
    user, cells = user_of(allocation["key"], allocation["labels"]), dict[str, object]()
    if user.kind == "service" or "services" in allocation:
        cells["pod_or_key"] = allocation.get("services") or user.name
    if "announced_by" in allocation:
        nodes = allocation["announced_by"]
        # An empty cell would hide the column.
        cells["node"] = [*nodes[:NAMED_MAX], "..."] if nodes[NAMED_MAX:] else nodes or "-"
    return [{**row, **cells} for row in allocation_rows([allocation])]
