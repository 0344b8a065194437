"""The `weaveipam pool` commands, which create, change, delete and show a pool."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import click

from weaveipam.cli.allocations import point_to_describe
from weaveipam.cli.common import (
    Failure,
    Refused,
    ask,
    ask_with_consensus,
    common,
    consensus_timeout_option,
    note,
)
from weaveipam.cli.completion import complete_network, complete_pool
from weaveipam.cli.output import Table, emit
from weaveipam.cli.pool_flags import CLEARABLE, pool_options, table_of_options
from weaveipam.cli.pool_usage import POOL_COLUMNS, cluster_rows, node_tables, read_cluster_counts, with_counts
from weaveipam.cli.status import pools
from weaveipam.client import api
from weaveipam.config.pool_warnings import ignored_settings, node_in_pool

if TYPE_CHECKING:
    from weaveipam.client import responses

COLUMNS = "name network ranges gateways excluded+ disabled kind+"

_drain = click.option(
    "--drain",
    is_flag=True,
    help="Stop allocating the addresses that are being removed, and wait until they are released.",
)


@common()
@click.group()
def pool() -> None:
    """
    Create, change, delete and list pools.

    Changes require a quorum of the electors (voting members). If a change removes addresses from a pool, the
    daemons that own those addresses must also agree.
    """


pool.add_command(pools, "list")


@common(
    "weaveipam pool create blue --range 10.64.0.0/16",
    "weaveipam pool create edge --range 192.0.2.10-192.0.2.90 --prefix-length 24 --gateway 192.0.2.1",
    "weaveipam pool create web --range 10.65.0.0/24 --route 10.0.0.0/8=10.65.0.1 --pod-selector app=web",
    "weaveipam pool create red --file red.toml",
    "weaveipam pool create lan --range 10.33.0.0/24 --services layer2",
    "weaveipam pool create racks --range 10.50.0.0/16 --kind aggregate",
    "weaveipam pool create rack-7 --range /26 --parent racks --manual  # any free /26 in racks",
)
@pool.command()
@click.argument("name", metavar="NAME")
@pool_options
@click.option(
    "--parent",
    metavar="P",
    shell_complete=complete_pool,
    help="With --range /L, take a free block from this parent pool.",
)
@click.option(
    "--selector",
    metavar="S",
    help="With --range /L, choose the parent pool by label selector, such as purpose=racks.",
)
@click.option(
    "--network",
    metavar="N",
    shell_complete=complete_network,
    help="The network of the pool. Default: default.",
)
@click.option("--disabled", is_flag=True, help="Create the pool in the disabled state.")
@consensus_timeout_option
def create(
    *,
    name: str,
    parent: str | None,
    selector: str | None,
    network: str | None,
    disabled: bool,
    timeout: float,
    **options: object,
) -> None:
    """Create a pool. It is safe to repeat the command."""
    table = table_of_options(name, options)
    if table.keys() == {"name"} or ("ranges" not in table and options["file"] is None):
        raise click.UsageError("add a --range, or a --file that has ranges")
    more = {"parent": parent, "selector": selector, "network": network, "disabled": disabled}
    table |= {key: value for key, value in more.items() if value}
    _change(api.create_pool(table, timeout))


@common(
    "weaveipam pool change blue --add-range 10.65.0.0/16",
    "weaveipam pool change blue --add-exclude 10.64.0.10-10.64.0.19",
    "weaveipam pool change blue --limit 200 --label zone=a",
    "weaveipam pool change blue --clear gateway --label zone-",
    "weaveipam pool change blue --range 10.64.0.0/17 --gateway 10.64.0.1 --drain --timeout 3600",
    "weaveipam pool show blue -o json | jq .definition > blue.json  # then edit the file",
    "weaveipam pool change blue --file blue.json",
)
@pool.command()
@click.argument("name", metavar="NAME", shell_complete=complete_pool)
@pool_options
@click.option(
    "--add-range",
    "add_ranges",
    metavar="R",
    multiple=True,
    help="Add a range, and keep the existing ones. Options such as --gateway then apply only to that range.",
)
@click.option("--add-exclude", metavar="R", multiple=True, help="Exclude these addresses too.")
@click.option("--add-reserve", metavar="R", multiple=True, help="Reserve these addresses too.")
@click.option(
    "--clear",
    metavar="KEY",
    type=click.Choice(CLEARABLE),
    multiple=True,
    help="Reset a setting to its default. KEY is one of " + ", ".join(CLEARABLE) + ".",
)
@click.option(
    "--free-addresses",
    is_flag=True,
    help="Allow the change to free excluded or reserved addresses, or a gateway, so that any client can get "
    "them.",
)
@_drain
@consensus_timeout_option
def change(
    *, name: str, clear: tuple[str, ...], free_addresses: bool, drain: bool, timeout: float, **options: object
) -> None:
    """
    Change the settings of a pool.

    An option replaces the previous value for all ranges of the pool, so --range, --exclude and --reserve
    replace whole lists. To append to a list, use --add-range, --add-exclude or --add-reserve. Labels and
    preallocations are added to the existing ones; remove them with --label K- and --preallocate NAME=. With
    --range, specify all ranges and their options. With --file, the file and the options replace the entire
    pool definition. If the pool is in a configuration file, make the same change there, because a reload
    can undo it.

    You cannot remove addresses that are in use. A change that would free an excluded or reserved address, or
    a gateway, is rejected unless you add --free-addresses, or reset that setting with --clear.
    """
    is_replacement = options["file"] is not None
    additions = {key: options[key] for key in ("add_ranges", "add_exclude", "add_reserve") if options[key]}
    if additions and is_replacement:
        raise click.UsageError("--file replaces the whole pool, so add the addresses to the file instead")
    table = table_of_options(name, options) | dict.fromkeys(clear) | additions
    if len(table) == 1 and not is_replacement:
        raise click.UsageError("add an option that changes the pool")
    _change(
        api.change_pool(
            name, table, timeout, replace=is_replacement, drain=drain, free_addresses=free_addresses
        )
    )


@common("weaveipam pool delete blue", "weaveipam pool delete blue --drain --timeout 3600")
@pool.command()
@click.argument("name", metavar="NAME", shell_complete=complete_pool)
@_drain
@consensus_timeout_option
def delete(*, name: str, drain: bool, timeout: float) -> None:
    """Delete a pool that is not in use. The command succeeds even if the pool does not exist."""
    _change(api.delete_pool(name, timeout, drain=drain))


@common("weaveipam pool disable blue")
@pool.command()
@click.argument("name", metavar="NAME", shell_complete=complete_pool)
@consensus_timeout_option
def disable(*, name: str, timeout: float) -> None:
    """Stop allocating from a pool. Existing allocations are kept."""
    _change(api.switch_pool(name, timeout, enabled=False))


@common("weaveipam pool enable blue")
@pool.command()
@click.argument("name", metavar="NAME", shell_complete=complete_pool)
@consensus_timeout_option
def enable(*, name: str, timeout: float) -> None:
    """Resume allocating from a disabled pool."""
    _change(api.switch_pool(name, timeout, enabled=True))


@common("weaveipam pool show blue", "weaveipam pool show blue -o json | jq .definition")
@pool.command()
@click.argument("name", metavar="NAME", shell_complete=complete_pool)
def show(*, name: str) -> None:
    """
    Show a pool and its cluster-wide usage.

    The table has one row per IP family. OWNED counts the addresses of all daemons that responded, and
    UNREACHABLE counts the rest. With -o wide, a second table shows the usage per node.

    In JSON and YAML output, the "cluster" field has the cluster-wide counts, and the other fields describe
    only this daemon.
    """
    matches = ask(api.pools_named(name))
    if not matches:
        raise Failure(f"no-such-pool: there is no pool {name}. To list the pools: weaveipam pools")
    counted = with_counts(matches, read_cluster_counts(name))
    emit(counted[0], Table(POOL_COLUMNS, cluster_rows(counted)), *node_tables(counted))
    point_to_describe("pool", name)


def _change(call: api.Call[responses.PoolChanged]) -> None:
    """Sends a pool change, waits for the decision, and prints the resulting pool."""
    document = ask_with_consensus(call)
    pool = document["pool"]
    emit(document, Table(COLUMNS, [] if pool is None else [pool]))
    warnings = document.get("warnings", ())
    for warning in warnings:
        note(f"warning: {warning}")
    if pool is not None:
        warn_about_pools(lambda: [pool], printed=warnings)


def warn_about_pools(
    changed: Callable[[], Iterable[responses.ChangedPool]], printed: Sequence[str] = ()
) -> None:
    """
    Warns if a pool that was just changed contains the address of a node, or ignores some of its settings.

    `changed` returns the pools to check, and `printed` has the warnings that the user has already seen.
    Errors are ignored, because the change has already succeeded.
    """
    with suppress(Failure, Refused):
        members = ask(api.MEMBERS)
        for document in changed():
            table = document["definition"]
            for warning in (node_in_pool(table, members), ignored_settings(table)):
                if warning and warning not in printed:
                    note(f"warning: {warning}")
