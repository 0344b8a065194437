"""The commands for NetBox."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from weaveipam.cli.common import EXIT_PROBLEMS, Failure, Unreachable, common, configured, socket_flag
from weaveipam.cli.output import Table, emit, printable

if TYPE_CHECKING:
    from weaveipam.config.netbox import NetBoxConfig
    from weaveipam.integrations.netbox.main import Synchroniser

T = TypeVar("T")

COLUMNS = "address vrf? kind detail"
_SETTINGS = (
    click.option(
        "--config",
        metavar="FILE",
        type=click.Path(path_type=Path),
        envvar="WEAVEIPAM_CONFIG",
        help="The daemon's file, with a table [netbox]; flags and WEAVEIPAM_NETBOX_ variables override it.",
    ),
    click.option("--url", metavar="URL", help="Of NetBox."),
    click.option("--netbox-token-file", metavar="FILE", help="Has the token. Default: $NETBOX_TOKEN."),
    click.option("--ca-file", metavar="FILE", help="Certificates to trust. Default: those of the system."),
    click.option("--cluster", metavar="NAME", help="Marks the records of this cluster. Default: its id."),
    click.option("--tenant", metavar="SLUG", help="The tenant of new records."),
    click.option("--tags", metavar="SLUG", multiple=True, help="A tag of new records; repeatable."),
    click.option(
        "--address-fields", metavar="JSON", help="More fields of new addresses, such as custom_fields."
    ),
    click.option("--prefix-fields", metavar="JSON", help="More fields of new prefixes."),
    click.option(
        "--source",
        metavar="pool=NAME,prefix=CIDR[,KEY=VALUE]",
        multiple=True,
        help="Where a pool gets blocks; repeatable. Keys: block, low, subnet, gateway, network, manual.",
    ),
    click.option(
        "--mirror", metavar="POOL", multiple=True, help="Write its allocations; repeatable. *: all."
    ),
    click.option("--vrfs", metavar="NETWORK=VRF", multiple=True, help="The VRF of a network; repeatable."),
    click.option("--timeout", metavar="S", help="How long NetBox has for a request. Default: 30."),
)


def _settings(command: Callable[..., None]) -> Callable[..., None]:
    for option in reversed(_SETTINGS):
        command = option(command)
    return command


@common(remote=False)
@click.group()
def netbox() -> None:
    """
    Take blocks from NetBox, and write allocations back.

    These commands run beside one daemon of the cluster. No allocation ever waits for NetBox.
    """


@common(
    "weaveipam netbox sync --url https://netbox.example.org --mirror pods",
    "weaveipam netbox sync --url https://netbox.example.org --source pool=pods,prefix=10.32.0.0/16 --once",
    "weaveipam netbox sync --config /etc/weaveipam/config.toml",
    remote=False,
)
@netbox.command()
@_settings
@click.option("--interval", metavar="S", help="Pause between two rounds. Default: 5.")
@click.option("--verify-interval", metavar="S", help="How often all records are read again. Default: 600.")
@click.option("--http", metavar="HOST:PORT", help="Serve /metrics and /healthz, which show the backlog.")
@click.option("--once", is_flag=True, help="Run one round and exit, with status 1 if it had problems.")
@click.option("--dry-run", is_flag=True, help="Show the differences, change nothing, and exit.")
def sync(*, once: bool, dry_run: bool, **flags: Any) -> None:
    """
    Keep pools supplied from NetBox, and NetBox equal to the allocations.

    Runs in the foreground. It changes and deletes only records that it has created.
    """
    config = _load(flags)
    if dry_run:
        _show_differences(config)
    elif once:
        _run(config, _once, quiet=True)
    else:
        _run(config, lambda synchroniser: _follow(synchroniser, config))


@common("weaveipam netbox diff --config /etc/weaveipam/config.toml -o json", remote=False)
@netbox.command()
@_settings
def diff(**flags: Any) -> None:
    """
    List the differences between the cluster and NetBox.

    It changes nothing. The exit status is 4 if there are differences.
    """
    if _show_differences(_load(flags)):
        sys.exit(EXIT_PROBLEMS)


def _load(flags: dict[str, Any]) -> NetBoxConfig:
    from weaveipam.config.netbox import load_netbox  # noqa: PLC0415 - help must be quick

    values = {**flags, "socket": socket_flag(), "token_file": flags["netbox_token_file"]}
    return configured(lambda: load_netbox(values, os.environ, flags["config"]))


def _show_differences(config: NetBoxConfig) -> bool:
    """Returns whether there are any."""
    rows = [found._asdict() for found in _run(config, lambda synchroniser: synchroniser.differences())]
    tables = [Table(COLUMNS, rows)] if rows else []
    emit({"differences": rows}, *tables, facts={} if rows else {"differences": "none"})
    return bool(rows)


async def _once(synchroniser: Synchroniser) -> None:
    problems = await synchroniser.once()
    mirror = synchroniser.mirror
    document = {"added": synchroniser.added, **mirror.written, "backlog": len(mirror.backlog())}
    emit(document, facts=document)
    if problems:
        raise Failure(*map(printable, problems))


async def _follow(synchroniser: Synchroniser, config: NetBoxConfig) -> None:
    import asyncio  # noqa: PLC0415 - as above

    from weaveipam.integrations.netbox.metrics import serving  # noqa: PLC0415 - as above

    async with AsyncExitStack() as stack:
        if config.http is not None:
            try:
                await stack.enter_async_context(serving(synchroniser, *config.http))
            except OSError as error:
                raise Failure(f"cannot listen at port {config.http[1]}: {error.strerror}") from None
        task = (await stack.enter_async_context(asyncio.TaskGroup())).create_task(synchroniser.run())
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, task.cancel)


def _run(config: NetBoxConfig, work: Callable[[Synchroniser], Awaitable[T]], *, quiet: bool = False) -> T:
    """Calls `work` with a synchroniser, and converts errors to messages for users."""
    import asyncio  # noqa: PLC0415 - as above

    from weaveipam.client.blocking import Client  # noqa: PLC0415 - as above
    from weaveipam.client.errors import UnreachableError  # noqa: PLC0415 - as above
    from weaveipam.core.protocol.reports import Level  # noqa: PLC0415 - as above
    from weaveipam.integrations.netbox.client import NetBox, token_reader  # noqa: PLC0415 - as above
    from weaveipam.integrations.netbox.cluster import Cluster  # noqa: PLC0415 - as above
    from weaveipam.integrations.netbox.main import FAILURES, Synchroniser  # noqa: PLC0415 - as above
    from weaveipam.system.log import Log  # noqa: PLC0415 - as above

    token = token_reader(config.token_file, os.environ)
    client = configured(lambda: NetBox(config.url, token, config.ca_file, config.timeout))
    style = config.log_format or ("console" if sys.stderr.isatty() else "json")
    log = Log(style, Level.ERROR if quiet else Level[config.log_level.upper()], sys.stderr)

    async def main() -> T:
        async with aclosing(client):
            return await work(Synchroniser(config, client, Cluster(Client(config.socket)), log))

    try:
        return asyncio.run(main())
    except UnreachableError as error:
        raise Unreachable(str(error)) from None
    except FAILURES as error:
        raise Failure(printable(str(error))) from None
