"""
Command-line options that several commands share, and helpers that build options from settings.

Users can put the `common_options` before or after the subcommand. Their values are therefore stored in the
click context instead of being passed to the command, and the `common` module reads them from there.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypeVar

import click

from weaveipam import __version__

if TYPE_CHECKING:
    from weaveipam.config.options import Option
    from weaveipam.core.protocol.values import Endpoint

F = TypeVar("F", bound=Callable[..., Any])

FORMATS = ("table", "wide", "json", "yaml", "name")
JSONPATH = "jsonpath="
"""The prefix of an output format that contains a JSONPath template."""

SOCKET = "weaveipam.socket"
HOST = "weaveipam.host"
TOKEN_FILE = "weaveipam.token-file"  # noqa: S105 - not a token
CA_FILE = "weaveipam.ca-file"
FORMAT = "weaveipam.output"
BUNDLE = "weaveipam.bundle"
"""The keys under which the common options are stored in `click.Context.meta`."""


class Decorator(Protocol):
    """A decorator that adds options to a command's function."""

    def __call__(self, function: F, /) -> F:
        """Adds the options to `function`, and returns it."""


def combine_options(*options: Decorator) -> Decorator:
    """Combines several option decorators into one. The help lists the options in the given order."""

    def add(function: F) -> F:
        for option in reversed(options):
            function = option(function)
        return function

    return add


def setting_option(
    usage: str, text: str, *, key: str = "", type_: type | None = None, multiple: bool = False
) -> Decorator:
    """
    Returns the command-line option for a setting of the configuration file.

    If the user omits the flag, its value is None or an empty tuple.

    Args:
        usage: The flag and its placeholder, such as `--mtu BYTES`. A flag without a placeholder is Boolean,
            and also gets a `--no-...` form.
        text: The help text.
        key: The name of the command's parameter. By default, it is derived from the flag.
        type_: The type of the value. By default, it is a string.
        multiple: Whether the flag can be repeated.
    """
    flag, _, metavar = usage.partition(" ")
    name = key or flag.removeprefix("--").replace("-", "_")
    if not metavar:
        return click.option(f"{flag}/--no-{flag.removeprefix('--')}", name, default=None, help=text)
    return click.option(flag, name, metavar=metavar, help=text, type=type_, multiple=multiple)


def flags_of(options: Iterable[Option], *, without: Collection[str] = ()) -> Decorator:
    """Returns a decorator that adds a flag for each option that has a help text and is not in `without`."""

    def flag(option: Option) -> Decorator:
        multiple = option.kind in {"texts", "pools"}
        return setting_option(
            f"{option.flag} {option.metavar}", option.help, key=option.key, multiple=multiple
        )

    return combine_options(*(flag(option) for option in options if option.help and option.key not in without))


def config_option(text: str) -> Decorator:
    """Returns the `--config` option for the daemon's configuration file, with `text` as its help."""
    path = click.Path(path_type=Path)
    return click.option("--config", metavar="FILE", type=path, envvar="WEAVEIPAM_CONFIG", help=text)


def timeout_option(default_s: float, text: str) -> Decorator:
    """Returns the `--timeout` option, which takes seconds, with `text` as its help."""
    return click.option(
        "--timeout", type=click.FloatRange(0), default=default_s, show_default=True, metavar="S", help=text
    )


log_format_option = click.option(
    "--log-format",
    type=click.Choice(["json", "console"]),
    help="Log format. Default: console on a terminal, otherwise json.",
)


def log_format_of(chosen: str | None) -> Literal["json", "console"]:
    """Returns the chosen log format, which defaults to `console` on a terminal and `json` elsewhere."""
    is_console = sys.stderr.isatty() if chosen is None else chosen == "console"
    return "console" if is_console else "json"


def parse_endpoint_option(
    _context: click.Context, _option: click.Parameter, value: str | None
) -> Endpoint | None:
    """Parses the value of a `HOST:PORT` option. This is a click callback."""
    from weaveipam.config.config import parse_endpoint  # noqa: PLC0415 - slow to import

    try:
        return None if value is None else parse_endpoint(value)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def common_options(*, remote: bool) -> list[click.Option]:
    """Returns the options that all commands accept. `remote` is whether the command supports `--host`."""
    socket = "Path of the daemon's Unix socket. Default: $WEAVEIPAM_SOCKET, or /run/weaveipam/api.sock."
    return [
        _stored_option(SOCKET, "--socket PATH", socket),
        _stored_option(BUNDLE, "--bundle FILE", "Read from this support bundle instead of a running daemon."),
        click.Option(
            ["--output", "-o"],
            metavar="FORMAT",
            expose_value=False,
            callback=_store_format,
            shell_complete=_complete_format,
            help="Output format: table, wide, json, yaml, name, or jsonpath=TEMPLATE. Default: table.",
        ),
        click.Option(
            ["--version"],
            is_flag=True,
            is_eager=True,
            expose_value=False,
            callback=_print_version,
            help="Print the version and exit.",
        ),
        *(_remote_options() if remote else [_rejected_host_option()]),
    ]


def _remote_options() -> list[click.Option]:
    host = "Connect to a remote daemon at its --http address, with TLS unless you write http://HOST:PORT."
    file = "Read the token for --host from this file. Default: the token in $WEAVEIPAM_TOKEN."
    ca_file = (
        "Use TLS for --host, and trust only the CA certificates in this file. Default: the system's CAs."
    )
    return [
        _stored_option(HOST, "--host HOST:PORT", host),
        _stored_option(TOKEN_FILE, "--token-file FILE", file),
        _stored_option(CA_FILE, "--ca-file FILE", ca_file),
    ]


def _rejected_host_option() -> click.Option:
    """Returns a hidden option that rejects `--host`, whether it comes before or after the subcommand."""

    def refuse(context: click.Context, _option: click.Parameter, value: str | None) -> None:
        if value is not None or HOST in context.meta:
            raise click.UsageError("this command does not support --host. Run it locally on that host")

    return click.Option(["--host"], hidden=True, expose_value=False, callback=refuse)


def _stored_option(key: str, usage: str, text: str) -> click.Option:
    """Returns an option that stores its value in the context under `key`, where subcommands can read it."""

    def store(context: click.Context, _option: click.Parameter, value: str | None) -> None:
        if value is not None:
            context.meta[key] = value

    flag, metavar = usage.split()
    return click.Option([flag], metavar=metavar, expose_value=False, callback=store, help=text)


def _store_format(context: click.Context, _option: click.Parameter, value: str | None) -> None:
    """Validates and stores `--output`, so that an invalid template fails before the command runs."""
    if value is not None and value not in FORMATS:
        if not value.startswith(JSONPATH):
            raise click.BadParameter(f"{value!r} is not one of {', '.join(FORMATS)}, {JSONPATH}TEMPLATE.")
        from weaveipam.cli.jsonpath_template import parse_template  # noqa: PLC0415 - slow to import

        try:
            parse_template(value.removeprefix(JSONPATH))
        except ValueError as error:
            raise click.BadParameter(f"{value!r}: {error}") from None
    if value is not None:
        context.meta[FORMAT] = value


def _complete_format(_context: click.Context, _option: click.Parameter, prefix: str) -> list[str]:
    return [form for form in (*FORMATS, JSONPATH) if form.startswith(prefix)]


def _print_version(context: click.Context, _option: click.Parameter, value: bool) -> None:
    if value and not context.resilient_parsing:
        print(f"weaveipam {__version__}")
        context.exit()
