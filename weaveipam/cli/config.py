"""The `config` and `reload` commands, which show and reload the daemon's configuration."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from weaveipam.cli.common import Failure, ask, ask_with_consensus, common, format_flag
from weaveipam.cli.flags import timeout_option
from weaveipam.cli.output import Row, Table, emit
from weaveipam.cli.pool import warn_about_pools
from weaveipam.client import api

if TYPE_CHECKING:
    from weaveipam.client import responses

OPTION_COLUMNS = "option value source where+"
POOL_COLUMNS = "name outcome detail"
CHANGE_COLUMNS = "pool key before after"


@common(
    "weaveipam config",
    "weaveipam config > config.toml && weaveipam agent --config config.toml --check-config",
    "weaveipam config -o json | jq .options.join",
    "weaveipam config -o wide",
)
@click.command()
def config() -> None:
    """
    Print the running daemon's effective configuration.

    The output is TOML that you can pass to agent --config. A comment shows where each setting comes from: a
    flag, an environment variable, the file, or the default. The pools are those currently in effect.
    Encryption keys are never shown.
    """
    document = ask(api.CONFIG)
    if format_flag() is None:
        from weaveipam.config.toml_writer import toml_text  # noqa: PLC0415 - slow to import

        print(toml_text(_origins(document), document["pools"], _pools_comment(document)), end="")
        return
    rows = [{"option": key, **option} for key, option in document["options"].items() if key != "pool"]
    emit(document, Table(OPTION_COLUMNS, rows))


@common(
    "weaveipam reload --dry-run",
    "weaveipam reload",
    "weaveipam reload --timeout 600",
    "systemctl reload weaveipam",
)
@click.command()
@timeout_option(
    15.0, "Seconds to wait for consensus on pool changes. Pools that time out are left unchanged."
)
@click.option("--dry-run", is_flag=True, help="Show which settings would change, without applying them.")
def reload(*, timeout: float, dry_run: bool) -> None:
    """
    Reload the daemon's configuration.

    The daemon applies the settings that it can change while running, and lists those that require a restart.
    If the configuration is invalid, the command lists all errors and changes nothing. Pools in the file are
    created or updated for the whole cluster. Pools that are not in the file are left unchanged, as are pool
    settings that the file has never specified.
    """
    document = ask_with_consensus(api.reload(dry_run=dry_run, wait_s=timeout))
    facts = {"taken over": document["applied"], "after a restart": document["restart"]}
    tables = [Table(POOL_COLUMNS, document["pools"])]
    if dry_run:
        tables.append(Table(CHANGE_COLUMNS, _change_rows(document)))
    emit(document, *tables, facts=facts)
    if not dry_run and (names := {pool["name"] for pool in document["pools"]}):
        warn_about_pools(lambda: (pool for pool in ask(api.POOLS) if pool["name"] in names))
    refused = [
        f"pool {pool['name']}: {pool['detail']}" for pool in document["pools"] if pool["outcome"] == "refused"
    ]
    if refused:
        raise Failure(*refused)


def _change_rows(document: responses.Reload) -> list[Row]:
    """Returns one row for each setting that a reload would change: first the options, then the pools."""
    pools = ({"pool": pool["name"], **change} for pool in document["pools"] for change in pool["changes"])
    return [*document["options"], *pools]


def _origins(document: responses.Configuration) -> dict[str, tuple[object, str]]:
    """Maps the name of each option to its value and a description of where the value comes from."""
    from weaveipam.config.config import OPTIONS  # noqa: PLC0415 - slow to import

    origins = {}
    for option in OPTIONS.values():
        shown = document["options"].get(option.key)
        if shown is not None and option.kind != "pools":
            restart_note = (
                "; has a new value that needs a restart" if option.key in document["restart"] else ""
            )
            origins[option.key] = (shown["value"], (shown["where"] or "default") + restart_note)
    return origins


def _pools_comment(document: responses.Configuration) -> str:
    """Returns the comment that introduces the pools in the TOML output."""
    if document["formed"]:
        return "The pools of the cluster."
    return "There is no cluster yet. These pools are configured here."
