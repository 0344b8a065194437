"""
All options, and their values from flags, environment and file.

`OPTIONS` is the only list. The flags of the command line are created from it.
"""

from __future__ import annotations

import contextlib
import difflib
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypeAlias

from weaveipam.config.file_formats import read_table

DEFAULT_SOCKET = "/run/weaveipam/api.sock"
"""The socket of the API, for the daemon and its clients."""

ROUTES_SOCKET_NAME = "net.sock"
"""The socket of the routes process, beside that of the API."""
CNI_SOCKET_NAME = "cni.sock"
"""Name of the CNI socket, in the same directory."""

CNI_VERSIONS = ("0.4.0", "1.1.0")
"""Choices for the latest version in the installed network configuration. The first is the default."""
LOG_FORMATS = ("json", "console")
LOG_LEVELS = ("debug", "info", "warning", "error")

OptionKind: TypeAlias = Literal["text", "texts", "number", "switch", "pools"]
"""`texts` and `pools` may be repeated. `normal` describes the form in each source."""


class Option(NamedTuple):
    """An option of the daemon."""

    key: str
    """The key in the file."""
    kind: OptionKind
    metavar: str
    help: str

    @property
    def flag(self) -> str:
        """The flag of the command line."""
        return "--" + self.key.replace("_", "-")

    @property
    def variable(self) -> str:
        """The environment variable."""
        return f"WEAVEIPAM_{self.key.upper()}"


OPTIONS = (
    Option("name", "text", "NAME", "Unique in the cluster. Default: the host name."),
    Option("data_dir", "text", "DIR", "The directory for data. Default: /var/lib/weaveipam."),
    Option("socket", "text", "PATH", f"The unix socket of the API. Default: {DEFAULT_SOCKET}."),
    Option("bind", "text", "HOST:PORT", "Listen there for peers, UDP and TCP. Default: 0.0.0.0:6783."),
    Option("advertise", "text", "HOST:PORT", "The address for peers. Default: that of --bind."),
    Option(
        "join", "texts", "HOST:PORT", "A peer to join; repeatable. Names are resolved again when they change."
    ),
    Option(
        "init",
        "text",
        "INIT",
        "seeds=A,B,C: form a cluster with these; consensus=N: with any N daemons; observe: only join.",
    ),
    Option("kubernetes", "switch", "", "Find peers and form a cluster with the API server. Default: no."),
    Option("pool", "pools", "NAME=RANGE[,RANGE...]", "A pool that the cluster begins with; repeatable."),
    Option("label", "texts", "KEY=VALUE", "A label of this node, for the selectors of pools; repeatable."),
    Option("preset", "text", "lan|wan|test", "Timings between peers. Default: lan."),
    Option("sync_wait", "number", "SECONDS", "How long a restart waits for members. Default: by the preset."),
    Option("keyring", "text", "FILE", "Keys to seal packets with. Default: none, packets are not sealed."),
    Option("create_key", "switch", "", "A new cluster on Kubernetes creates its own key. Default: yes."),
    Option("wait_for_api_server", "switch", "", "New pods wait until it describes them. Default: no."),
    Option("http", "text", "HOST:PORT", "Serve the HTTP API here too. Default: off."),
    Option("http_public", "switch", "", "Serve health and metrics on --http without a token."),
    Option("http_cert", "text", "FILE", "Serve --http with TLS and this certificate. Default: no TLS."),
    Option("http_key", "text", "FILE", "Its private key. Both are PEM, and are read again when they change."),
    Option("history_days", "number", "DAYS", "How long ended allocations are kept; 0: not. Default: 30."),
    Option("history_mb", "number", "MB", "The most disk space for them. Default: 64."),
    Option("log_allocations", "switch", "", "Log the beginning and end of each allocation. Default: no."),
    Option("log_format", "text", "json|console", "Default: console on a terminal, else json."),
    Option("log_level", "text", "debug|info|warning|error", "Default: info."),
    Option("uvloop", "switch", "", "Use the faster event loop. Default: yes, if installed."),
)
"""All options, in the order of the reference."""

_KEYS = tuple(option.key for option in OPTIONS)
_VARIABLES = (*(option.variable for option in OPTIONS), "WEAVEIPAM_CONFIG", "WEAVEIPAM_TOKEN")
"""The last two are only for the command line."""
ROUTES_TABLE = "routes"
"""The key of the table for `weaveipam routes` in the daemon's file."""
NETBOX_TABLE = "netbox"
"""The same for `weaveipam netbox`."""
_OF_OTHERS = ("WEAVEIPAM_CNI_", "WEAVEIPAM_ROUTES_", "WEAVEIPAM_NETBOX_")
"""Prefixes of the variables for the CNI program, `weaveipam routes` and `weaveipam netbox`."""

_OF_KUBERNETES = re.compile(
    r"WEAVEIPAM_(.*_)?(SERVICE_HOST|SERVICE_PORT(_.*)?|PORT(_\d+_(TCP|UDP|SCTP)(_.*)?)?)"
)
"""Variables that Kubernetes sets in a namespace with a Service called weaveipam-something."""


Origin: TypeAlias = Literal["flag", "environment", "file", "default"]


class OptionValue(NamedTuple):
    """The value of an option, from the source that takes precedence."""

    where: str
    """The place for messages: `--bind`, `$WEAVEIPAM_BIND` or `config.toml: bind`."""
    value: Any
    """
    A string, a list of strings, a boolean or a list of tables, depending on the option's kind.

    None: the option is not set.
    """
    source: Origin = "default"
    overridden: Any = None
    """The value in the file, if a flag or variable overrides it."""


def gather(
    flags: Mapping[str, object],
    environ: Mapping[str, str],
    file: Path | None,
    problems: list[str],
    checks: Mapping[str, Callable[[object, str], Iterable[str]]] | None = None,
) -> dict[str, OptionValue]:
    """
    The value of each option. Flags override variables, and variables override the file.

    Args:
        flags: Values by option key. None and empty tuples mean that the flag is absent.
        environ: The whole environment.
        file: In the format of `file_formats.read_table`. None: there is no file.
        problems: Gets a sentence for each unknown name and each value of a wrong type.
        checks: Return the problems of the tables for other commands, by their key. The second argument is the
            place of the table.
    """
    table = {} if file is None else read_file(file, problems)
    for key in (ROUTES_TABLE, NETBOX_TABLE):
        other = table.pop(key, None)
        if other is not None and checks:
            problems += checks[key](other, f"{file}: {key}")
    problems += [f"{file}: {_unknown(key, _KEYS)}" for key in table if key not in _KEYS]
    problems += [f"environment: {_unknown(name, _VARIABLES)}" for name in sorted(environ) if _stray(name)]
    values: dict[str, OptionValue] = {}
    for option in OPTIONS:
        in_file = table.get(option.key)
        sources = (
            OptionValue(option.flag, flags.get(option.key), "flag", in_file),
            OptionValue(f"${option.variable}", environ.get(option.variable), "environment", in_file),
            OptionValue(f"{file}: {option.key}", in_file, "file"),
        )
        values[option.key] = OptionValue(option.flag, None)
        for found in sources:
            if found.value is not None and found.value != ():
                try:
                    values[option.key] = found._replace(value=normal(option.kind, found.value))
                except ValueError as error:
                    problems.append(f"{found.where}: {error}")
                break
    return values


def check_keys(table: Mapping[str, object], known: Collection[str]) -> list[str]:
    """A sentence for each unknown key of a table."""
    return [_unknown(key, known) for key in table if key not in known]


def _stray(variable: str) -> bool:
    """Whether a variable has our prefix, but is unknown."""
    others = variable.startswith(_OF_OTHERS) or _OF_KUBERNETES.fullmatch(variable)
    return variable.startswith("WEAVEIPAM_") and variable not in _VARIABLES and not others


def read_file(file: Path, problems: list[str]) -> dict[str, Any]:
    """The table in a configuration file. If it cannot be read: an empty one, and a new problem."""
    try:
        table = read_table(file.read_bytes())
        pool = table.get("pool")
        # `[pool]` is allowed for a single pool.
        return {**table, "pool": [pool]} if isinstance(pool, dict) else table
    except OSError as error:
        problems.append(f"{file}: {error.strerror}")
    except ValueError as error:
        problems.append(f"{file}: {error}")
    return {}


def _unknown(name: str, known: Collection[str]) -> str:
    """The message about an unknown name."""
    meant = difflib.get_close_matches(name.replace("-", "_"), known, n=1, cutoff=0.7)
    hint = f"did you mean {meant[0]}?" if meant else f"use {', '.join(known)}"
    return f"there is no {name!r}; {hint}"


def normal(kind: OptionKind, value: object) -> Any:
    """
    Converts the value of a flag, variable or file to its common form.

    Raises ValueError for a wrong type.
    """
    match kind, value:
        case "text", str():
            return value
        case "texts", str():
            return [part for part in re.split(r"[\s,]+", value) if part]
        case "texts", list() | tuple() if all(isinstance(item, str) for item in value):
            return list(value)
        case "number", _:
            return _number(value)
        case "switch", bool():
            return value
        case "switch", str() if value.lower() in {"1", "true", "yes", "on", "0", "false", "no", "off"}:
            return value.lower() in {"1", "true", "yes", "on"}
        case "pools", str():
            return [_pool_table(part) for part in value.split()]
        case "pools", tuple():
            return [_pool_table(str(item)) for item in value]
        case "pools", list() if all(isinstance(item, dict) for item in value):
            return value
    expected = {"text": "a string", "texts": "a list of strings", "switch": "true or false"}
    raise ValueError(f"expected {expected.get(kind, '[[pool]] tables')}, not {value!r}")


def one_of(*choices: str) -> Callable[[object], str]:
    """Returns a function that accepts one of these strings, and raises ValueError for anything else."""

    def choose(value: object) -> str:
        if value in choices:
            return str(value)
        raise ValueError(f"expected {', '.join(choices[:-1])} or {choices[-1]}, not {value!r}")

    return choose


def _number(value: object) -> float:
    if isinstance(value, str | int | float) and not isinstance(value, bool):
        with contextlib.suppress(ValueError):
            return float(value)
    raise ValueError(f"expected a number, not {value!r}")


def _pool_table(text: str) -> dict[str, object]:
    """Converts `NAME=RANGE[,RANGE...]` to the table that a file would have."""
    name, equals, ranges = text.partition("=")
    if not equals:
        raise ValueError(f"expected NAME=RANGE[,RANGE...], not {text!r}")
    return {"name": name, "ranges": ranges.split(",")}
