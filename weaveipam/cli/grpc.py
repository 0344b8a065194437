"""The command that serves gRPC beside a daemon."""

from __future__ import annotations

import asyncio
import grp
import os
import sys
from pathlib import Path
from typing import Literal

import click

from weaveipam.cli.common import Failure, common, socket_flag
from weaveipam.errors import ConfigError

GROUP_MAX = (1 << 32) - 2


def _group(_context: click.Context, _option: click.Parameter, value: str | None) -> int | None:
    if value is None:
        return None
    if value.isdecimal() and int(value) <= GROUP_MAX:
        return int(value)
    try:
        return grp.getgrnam(value).gr_gid
    except KeyError:
        raise click.BadParameter(f"this host has no group {value!r}. Give its number") from None


@common("weaveipam grpc", "weaveipam grpc --listen /run/ipam/ipam.sock --group 65534", remote=False)
@click.command()
@click.option(
    "--listen",
    default="/var/run/purelb/ipam.sock",
    show_default=True,
    metavar="PATH",
    type=click.Path(path_type=Path),
    help="The unix socket to serve on.",
)
@click.option(
    "--group",
    metavar="GROUP",
    callback=_group,
    help="Name or number of a group that may connect too. Default: only this user and root.",
)
@click.option(
    "--log-format",
    type=click.Choice(["json", "console"]),
    help="Default: console on a terminal, else json.",
)
def grpc(*, listen: Path, group: int | None, log_format: Literal["json", "console"] | None) -> None:
    """
    Give addresses to the Services of PureLB, over gRPC.

    It serves PureLB's external groups. Each group gets addresses from the pool of the same name, through the
    daemon on this host. It needs the extra weaveipam[grpc]. Logs go to standard error.
    """
    # Imported here because they are slow, and help must be quick.
    from weaveipam.api.client import Client  # noqa: PLC0415 - see above
    from weaveipam.daemon.report import Reporter  # noqa: PLC0415 - see above
    from weaveipam.protocol.effects import Level  # noqa: PLC0415 - see above

    try:
        from weaveipam.rpc.process import Settings, run  # noqa: PLC0415 - see above
    except ImportError as error:
        raise Failure(
            f"this command needs the extra weaveipam[grpc] ({error}). "
            f"Install it: {sys.executable} -m pip install 'weaveipam[grpc]'"
        ) from None
    if log_format is None:
        log_format = "console" if sys.stderr.isatty() else "json"
    settings = Settings(daemon=Client.of(socket_flag(), os.environ).path, listen=listen, group=group)
    try:
        asyncio.run(run(settings, Reporter(log_format, Level.INFO, sys.stderr)))
    except ConfigError as error:
        raise Failure(str(error)) from None
