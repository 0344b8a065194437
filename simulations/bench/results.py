"""Results of `bench` and `scale`, kept in a file, so that a page can be written again without measuring."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Generic, Self, TypeAlias, TypeVar

Column: TypeAlias = int | str
"""Its heading: a number, or text."""
Key: TypeAlias = tuple[str, int, int]
"""Name, number of nodes, and seed of a run."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """One reading in all columns."""

    text: str
    unit: str
    """As `simulations.report.formatting.reading` knows them; `x` for a ratio."""
    values: Sequence[float | None]
    """By column; None: not measured."""
    bar: float | Sequence[float | None] | None = None
    """The limit, for all columns or for each."""
    more_is_better: bool = False
    """Whether the limit is a minimum, and not a maximum."""

    def bars(self) -> list[float | None]:
        """The limit of each column."""
        if isinstance(self.bar, Sequence):
            return [*self.bar]
        return [self.bar] * len(self.values)

    def missed(self) -> list[bool]:
        """For each column, whether the value is beyond its limit."""
        return [
            value is not None and bar is not None and (value < bar if self.more_is_better else value > bar)
            for value, bar in zip(self.values, self.bars(), strict=True)
        ]


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """Readings that belong together."""

    title: str
    text: str
    """A description of the measurement, in a sentence or two of Markdown."""
    columns: Sequence[Column]
    rows: Sequence[Row]
    across: str = ""
    """What the numbers in the headings count."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Taken:
    """One run of one part."""

    name: str
    """Name of the part."""
    commit: str
    """Commit of the sources."""
    date: str
    wall_s: float
    """Duration of the run."""
    machine: str
    pace_s: float
    """Seconds that the machine took for a fixed piece of work at that time; as of `hardware.pace_s`."""
    share: float
    """As of `Bench.share`."""
    tables: Sequence[Table] = field(default_factory=tuple)

    LIST: ClassVar[str] = "parts"
    """The name of their list in the file."""

    @property
    def key(self) -> Key:
        """A later run with this key replaces it."""
        return (self.name, 0, 0)

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> Self:
        """Read an entry of a file. Older files also name the rows of plots, which are ignored."""
        tables = [
            Table(
                title=table["title"],
                text=table["text"],
                columns=table["columns"],
                rows=[Row(**row) for row in table["rows"]],
                across=table.get("across", ""),
            )
            for table in document["tables"]
        ]
        return cls(**{**document, "tables": tables})


@dataclass(frozen=True, slots=True)
class FleetRun:
    """One run of one measurement of `scale`."""

    name: str
    nodes: int
    seed: int
    commit: str
    """Commit of the sources."""
    wall_s: float
    """Duration of the run in real seconds."""
    readings: dict[str, float | list[float] | None]
    """By name: numbers, samples, or None for what never came."""

    LIST: ClassVar[str] = "runs"
    """The name of their list in the file."""

    @property
    def key(self) -> Key:
        """A later run with this key replaces it."""
        return (self.name, self.nodes, self.seed)

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> Self:
        """Read an entry of a file."""
        return cls(**document)


Entry = TypeVar("Entry", Taken, FleetRun)


class Results(Generic[Entry]):
    """The latest run for each key, in one file."""

    def __init__(self, path: Path, kind: type[Entry]) -> None:
        """
        Read the file, which may not exist yet.

        Raises:
            OSError, ValueError, LookupError, TypeError: the file has other contents.
        """
        self._path = path
        documents = json.loads(path.read_text())[kind.LIST] if path.exists() else []
        self._entries: dict[Key, Entry] = {entry.key: entry for entry in map(kind.from_json, documents)}

    def __iter__(self) -> Iterator[Entry]:
        """Sorted by key."""
        return (self._entries[key] for key in sorted(self._entries))

    def get(self, key: Key) -> Entry | None:
        """The latest run with this key; None if there was none."""
        return self._entries.get(key)

    def put(self, entry: Entry) -> None:
        """Add a run, and write the file."""
        self._entries[entry.key] = entry
        lines = [json.dumps(_rounded(asdict(each)), ensure_ascii=False) for each in self]
        written = self._path.with_suffix(".tmp")
        written.write_text(f'{{"{entry.LIST}": [\n' + ",\n".join(lines) + "\n]}\n")
        written.replace(self._path)


def _rounded(value: Any) -> Any:
    """The same with five digits in each number: no measurement is more precise."""
    if isinstance(value, dict):
        return {name: _rounded(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [_rounded(item) for item in value]
    return float(f"{value:.5g}") if isinstance(value, float) else value
