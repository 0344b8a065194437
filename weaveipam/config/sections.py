"""
Reads the settings of a process that runs beside the daemon, and has a table in the daemon's file.

A dataclass has the settings. Each field is `Annotated` with the function that converts its value.
This module imports little, because `weaveipam routes` runs on every node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import Annotated, Any, NamedTuple, TypeAlias, get_type_hints

from weaveipam.config.options import LOG_FORMATS, LOG_LEVELS, check_keys, normal, one_of, read_file

Parsers: TypeAlias = Mapping[str, Callable[[object], Any]]
"""For each key, a function that converts its value or raises ValueError."""
_Found: TypeAlias = tuple[str, str, object]
"""Place for messages, key and value. None and an empty tuple mean that it is not set there."""
Switch: TypeAlias = Annotated[bool, partial(normal, "switch")]
Socket: TypeAlias = Annotated[str, partial(normal, "text")]
LogFormat: TypeAlias = Annotated[str | None, one_of(*LOG_FORMATS)]
"""None: `console` if the log goes to a terminal, otherwise `json`."""
LogLevel: TypeAlias = Annotated[str, one_of(*LOG_LEVELS)]
_SHARED = ("socket", "log_format", "log_level")
"""Options of the daemon that also apply to other processes."""


class Section(NamedTuple):
    """The table of one process."""

    name: str
    """The key of the table. It is also a part of the names of variables."""
    parsers: Parsers

    def read(
        self, flags: Mapping[str, object], environ: Mapping[str, str], file: Path | None, problems: list[str]
    ) -> dict[str, Any]:
        """The values that are set. Flags override variables, and variables override the file."""
        table = {} if file is None else read_file(file, problems)
        settings = self._in_table(table.get(self.name, {}), f"{file}: {self.name}", problems)
        settings += [(f"{file}: {key}", key, table.get(key)) for key in _SHARED]
        for key in self.parsers:
            variable = f"WEAVEIPAM_{key if key in _SHARED else f'{self.name}_{key}'}".upper()
            settings.append((f"${variable}", key, environ.get(variable)))
            settings.append((f"--{key.replace('_', '-')}", key, flags.get(key)))
        return parsed(settings, problems, self.parsers)

    def problems(self, table: object, where: str) -> list[str]:
        """A sentence for each problem of the table. `where` is its place in the file."""
        problems: list[str] = []
        parsed(self._in_table(table, where, problems), problems, self.parsers)
        return problems

    def _in_table(self, table: object, where: str, problems: list[str]) -> list[_Found]:
        """The settings in the table. Adds a problem for each unknown key."""
        if not isinstance(table, dict):
            problems.append(f"{where}: expected a table, not {table!r}")
            return []
        known = tuple(key for key in self.parsers if key not in _SHARED)
        problems += [f"{where}: {problem}" for problem in check_keys(table, known)]
        return [(f"{where}.{key}", key, value) for key, value in table.items() if key in known]


def parsers_of(settings: type) -> Parsers:
    """The function in the annotation of each field of a dataclass."""
    return {key: hint.__metadata__[0] for key, hint in get_type_hints(settings, include_extras=True).items()}


def parsed(settings: Iterable[_Found], problems: list[str], parsers: Parsers) -> dict[str, Any]:
    """The value of each key. Later settings override earlier ones."""
    values: dict[str, Any] = {}
    for where, key, value in settings:
        if value is not None and value != ():
            try:
                values[key] = parsers[key](value)
            except ValueError as error:
                problems.append(f"{where}: {error}")
    return values
