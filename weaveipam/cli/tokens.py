"""The `weaveipam token` commands, which manage the tokens for the HTTP API."""

from __future__ import annotations

import click

from weaveipam.cli.common import ask, common, format_flag
from weaveipam.cli.completion import complete_pool
from weaveipam.cli.output import Table, emit
from weaveipam.client import api

COLUMNS = "name scope pools created"


@common(remote=False)
@click.group()
def token() -> None:
    """
    Create, list and revoke API tokens for remote clients.

    A token is valid only on the --http port of the daemon that created it.
    """


@common(
    "weaveipam token create grafana --read-only",
    "weaveipam token create ci --pool vms > ci.token",
    remote=False,
)
@token.command()
@click.argument("name", metavar="NAME")
@click.option("--read-only", is_flag=True, help="Grant read-only access to everything.")
@click.option(
    "--pool",
    "pools",
    metavar="NAME",
    multiple=True,
    shell_complete=complete_pool,
    help="Grant read access, and permission to allocate and release in this pool. Can be repeated.",
)
def create(*, name: str, read_only: bool, pools: tuple[str, ...]) -> None:
    """Create and print a token. It is shown only once, because the daemon stores only its hash."""
    if read_only == bool(pools):
        raise click.UsageError("use either --read-only or --pool NAME")
    document = ask(api.create_token(name, pools))
    if format_flag() is None:
        print(document["token"])
    else:
        emit(document, Table(f"{COLUMNS} token", [document]))


@common("weaveipam token list", remote=False)
@token.command("list")
def tokens() -> None:
    """List the names and scopes of the tokens."""
    document = ask(api.TOKENS)
    emit(document, Table(COLUMNS, document))


@common("weaveipam token revoke ci", remote=False)
@token.command()
@click.argument("name", metavar="NAME")
def revoke(*, name: str) -> None:
    """Revoke a token immediately, and list the remaining tokens. Its allocations are kept."""
    document = ask(api.revoke_token(name))
    emit(document, Table(COLUMNS, document))
