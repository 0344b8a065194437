"""
Reads the settings of a process that runs beside the daemon, and has a table in the daemon's file.

This module imports little, because `weaveipam routes` runs on every node.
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
    normal,
    option,
    options_of,
    read_file,
)

_Found: TypeAlias = tuple[str, str, object]
"""Place for messages, key and value. None and an empty tuple mean that it is not set there."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SharedConfig:
    """Options of the daemon that also apply to other processes."""

    socket: str = option(DEFAULT_SOCKET, partial(normal, "text"))
    log_format: str | None = choice(None, LOG_FORMATS)
    """None: `console` if the log goes to a terminal, otherwise `json`."""
    log_level: str = choice("info", LOG_LEVELS)


_SHARED = options_of(SharedConfig)


class Section(NamedTuple):
    """The table of one process."""

    name: str
    """The key of the table. It is also a part of the names of variables."""
    options: Mapping[str, Option]

    def read(
        self, flags: Mapping[str, object], environ: Mapping[str, str], file: Path | None, problems: list[str]
    ) -> dict[str, Any]:
        """The values that are set. Flags override variables, and variables override the file."""
        table = {} if file is None else read_file(file, problems)
        settings = self._in_table(table.get(self.name, {}), f"{file}: {self.name}", problems)
        settings += [(f"{file}: {key}", key, table.get(key)) for key in _SHARED]
        for key in sorted(self.options, key=lambda key: key in _SHARED):
            variable = self.options[key].variable("" if key in _SHARED else self.name)
            settings.append((f"${variable}", key, environ.get(variable)))
            settings.append((self.options[key].flag, key, flags.get(key)))
        return parsed(settings, problems, self.options)

    def problems(self, table: object, where: str) -> list[str]:
        """A sentence for each problem of the table. `where` is its place in the file."""
        problems: list[str] = []
        parsed(self._in_table(table, where, problems), problems, self.options)
        return problems

    def _in_table(self, table: object, where: str, problems: list[str]) -> list[_Found]:
        """The settings in the table. Adds a problem for each unknown key."""
        if not isinstance(table, dict):
            problems.append(f"{where}: expected a table, not {table!r}")
            return []
        known = tuple(key for key in self.options if key not in _SHARED)
        problems += [f"{where}: {problem}" for problem in check_keys(table, known)]
        return [(f"{where}.{key}", key, value) for key, value in table.items() if key in known]


def parsed(settings: Iterable[_Found], problems: list[str], options: Mapping[str, Option]) -> dict[str, Any]:
    """The value of each field. Later settings override earlier ones."""
    values: dict[str, Any] = {}
    for where, key, value in settings:
        if value is not None and value != ():
            try:
                values[options[key].field] = options[key].parse(value)
            except ValueError as error:
                problems.append(f"{where}: {error}")
    return values
