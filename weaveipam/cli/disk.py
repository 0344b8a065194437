"""The commands `restored` and `confirm-disk`, which tell a daemon whether its disk is outdated or current."""

from __future__ import annotations

import os
import socket
from functools import partial
from pathlib import Path

import click

from weaveipam.cli.common import Failure, ask, common, failing_on, load_or_fail, socket_flag
from weaveipam.cli.flags import config_option, setting_option
from weaveipam.cli.health import show_status
from weaveipam.client import api
from weaveipam.config.config import load
from weaveipam.daemon.storage.lock import DaemonLock
from weaveipam.daemon.storage.restored import RESTORED_NAME
from weaveipam.daemon.storage.store import STORE_NAME
from weaveipam.errors import ConfigError
from weaveipam.system import files


@common(
    "weaveipam restored --config /etc/weaveipam/config.toml",
    "weaveipam restored --data-dir /mnt/var/lib/weaveipam",
    remote=False,
)
@click.command()
@config_option("The daemon's configuration file, which can specify the data directory.")
@setting_option("--data-dir DIR", "The data directory. Default: the same as for weaveipam agent.")
def restored(*, config: Path | None, data_dir: str | None) -> None:
    """
    Mark the data directory as restored from a snapshot or backup.

    Run the command before you start the daemon. The daemon then takes a new identity, and keeps the
    allocations on its disk. It is safe to repeat the command. Afterwards, remove the previous identity with
    the command that weaveipam check suggests.
    """
    values = {"data_dir": data_dir, "socket": socket_flag()}
    loaded = load_or_fail(partial(load, values, os.environ, config, host_name=socket.gethostname()))
    directory = loaded.data_dir
    with failing_on(OSError, ConfigError):
        if not (directory / STORE_NAME).exists():
            raise Failure(
                f"{directory} contains no weaveipam database. Specify the data directory with --data-dir"
            )
        with DaemonLock.acquire(directory, loaded.socket.parent):
            (directory / RESTORED_NAME).touch()
            files.sync(directory)
    print(f"{directory} is marked as restored. The daemon takes a new identity when it starts.")


@common("weaveipam confirm-disk")
@click.command()
def confirm_disk() -> None:
    """
    Confirm the disk of a host that has booted without its peers.

    After a boot, a daemon gives new addresses only to containers, from its boot reserve, until another member
    has confirmed that its disk is current. This command confirms the disk in that member's place. It has no
    effect if the disk is already confirmed.

    Warning: if the disk was restored from a snapshot, or the node was removed while it was down, the daemon
    then allocates duplicate IPs. In those cases, reconnect the host, or see weaveipam restored --help.
    """
    show_status(ask(api.CONFIRM_DISK))
