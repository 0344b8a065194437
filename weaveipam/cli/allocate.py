"""The `allocate`, `claim` and `release` commands."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Unpack

import click

from weaveipam.cli.allocations import allocation_table
from weaveipam.cli.cluster_requests import ask_cluster
from weaveipam.cli.common import (
    Failure,
    Refused,
    Unreachable,
    ask,
    common,
    note,
    parse_duration,
    require_nonempty,
)
from weaveipam.cli.completion import complete_key, complete_member, complete_network, complete_pool
from weaveipam.cli.output import emit
from weaveipam.client import api
from weaveipam.client.silent_members import advice_for, names_of
from weaveipam.core.protocol.keys import workload_name
from weaveipam.core.protocol.refusals import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK

if TYPE_CHECKING:
    from weaveipam.client import responses

_key = click.option(
    "--key",
    metavar="KEY",
    required=True,
    help="An ID of your choice for the allocation, such as web-1 (1 to 512 bytes of UTF-8).",
)
_network = click.option(
    "--network", metavar="NAME", shell_complete=complete_network, help="The network to use. Default: default."
)
_kind = click.option(
    "--kind",
    metavar="KIND",
    help="What the address is for, in nested pools: aggregate, network, pool or loopback.",
)
_durable = click.option(
    "--durable/--no-durable",
    default=None,
    help="Whether the allocation survives a power failure and the loss of this host. Default: durable, "
    "unless it has a --ttl.",
)
_ttl = click.option(
    "--ttl",
    type=parse_duration,
    metavar="TIME",
    help="Release the allocation after this duration (90s, 15m, 1h, 2d), unless you renew it by repeating "
    "the request. Default: never.",
)


@common(
    "weaveipam allocate --key web-1",
    "weaveipam allocate --key web-1 --family dual --pool pods -o json",
    "weaveipam allocate --key router --prefix-length 28",
    "weaveipam allocate --key vm-7 --selector 'zone in (a, b)' --name db-0",
    "weaveipam allocate --key job-3 --ttl 1h",
    "weaveipam allocate --key vm-7 --sticky",
    "weaveipam allocate --key database --cluster-key",
)
@click.command()
@_key
@_network
@click.option(
    "--pool",
    "pools",
    metavar="NAME",
    shell_complete=complete_pool,
    multiple=True,
    help="Allocate from this pool. If repeated, the first pool with a free address is used. Default: any "
    "pool whose selectors match the request.",
)
@click.option(
    "--selector",
    metavar="EXPR",
    help="Allocate from pools that match this label selector, such as 'zone=a,!gpu'.",
)
@click.option("--fallback", is_flag=True, help="Fall back to other pools if the selected pools are full.")
@_kind
@click.option(
    "--index",
    type=click.IntRange(0),
    metavar="I",
    help="Allocate the address at this position in the pool, counting from 0.",
)
@click.option(
    "--name",
    metavar="NAME",
    help="Request the address that is preallocated or kept for this name. Several keys can use the same "
    "name.",
)
@click.option(
    "--sticky",
    is_flag=True,
    help="Keep the address after release, so that the same name or key gets it again on any node.",
)
@click.option(
    "--cluster-key",
    is_flag=True,
    help="Make the key cluster-wide, so that it refers to the same allocation on every daemon.",
)
@click.option(
    "--family",
    type=click.Choice(["4", "6", "dual"]),
    help="IP family. Default: 4 if the pools have IPv4 addresses, otherwise 6.",
)
@click.option(
    "--prefix-length",
    type=int,
    metavar="L",
    help="Allocate a CIDR block with this prefix length instead of a single address.",
)
@_durable
@_ttl
def allocate(*, pools: tuple[str, ...], family: str | None, **options: Unpack[api.AllocationOptions]) -> None:
    """
    Allocate addresses for a key.

    The command is idempotent: if the key already has an allocation, it prints the same addresses.
    """
    api_family = int(family) if family in {"4", "6"} else family
    _allocate({**options, "pools": list(pools) or None, "family": api_family})


@common(
    "weaveipam claim --key gateway 10.32.0.1",
    "weaveipam claim --key dns fd00:32::53",
)
@click.command()
@click.argument("address", metavar="ADDRESS")
@_key
@_network
@_kind
@_durable
@_ttl
def claim(**body: Unpack[api.AllocationRequest]) -> None:
    """Allocate a specific address (a static IP)."""
    _allocate(body)


@common(
    "weaveipam release --key web-1",
    "weaveipam release --address 10.32.0.7",
    "weaveipam release --key web-1 --node node-2",
    "weaveipam release --key name/vm-7  # free the address of a sticky name",
)
@click.command()
@click.option(
    "--key",
    metavar="KEY",
    callback=require_nonempty,
    shell_complete=complete_key,
    help="Release the addresses of this key.",
)
@click.option(
    "--address",
    metavar="A",
    callback=require_nonempty,
    help="Release this address and all others in the same allocation.",
)
@_network
@click.option(
    "--node",
    metavar="NAME",
    shell_complete=complete_member,
    help="Release the allocation on this node. Default: the daemon that you are connected to.",
)
def release(*, key: str | None, address: str | None, network: str | None, node: str | None) -> None:
    """
    Release an allocation by key or by address.

    First make sure that no pod or machine uses the addresses, because it would keep them while they are
    assigned again as duplicate IPs. To free a pod's addresses, delete the pod instead. If a pod may still be
    running, the command prints a warning, but releases its addresses anyway.

    The command succeeds even if nothing is allocated. A cluster-wide key or an idle sticky name is released
    on whichever daemon holds it, and the command fails if that daemon does not respond, or if the name is in
    use. If any other allocation is on another daemon, the command prints how to release it there.
    """
    if (key is None) == (address is None):
        raise click.UsageError("use either --key or --address")
    if node is None:
        document = _release_locally(key, address, network)
    else:
        document = response = ask(api.release_at(node, key, network, address))
        _require_responses(response)
    for warning in document.get("warnings", ()):
        note(f"warning: {warning}")
    if document["released"]:
        emit(document, allocation_table(document["released"]))
    else:
        emit(document, facts={"released": "nothing"})


def _require_responses(document: responses.ClusterReleased) -> None:
    """Raises `Failure` if some member did not respond to a cluster-wide request."""
    if silent := document["unanswered"]:
        raise Failure(
            f"no response from {names_of(silent)}. Repeat the command when it is reachable",
            advice_for(silent),
        )


def _release_key(key: str, network: str | None) -> responses.Released:
    """
    Releases a key on the local daemon, or else the cluster-wide key or idle name on whichever daemon has it.

    Raises:
        Failure: nothing was released, and a member that may hold the key did not respond.
    """
    response = ask(api.release_cluster_key(key, network))
    if not response["released"]:
        _require_responses(response)
    document: responses.Released = {"released": response["released"]}
    if "warnings" in response:
        document["warnings"] = response["warnings"]
    return document


def _release_locally(key: str | None, address: str | None, network: str | None) -> responses.Released:
    """
    Releases a key or an address through the local daemon, and returns the daemon's response.

    If there is nothing to release, this prints which other daemons have the allocation.
    """
    try:
        document = ask(api.release(None, network, address)) if key is None else _release_key(key, network)
    except Refused as refused:
        if refused.reason == Reason.NOT_OWNER:
            _report_holders(key, address, network)
        raise
    if not document["released"]:
        _report_holders(key, address, network)
    return document


def _report_holders(key: str | None, address: str | None, network: str | None) -> None:
    """Prints the command that releases the key or address, for each daemon that has it."""
    subject = key or address or ""
    try:
        document = ask_cluster(api.lookup(subject, network))
    except (Refused, Unreachable):
        return  # no pool contains the address, or the daemon cannot query the cluster right now
    for allocation in document["found"]:
        if key not in {None, allocation["key"], workload_name(allocation["key"], allocation["labels"])}:
            continue  # the key looks like an address, and that address belongs to a different key
        # Suggest the key that was found, because a pod has a separate key for each interface.
        subject_options = ["--address", subject] if key is None else ["--key", allocation["key"]]
        location_options = ["--node", allocation["node"]]
        if network is not None or allocation["network"] != DEFAULT_NETWORK:
            location_options += ["--network", allocation["network"]]
        command = shlex.join(["weaveipam", "release", *subject_options, *location_options])
        note(f"{allocation['node']} has {subject}. If it is no longer used, release it there: {command}")


def _allocate(body: api.AllocationRequest) -> None:
    document = ask(api.allocate(body))
    emit(document, allocation_table([document]))
