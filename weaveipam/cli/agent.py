"""The command that runs the daemon."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import click

from weaveipam.cli.common import Failure, common, configured, socket_flag
from weaveipam.config.config import Config, load
from weaveipam.config.options import OPTIONS
from weaveipam.daemon.keyring import KeyringFile
from weaveipam.daemon.lazy_imports import lean_imports
from weaveipam.errors import ConfigError, WeaveipamError

F = TypeVar("F", bound=Callable[..., Any])


def _flags(function: F) -> F:
    """Adds the flags of all options except `--socket`, which every command has."""
    for option in reversed(OPTIONS):
        if option.key == "socket":
            continue
        if option.kind == "switch":
            names = f"{option.flag}/--no-{option.flag.removeprefix('--')}"
            flag = click.option(names, option.key, default=None, help=option.help)
        else:
            multiple = option.kind in {"texts", "pools"}
            flag = click.option(
                option.flag, option.key, metavar=option.metavar, multiple=multiple, help=option.help
            )
        function = flag(function)
    return function


@common(
    "weaveipam agent --pool pods=10.32.0.0/16",
    "weaveipam agent --name a --join b:6783 --join c:6783 --init seeds=a,b,c --pool pods=10.32.0.0/16",
    "weaveipam agent --config /etc/weaveipam/config.toml --check-config",
    remote=False,
)
@click.command()
@click.option(
    "--config",
    metavar="FILE",
    type=click.Path(path_type=Path),
    envvar="WEAVEIPAM_CONFIG",
    help="TOML, JSON or YAML; flags and WEAVEIPAM_ variables override it.",
)
@click.option("--check-config", is_flag=True, help="Print OK or all problems, and exit.")
@_flags
def agent(*, config: Path | None, check_config: bool, **flags: object) -> None:
    """
    Run the daemon in the foreground.

    Logs go to standard error. After SIGTERM the daemon finishes its work and exits. After SIGHUP it reads its
    configuration again, as with weaveipam reload.
    """
    # Read once: a reload must not take a closed terminal or a renamed host for a change of the configuration.
    values = {**flags, "socket": socket_flag()}
    read = partial(
        load,
        values,
        os.environ,
        config,
        host_name=socket.gethostname(),
        on_terminal=sys.stderr.isatty(),
        check=_problems_of_keys,
    )
    loaded = configured(read)
    if check_config:
        for warning in loaded.warnings:
            print(f"weaveipam: warning: {warning}", file=sys.stderr)
        print("OK")
        return
    with lean_imports():
        from weaveipam.daemon.main import run  # noqa: PLC0415 - not needed to check a configuration

    try:
        run(loaded, read)
    except WeaveipamError as error:
        raise Failure(str(error)) from None


def _problems_of_keys(config: Config) -> list[str]:
    try:
        if config.keyring is not None:
            KeyringFile(config.keyring).read()
    except ConfigError as error:
        return str(error).splitlines()
    return []
