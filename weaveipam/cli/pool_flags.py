"""
The options of `pool create` and `pool change`, and their conversion to a pool table.

A pool table is a dictionary of settings, like a `[[pool]]` table in the configuration file. The options are
generated from the definitions of those settings.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import IO, Any

import click

from weaveipam.cli.common import Failure
from weaveipam.cli.flags import Decorator, combine_options, setting_option
from weaveipam.config.file_formats import read_table
from weaveipam.config.pool_settings import DNS_SETTINGS, SETTINGS, Setting, Type

_WITH_FLAG = [
    part
    for setting in SETTINGS.values()
    for part in (DNS_SETTINGS if setting.type is Type.DNS else [setting])
    if part.flag
]
_OPTIONAL = [
    key
    for key, setting in SETTINGS.items()
    if key not in {"name", "network", "ranges"} and setting.default is not False
]
CLEARABLE = [*sorted(_OPTIONAL, key=lambda key: key.startswith("announcer_")), "hold"]
"""The settings that `--clear` accepts. A Boolean that defaults to off has a `--no-...` flag instead."""


def _option(setting: Setting) -> Decorator:
    return setting_option(
        setting.flag,
        setting.help,
        key=setting.key,
        type_=int if setting.type is Type.NUMBER else None,
        multiple=setting.type not in {Type.NAME, Type.TEXT, Type.SELECTOR, Type.SWITCH, Type.NUMBER},
    )


pool_options = combine_options(
    *map(_option, _WITH_FLAG),
    click.option(
        "--file",
        metavar="FILE",
        type=click.File("rb"),
        help="Read the pool's settings from a TOML, JSON or YAML file, or - for standard input. Options "
        "override the file.",
    ),
)
"""A decorator that adds the pool options to a command. Pass their values to `table_of_options`."""


def table_of_options(name: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """
    Builds a pool table from the command-line options, which override the settings in `--file`.

    Args:
        name: The name of the pool.
        options: The values of the options. None or an empty tuple means that an option was not specified.

    Raises:
        Failure: the file cannot be read, or describes another pool.
    """
    table = {} if options["file"] is None else _read(options["file"])
    if table.setdefault("name", name) != name:
        raise Failure(f"{options['file'].name} describes pool {table['name']}, not {name}")
    settings = {
        **{key: value for key, value in options.items() if key in SETTINGS},
        "dns": _drop_unset({setting.key: options.get(setting.key) for setting in DNS_SETTINGS}),
        "routes": [_parse_route(text) for text in options["routes"]],
        "labels": dict(_parse_label(text) for text in options["labels"]),
        "preallocate": _parse_preallocations(options["preallocate"]),
    }
    return table | _drop_unset(settings)


def _drop_unset(options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options that the user has specified, by dropping None and empty collections."""
    return {key: value for key, value in options.items() if value is not None and value not in ((), [], {})}


def _read(file: IO[bytes]) -> dict[str, Any]:
    """
    Reads a pool table from a file that describes one pool.

    The settings can be at the top level, under `[[pool]]`, or in the format that `pool show` prints.
    """
    try:
        table = read_table(file.read())
        json.dumps(table)
    except (OSError, ValueError, TypeError) as error:  # TypeError: JSON cannot encode TOML dates
        raise Failure(f"{file.name}: {error}") from None
    pools = table.get("pool")
    if isinstance(pools, list) and len(table) == 1:
        if len(pools) != 1 or not isinstance(pools[0], dict):
            raise Failure(f"{file.name} has {len(pools)} pools. Use a file with one pool")
        return pools[0]
    definition = table.get("definition", pools if len(table) == 1 else None)
    return definition if isinstance(definition, dict) else table


def _parse_route(text: str) -> dict[str, str]:
    destination, _, gateway = text.partition("=")
    return {"dst": destination, "gw": gateway} if gateway else {"dst": destination}


def _parse_label(text: str) -> tuple[str, str | None]:
    """Splits `K=V` into a key and a value. For `K-`, the value is None, which removes the label."""
    key, equals, value = text.partition("=")
    if not equals and not text.endswith("-"):
        raise click.UsageError(f"--label takes K=V, or K- to remove one, not {text!r}")
    return (key, value) if equals else (text[:-1], None)


def _parse_preallocations(texts: Sequence[str]) -> dict[str, list[str] | None]:
    """Groups `NAME=ADDRESS` values by name. `NAME=` maps to None, which removes the name's addresses."""
    names: dict[str, list[str] | None] = {}
    for text in texts:
        name, equals, address = text.rpartition("=")
        if not equals:
            raise click.UsageError(f"--preallocate takes NAME=ADDRESS, not {text!r}")
        names[name] = [*(names.get(name) or ()), address] if address else None
    return names
