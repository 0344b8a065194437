"""The `weaveipam netbox` commands, which synchronize the cluster with NetBox or list the differences."""

from __future__ import annotations

import os
import sys
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

import click

from weaveipam.cli.common import EXIT_PROBLEMS, Failure, Unreachable, common, load_or_fail, note, socket_flag
from weaveipam.cli.flags import combine_options, config_option, flags_of, log_format_of
from weaveipam.client.errors import UnreachableError
from weaveipam.config.netbox import NETBOX, NetBoxConfig, load_netbox

if TYPE_CHECKING:
    from weaveipam.integrations.netbox.main import Synchronizer

T = TypeVar("T")

COLUMNS = "address vrf? kind detail"
_ONLY_SYNC = ("interval", "verify_interval", "http")
_settings = combine_options(
    config_option(
        "The daemon's configuration file, with a [netbox] table. Flags and WEAVEIPAM_NETBOX_ variables "
        "override it."
    ),
    flags_of(NETBOX.options.values(), without=_ONLY_SYNC),
)


@common(remote=False)
@click.group()
def netbox() -> None:
    """
    Get address blocks from NetBox, and record allocations in it.

    Run these commands alongside one daemon in the cluster. Allocation never waits for NetBox.
    """


@common(
    "weaveipam netbox sync --url https://netbox.example.org --mirror pods",
    "weaveipam netbox sync --url https://netbox.example.org --source pool=pods,prefix=10.32.0.0/16 --once",
    "weaveipam netbox sync --config /etc/weaveipam/config.toml",
    remote=False,
)
@netbox.command()
@_settings
@flags_of(NETBOX.options[key] for key in _ONLY_SYNC)
@click.option("--once", is_flag=True, help="Synchronize once and exit, with status 1 if there were problems.")
@click.option("--dry-run", is_flag=True, help="Show the differences and exit, without changing anything.")
def sync(*, once: bool, dry_run: bool, config: Path | None, **flags: object) -> None:
    """
    Extend pools with blocks from NetBox, and mirror allocations to NetBox.

    The command runs in the foreground. It modifies and deletes only the NetBox records that it created.
    """
    loaded = _load(config, flags)
    if dry_run:
        _show_differences(loaded)
    elif once:
        _run(loaded, _sync_once, quiet=True)
    else:
        _run(loaded, lambda synchronizer: _sync_continuously(synchronizer, loaded))


@common("weaveipam netbox diff --config /etc/weaveipam/config.toml -o json", remote=False)
@netbox.command()
@_settings
def diff(*, config: Path | None, **flags: object) -> None:
    """
    List the differences between the cluster and NetBox.

    The command is read-only. It exits with status 4 if there are differences.
    """
    if _show_differences(_load(config, flags)):
        sys.exit(EXIT_PROBLEMS)


def _load(file: Path | None, flags: dict[str, object]) -> NetBoxConfig:
    values = {**flags, "socket": socket_flag()}
    return load_or_fail(lambda: load_netbox(values, os.environ, file))


def _show_differences(config: NetBoxConfig) -> bool:
    """Prints the differences between the cluster and NetBox. Returns whether there are any."""
    from weaveipam.cli.output import Table, emit  # noqa: PLC0415 - keeps --help fast

    rows = [
        difference._asdict() for difference in _run(config, lambda synchronizer: synchronizer.differences())
    ]
    tables = [Table(COLUMNS, rows)] if rows else []
    emit({"differences": rows}, *tables, facts={} if rows else {"differences": "none"})
    return bool(rows)


async def _sync_once(synchronizer: Synchronizer) -> None:
    """Synchronizes once and prints a summary. Raises `Failure` if there were problems."""
    from weaveipam.cli.output import emit, printable  # noqa: PLC0415 - slow to import

    problems = await synchronizer.once()
    mirror = synchronizer.mirror
    document = {"added": synchronizer.added, **mirror.written, "backlog": len(mirror.backlog())}
    document["reserved"] = synchronizer.reserved
    emit(document, facts=document)
    for advice in synchronizer.advice:
        note(f"warning: {printable(advice)}")
    if problems:
        raise Failure(*map(printable, problems))


async def _sync_continuously(synchronizer: Synchronizer, config: NetBoxConfig) -> None:
    """Synchronizes until the process is stopped, and serves metrics if an HTTP address is configured."""
    from weaveipam.integrations.netbox.metrics import serve_metrics  # noqa: PLC0415 - slow to import
    from weaveipam.system.signals import until_stopped  # noqa: PLC0415 - slow to import

    async with AsyncExitStack() as stack:
        if config.http is not None:
            try:
                await stack.enter_async_context(serve_metrics(synchronizer, *config.http))
            except OSError as error:
                raise Failure(f"cannot listen at port {config.http[1]}: {error.strerror}") from None
        await until_stopped(synchronizer.run())


def _run(config: NetBoxConfig, work: Callable[[Synchronizer], Awaitable[T]], *, quiet: bool = False) -> T:
    """
    Runs `work` with a new `Synchronizer`, and converts its errors to a `Failure`.

    With `quiet`, only errors are logged.
    """
    import asyncio  # noqa: PLC0415 - slow to import

    from weaveipam.cli.output import printable  # noqa: PLC0415 - slow to import
    from weaveipam.client.internal_client import InternalClient  # noqa: PLC0415 - slow to import
    from weaveipam.core.protocol.reports import Level  # noqa: PLC0415 - slow to import
    from weaveipam.integrations.netbox.client import NetBox, token_reader  # noqa: PLC0415 - slow to import
    from weaveipam.integrations.netbox.main import FAILURES, Synchronizer  # noqa: PLC0415 - slow to import
    from weaveipam.system.log import PlainLog  # noqa: PLC0415 - slow to import
    from weaveipam.system.tasks import TaskFailedError  # noqa: PLC0415 - slow to import

    token = token_reader(config.token_file, os.environ)
    client = load_or_fail(lambda: NetBox(config.url, token, config.ca_file, config.timeout))
    log = PlainLog(
        log_format_of(config.log_format),
        Level.ERROR if quiet else Level[config.log_level.upper()],
        sys.stderr,
    )

    async def main() -> T:
        async with aclosing(client), aclosing(InternalClient(config.socket)) as daemon:
            return await work(Synchronizer(config, client, daemon, log))

    try:
        return asyncio.run(main())
    except UnreachableError as error:
        raise Unreachable(str(error)) from None
    except (*FAILURES, TaskFailedError) as error:
        raise Failure(printable(str(error))) from None
