"""The `weaveipam agent` command, which runs the daemon."""

from __future__ import annotations

import os
import socket
import sys
from functools import partial
from pathlib import Path

import click

from weaveipam.cli.common import WrongConfiguration, common, failing_on, load_or_fail, note, socket_flag
from weaveipam.cli.flags import config_option, flags_of
from weaveipam.config.config import OPTIONS, Config, load
from weaveipam.daemon.keyring import KeyringFile
from weaveipam.daemon.lazy_imports import lean_imports
from weaveipam.errors import ConfigError, WeaveipamError


@common(
    "weaveipam agent --pool pods=10.32.0.0/16",
    "weaveipam agent --name a --join b:6783 --join c:6783 --init seeds=a,b,c --pool pods=10.32.0.0/16",
    "weaveipam agent --config /etc/weaveipam/config.toml --check-config",
    remote=False,
)
@click.command()
@config_option("Configuration file in TOML, JSON or YAML. Flags and WEAVEIPAM_ variables override it.")
@click.option(
    "--check-config", is_flag=True, help="Validate the configuration, print OK or all errors, and exit."
)
@flags_of(OPTIONS.values())
def agent(*, config: Path | None, check_config: bool, **flags: object) -> None:
    """
    Run the daemon in the foreground.

    The daemon logs to standard error. On SIGTERM, it shuts down gracefully. On SIGHUP, it reloads its
    configuration, as with weaveipam reload.
    """
    # Determine the host name and the terminal only once, so that a reload does not mistake a renamed host or
    # a closed terminal for a configuration change.
    values = {**flags, "socket": socket_flag()}
    read = partial(
        load,
        values,
        os.environ,
        config,
        host_name=socket.gethostname(),
        on_terminal=sys.stderr.isatty(),
        check=_check_keyring,
    )
    loaded = load_or_fail(partial(read, at_start=not check_config))
    if check_config:
        for warning in loaded.warnings:
            note(f"warning: {warning}")
        print("OK")
        return
    with lean_imports():
        from weaveipam.daemon.main import WrongPoolsError, run  # noqa: PLC0415 - not needed for --check-config

    with failing_on(WeaveipamError):
        try:
            run(loaded, read)
        except WrongPoolsError:
            raise WrongConfiguration(*loaded.pool_problems) from None


def _check_keyring(config: Config) -> list[str]:
    """Returns the errors in the configured keyring file, if there is one."""
    try:
        if config.keyring is not None:
            KeyringFile(config.keyring).read()
    except ConfigError as error:
        return str(error).splitlines()
    return []
