"""The `weaveipam network` commands, which create, delete and list networks."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from weaveipam.cli.common import ask, ask_with_consensus, common, consensus_timeout_option
from weaveipam.cli.completion import complete_network
from weaveipam.cli.output import Table, emit
from weaveipam.client import api

if TYPE_CHECKING:
    from weaveipam.client import responses

COLUMNS = "name pools families size owned used"
CHANGED_COLUMNS = "name exists"


@common()
@click.group()
def network() -> None:
    """
    Create, delete and list networks.

    A network is an independent address space, like a VRF, so pools in different networks can overlap. The
    network `default` always exists. Changes require a quorum of the electors (voting members).
    """


@common("weaveipam network create red")
@network.command()
@click.argument("name", metavar="NAME")
@consensus_timeout_option
def create(*, name: str, timeout: float) -> None:
    """Create a network. The command succeeds even if the network already exists."""
    _show(ask_with_consensus(api.create_network(name, timeout)))


@common("weaveipam network delete red")
@network.command()
@click.argument("name", metavar="NAME", shell_complete=complete_network)
@consensus_timeout_option
def delete(*, name: str, timeout: float) -> None:
    """Delete a network that has no pools. The command succeeds even if the network does not exist."""
    _show(ask_with_consensus(api.delete_network(name, timeout)))


@common("weaveipam network list", "weaveipam network list -o json")
@network.command("list")
def networks() -> None:
    """
    List the networks and their pools.

    SIZE counts addresses in the whole cluster, whereas OWNED and USED count only this daemon's addresses.
    """
    document = ask(api.NETWORKS)
    emit(document, Table(COLUMNS, document))


def _show(document: responses.NetworkChanged) -> None:
    emit(document, Table(CHANGED_COLUMNS, [document]))
