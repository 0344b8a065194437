"""
Declares options, and collects their values from flags, environment variables and the configuration file.

An option is a dataclass field that is declared with `option`, `switch` or `choice`. Its key in the file, its
flag, its environment variable and its help text are all derived from that field.
"""

from __future__ import annotations

import contextlib
import difflib
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import MISSING, field, fields
from functools import partial
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypeAlias, TypeVar

T = TypeVar("T")

DEFAULT_SOCKET = "/run/weaveipam/api.sock"
"""The default path of the API socket, for both the daemon and its clients."""

ROUTES_SOCKET_NAME = "net.sock"
"""The file name of the routes process's socket, in the same directory as the API socket."""
CNI_SOCKET_NAME = "cni.sock"
"""The file name of the CNI socket, in the same directory as the API socket."""
TOKENS_NAME = "http-tokens.json"
"""The file name of the named API tokens, in the data directory."""

CNI_VERSIONS = ("0.4.0", "1.1.0")
"""The choices for the highest CNI version in the installed conflist. The first one is the default."""
LOG_FORMATS = ("json", "console")
LOG_LEVELS = ("debug", "info", "warning", "error")

OptionKind: TypeAlias = Literal["text", "texts", "number", "switch", "pools"]
"""The type of an option's raw value. `texts` and `pools` are repeatable. `normalize` parses each kind."""
_KINDS: Mapping[type, OptionKind] = {tuple: "texts", float: "number", bool: "switch"}
REQUIRED: Any = MISSING
"""Pass this as the default of an option that has no default."""
_FOREIGN_PREFIXES = ("WEAVEIPAM_CNI_", "WEAVEIPAM_ROUTES_", "WEAVEIPAM_NETBOX_")
"""The prefixes of environment variables that belong to the CNI plugin and to the other processes."""

_KUBERNETES_VARIABLE = re.compile(
    r"WEAVEIPAM_(.*_)?(SERVICE_HOST|SERVICE_PORT(_.*)?|PORT(_\d+_(TCP|UDP|SCTP)(_.*)?)?)"
)
"""Matches the variables that Kubernetes injects for a Service whose name starts with `weaveipam`."""


Origin: TypeAlias = Literal["flag", "environment", "file", "default"]


class Option(NamedTuple):
    """The declaration of an option. `option` stores it in the metadata of a dataclass field."""

    field: str
    key: str
    flag: str
    kind: OptionKind
    default: Any
    parse: Callable[[Any], Any]
    metavar: str
    help: str

    def variable(self, table: str = "") -> str:
        """Returns the option's environment variable. `table` is its section in the file, if any."""
        return "_".join(filter(None, ("weaveipam", table, self.key))).upper()


def option(
    default: T,
    parse: Callable[[Any], T],
    metavar: str = "",
    text: str = "",
    *,
    kind: OptionKind | None = None,
    key: str = "",
    flag: str = "",
) -> T:
    """
    Declares a dataclass field as an option.

    Args:
        default: The default value, or `REQUIRED`.
        parse: Converts the raw value, and raises ValueError if it is invalid.
        metavar: The placeholder for the value in the help.
        text: The help text, in which `{}` is replaced by the default. If it is empty, no flag is created.
        kind: The type of the raw value. By default, it is inferred from `default`.
        key: The key in the configuration file. Defaults to the name of the field.
        flag: The command-line flag. By default, it is derived from the key.
    """
    kind = kind or _KINDS.get(type(default), "text")
    metadata = {Option: Option("", key, flag, kind, default, parse, metavar, text.format(default))}
    factory: Callable[[], T] = partial(copy, default) if default is not MISSING else REQUIRED
    return field(default_factory=factory, metadata=metadata)


def switch(text: str = "", *, default: bool = False) -> bool:
    """Declares a boolean option, with `text` as its help."""
    return option(default, partial(normalize, "switch"), "", text)


def choice(default: T, choices: Sequence[str], text: str = "") -> T | str:
    """Declares an option whose value must be one of `choices`, with `text` as its help."""

    def choose(value: object) -> Any:
        if value in choices:
            return str(value)
        raise ValueError(f"expected {', '.join(choices[:-1])} or {choices[-1]}, not {value!r}")

    return option(default, choose, "|".join(choices), text)


def options_of(settings: type) -> dict[str, Option]:
    """Returns the options of a dataclass by key, in the order of its fields."""
    options = {}
    for member in fields(settings):
        if declaration := member.metadata.get(Option):
            key = declaration.key or member.name
            flag = declaration.flag or "--" + key.replace("_", "-")
            options[key] = declaration._replace(field=member.name, key=key, flag=flag)
    return options


class OptionValue(NamedTuple):
    """The raw value of an option, from the source with the highest precedence."""

    where: str
    """The source as shown in messages: `--bind`, `$WEAVEIPAM_BIND` or `config.toml: bind`."""
    value: Any
    """
    The value, or None if the option is not set.

    Depending on the option's kind, it is a string, a number, a boolean, a list of strings or a list of
    tables.
    """
    source: Origin = "default"
    overridden: Any = None
    """The value in the file, if a flag or an environment variable overrides it."""


def gather(
    options: Mapping[str, Option],
    flags: Mapping[str, object],
    environ: Mapping[str, str],
    file: Path | None,
    problems: list[str],
    checks: Mapping[str, Callable[[object, str], Iterable[str]]] | None = None,
) -> dict[str, OptionValue]:
    """
    Returns the raw value of each option, by key.

    Flags override environment variables, which override the file.

    Args:
        options: The daemon's options, by key.
        flags: The flag values by option key. None or an empty tuple means that the flag was not given.
        environ: The process's environment.
        file: A TOML, JSON or YAML configuration file, or None if there is none.
        problems: Receives a message for each unknown name, and for each value of the wrong type.
        checks: The validators for the file's sections that belong to other commands, by section name. Each
            takes the section and its location, and returns the problems in it.
    """
    table = {} if file is None else read_file(file, problems)
    for key, check in (checks or {}).items():
        if (other := table.pop(key, None)) is not None:
            problems += check(other, f"{file}: {key}")
    problems += [f"{file}: {problem}" for problem in check_keys(table, options)]
    known_variables = (
        *(option.variable() for option in options.values()),
        "WEAVEIPAM_CONFIG",
        "WEAVEIPAM_TOKEN",
    )
    problems += [
        f"environment: {problem}"
        for problem in check_keys(filter(_is_daemon_variable, sorted(environ)), known_variables)
    ]
    values: dict[str, OptionValue] = {}
    for option in options.values():
        in_file = table.get(option.key)
        sources = (
            OptionValue(option.flag, flags.get(option.key), "flag", in_file),
            OptionValue(f"${option.variable()}", environ.get(option.variable()), "environment", in_file),
            OptionValue(f"{file}: {option.key}", in_file, "file"),
        )
        values[option.key] = OptionValue(option.flag, None)
        for candidate in sources:
            if candidate.value is not None and candidate.value != ():
                try:
                    values[option.key] = candidate._replace(value=normalize(option.kind, candidate.value))
                except ValueError as error:
                    problems.append(f"{candidate.where}: {error}")
                break
    return values


def check_keys(table: Iterable[str], known: Collection[str]) -> list[str]:
    """Returns a message for each key in `table` that is not in `known`."""
    return [_unknown_name_message(key, known) for key in table if key not in known]


def _is_daemon_variable(variable: str) -> bool:
    """Returns whether an environment variable is meant for the daemon."""
    others = variable.startswith(_FOREIGN_PREFIXES) or _KUBERNETES_VARIABLE.fullmatch(variable)
    return variable.startswith("WEAVEIPAM_") and not others


def read_file(file: Path, problems: list[str]) -> dict[str, Any]:
    """
    Returns the top-level table of a configuration file.

    If the file is unreadable or invalid, this adds a message to `problems` and returns an empty table.
    """
    from weaveipam.config.file_formats import read_table  # noqa: PLC0415 - keeps --help fast

    try:
        table = read_table(file.read_bytes())
        pool = table.get("pool")
        # Accept `[pool]` instead of `[[pool]]` for a single pool.
        return {**table, "pool": [pool]} if isinstance(pool, dict) else table
    except OSError as error:
        problems.append(f"{file}: {error.strerror}. Check the path in --config or $WEAVEIPAM_CONFIG")
    except ValueError as error:
        problems.append(f"{file}: {error}")
    return {}


def _unknown_name_message(name: str, known: Collection[str]) -> str:
    """Returns the message for an unknown name, with a suggestion if a known name is similar."""
    similar = difflib.get_close_matches(name.replace("-", "_"), known, n=1, cutoff=0.7)
    hint = f"did you mean {similar[0]}?" if similar else f"use {', '.join(known)}"
    return f"there is no {name!r}; {hint}"


def normalize(kind: OptionKind, value: object) -> Any:
    """
    Normalizes a value, so that it has the same form whether it came from a flag, a variable or a file.

    Raises:
        ValueError: the value has the wrong type for this kind of option.
    """
    match kind, value:
        case "text", str():
            return value
        case "texts", str():
            return [part for part in re.split(r"[\s,]+", value) if part]
        case "texts", list() | tuple() if all(isinstance(item, str) for item in value):
            return list(value)
        case "number", _:
            return _parse_number(value)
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


def _parse_number(value: object) -> float:
    if isinstance(value, str | int | float) and not isinstance(value, bool):
        with contextlib.suppress(ValueError):
            return float(value)
    raise ValueError(f"expected a number, not {value!r}")


def _pool_table(text: str) -> dict[str, object]:
    """Converts `NAME=RANGE[,RANGE...]` to the equivalent `[[pool]]` table."""
    name, equals, ranges = text.partition("=")
    if not equals:
        raise ValueError(f"expected NAME=RANGE[,RANGE...], not {text!r}")
    return {"name": name, "ranges": ranges.split(",")}
