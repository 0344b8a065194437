"""
Loads the options of a process that has its own section in the daemon's configuration file.

`weaveipam routes` and `weaveipam netbox` are such processes. This module keeps its imports to a minimum,
because `weaveipam routes` runs on every node.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias

from weaveipam.config.options import (
    DEFAULT_SOCKET,
    LOG_FORMATS,
    LOG_LEVELS,
    Option,
    check_keys,
    choice,
    normalize,
    option,
    options_of,
    read_file,
)

_RawSetting: TypeAlias = tuple[str, str, object]
"""A raw setting: its location for messages, its key and its value. None or `()` means that it is unset."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedConfig:
    """The daemon's options that also apply to the other processes."""

    socket: str = option(DEFAULT_SOCKET, partial(normalize, "text"))
    log_format: str | None = choice(None, LOG_FORMATS)
    """None selects `console` if the log goes to a terminal, and `json` otherwise."""
    log_level: str = choice("info", LOG_LEVELS)


_SHARED = options_of(SharedConfig)


class Section(NamedTuple):
    """One process's section of the configuration file, such as `[routes]`."""

    name: str
    """The section's key in the file. It is also part of the names of the environment variables."""
    options: Mapping[str, Option]

    def read(
        self, flags: Mapping[str, object], environ: Mapping[str, str], file: Path | None, problems: list[str]
    ) -> dict[str, Any]:
        """
        Returns the parsed value of each option that is set, by field name, and adds errors to `problems`.

        Flags override environment variables, which override the file.
        """
        table = {} if file is None else read_file(file, problems)
        settings = self._raw_settings(table.get(self.name, {}), f"{file}: {self.name}", problems)
        settings += [(f"{file}: {key}", key, table.get(key)) for key in _SHARED]
        for key in sorted(self.options, key=lambda key: key in _SHARED):
            variable = self.options[key].variable("" if key in _SHARED else self.name)
            settings.append((f"${variable}", key, environ.get(variable)))
            settings.append((self.options[key].flag, key, flags.get(key)))
        return parse_settings(settings, problems, self.options)

    def problems(self, table: object, where: str) -> list[str]:
        """Validates the section, and returns a message for each problem. `where` is its location."""
        problems: list[str] = []
        parse_settings(self._raw_settings(table, where, problems), problems, self.options)
        return problems

    def _raw_settings(self, table: object, where: str, problems: list[str]) -> list[_RawSetting]:
        """Returns the raw settings in the section, and records a problem for each unknown key."""
        if not isinstance(table, dict):
            problems.append(f"{where}: expected a table, not {table!r}")
            return []
        own_keys = tuple(key for key in self.options if key not in _SHARED)
        problems += [f"{where}: {problem}" for problem in check_keys(table, own_keys)]
        return [(f"{where}.{key}", key, value) for key, value in table.items() if key in own_keys]


def parse_settings(
    settings: Iterable[_RawSetting], problems: list[str], options: Mapping[str, Option]
) -> dict[str, Any]:
    """Parses raw settings, and returns their values by field name. Later settings override earlier ones."""
    values: dict[str, Any] = {}
    for where, key, value in settings:
        if value is not None and value != ():
            try:
                values[options[key].field] = options[key].parse(value)
            except ValueError as error:
                problems.append(f"{where}: {error}")
    return values
