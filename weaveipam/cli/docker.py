"""The `weaveipam docker` command, which runs the Docker IPAM driver alongside a daemon."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TypedDict, Unpack

import click

from weaveipam.cli.common import client, common, failing_on
from weaveipam.cli.flags import Decorator, log_format_of, log_format_option
from weaveipam.core.protocol.reports import Level
from weaveipam.errors import WeaveipamError
from weaveipam.system.log import PlainLog


class _Options(TypedDict):
    """The values of the command's options."""

    listen: Path
    docker_socket: Path
    docker_pidfile: Path
    interval_s: int
    require_mac: bool


def _path_option(flag: str, default: str, text: str) -> Decorator:
    kind = click.Path(path_type=Path)
    return click.option(flag, metavar="PATH", type=kind, default=default, show_default=True, help=text)


@common("weaveipam docker", remote=False)
@click.command()
@_path_option("--listen", "/run/docker/plugins/weaveipam.sock", "Path of the driver's Unix socket.")
@_path_option("--docker-socket", "/run/docker.sock", "Path of the local Docker API socket.")
@_path_option(
    "--docker-pidfile", "/run/docker.pid", "The driver queries dockerd only while this PID file exists."
)
@click.option(
    "--interval",
    "interval_s",
    default=30,
    show_default=True,
    metavar="S",
    type=click.IntRange(1, 3600),
    help="Seconds between checks for leaked addresses. A shorter interval risks releasing an address too "
    "early.",
)
@click.option(
    "--require-mac/--no-require-mac",
    default=True,
    help="Before Docker 29, identify containers by their --mac-address. Containers without that option then "
    "get random MAC addresses, so the systemd unit disables this.",
)
@log_format_option
def docker(*, log_format: str | None, **options: Unpack[_Options]) -> None:
    """
    Run the Docker IPAM driver.

    The driver requires a daemon on the same host. Start it before dockerd, and then create networks with
    --ipam-driver weaveipam --ipam-opt pool=NAME. It logs to standard error.
    """
    # These imports are slow, so they are deferred to keep --help fast.
    import asyncio  # noqa: PLC0415 - see above

    from weaveipam.integrations.docker.main import DriverSettings, run  # noqa: PLC0415 - see above
    from weaveipam.system.notify import Notifier  # noqa: PLC0415 - see above
    from weaveipam.system.signals import until_stopped  # noqa: PLC0415 - see above

    settings = DriverSettings(daemon=client().endpoint.path, **options)
    log, notifier = PlainLog(log_format_of(log_format), Level.INFO, sys.stderr), Notifier(os.environ)
    with failing_on(WeaveipamError):
        asyncio.run(until_stopped(run(settings, log, lambda: notifier.ready("accepts calls of dockerd"))))
