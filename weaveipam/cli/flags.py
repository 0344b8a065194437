"""
The options that all commands have.

Their values are stored in the context, because users can write them before or after the subcommand.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol, TypeVar

import click

from weaveipam import __version__

F = TypeVar("F", bound=Callable[..., Any])

FORMATS = ("table", "wide", "json", "yaml", "name")
JSONPATH = "jsonpath="
"""Begins a format that is a template."""

SOCKET = "weaveipam.socket"
HOST = "weaveipam.host"
TOKEN_FILE = "weaveipam.token-file"  # noqa: S105 - not a token
FORMAT = "weaveipam.output"
BUNDLE = "weaveipam.bundle"
"""Where the context has the values."""


class Decorator(Protocol):
    """Adds options to the function of a command."""

    def __call__(self, function: F, /) -> F:
        """Returns the same function."""


def combined(*options: Decorator) -> Decorator:
    """One decorator for several options, in this order."""

    def add(function: F) -> F:
        for option in reversed(options):
            function = option(function)
        return function

    return add


def setting_option(usage: str, text: str, *, key: str = "", **more: Any) -> Decorator:
    """
    The option for a key of a configuration file. Without the flag, its value is None or an empty tuple.

    Args:
        usage: Such as `--mtu BYTES`. A flag without a placeholder is a switch, and also gets `--no-...`.
        text: Its help.
        key: The name of the argument, if it is not that of the flag.
        more: For `click.option`.
    """
    flag, _, metavar = usage.partition(" ")
    name = key or flag.removeprefix("--").replace("-", "_")
    if not metavar:
        return click.option(f"{flag}/--no-{flag.removeprefix('--')}", name, default=None, help=text)
    return click.option(flag, name, metavar=metavar, help=text, **more)


def common_options(*, remote: bool) -> list[click.Option]:
    """
    The options that all commands have.

    Args:
        remote: Whether the command works for daemons on other hosts.
    """
    return [
        click.Option(
            ["--socket"],
            metavar="PATH",
            expose_value=False,
            callback=_remember(SOCKET),
            help="The daemon's socket. Default: $WEAVEIPAM_SOCKET, else /run/weaveipam/api.sock.",
        ),
        click.Option(
            ["--bundle"],
            metavar="FILE",
            expose_value=False,
            callback=_remember(BUNDLE),
            help="Show what is in this support bundle, and ask no daemon.",
        ),
        click.Option(
            ["--output", "-o"],
            metavar="FORMAT",
            expose_value=False,
            callback=_remember_format,
            shell_complete=_complete_format,
            help="table, wide, json, yaml, name, or jsonpath=TEMPLATE. Default: table.",
        ),
        click.Option(
            ["--version"],
            is_flag=True,
            is_eager=True,
            expose_value=False,
            callback=_print_version,
            help="Print the version and exit.",
        ),
        *(_remote_options() if remote else [_no_host()]),
    ]


def _remote_options() -> list[click.Option]:
    return [
        click.Option(
            ["--host"],
            metavar="HOST:PORT",
            expose_value=False,
            callback=_remember(HOST),
            help="Ask the daemon whose option --http has this address, in place of the one on this host.",
        ),
        click.Option(
            ["--token-file"],
            metavar="FILE",
            expose_value=False,
            callback=_remember(TOKEN_FILE),
            help="Has the token for --host, as http.token in that daemon's data directory. Default: "
            "$WEAVEIPAM_TOKEN is the token.",
        ),
    ]


def _no_host() -> click.Option:
    def refuse(context: click.Context, _option: click.Parameter, value: str | None) -> None:
        if value is not None or HOST in context.meta:
            raise click.UsageError("this command has no --host. Run it on the host itself")

    return click.Option(["--host"], hidden=True, expose_value=False, callback=refuse)


def _remember(key: str) -> Any:
    def remember(context: click.Context, _option: click.Parameter, value: str | None) -> None:
        if value is not None:
            context.meta[key] = value  # subcommands share this dictionary

    return remember


def _remember_format(context: click.Context, option: click.Parameter, value: str | None) -> None:
    """Refuses a template with errors before the command does anything."""
    if value is not None and value not in FORMATS:
        if not value.startswith(JSONPATH):
            raise click.BadParameter(f"{value!r} is none of {', '.join(FORMATS)}, {JSONPATH}TEMPLATE.")
        from weaveipam.cli.jsonpath_template import parse_template  # noqa: PLC0415 - slow to import, and rarely wanted

        try:
            parse_template(value.removeprefix(JSONPATH))
        except ValueError as error:
            raise click.BadParameter(f"{value!r}: {error}") from None
    _remember(FORMAT)(context, option, value)


def _complete_format(_context: click.Context, _option: click.Parameter, begun: str) -> list[str]:
    return [form for form in (*FORMATS, JSONPATH) if form.startswith(begun)]


def _print_version(context: click.Context, _option: click.Parameter, value: bool) -> None:
    if value and not context.resilient_parsing:
        print(f"weaveipam {__version__}")
        context.exit()
