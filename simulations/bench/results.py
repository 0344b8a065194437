"""
The data model for the results of `bench` and `scale`, and the JSON file that stores them.

Because the results are stored, a page can be regenerated without repeating the measurements. A *bar* is the
target that a measured value should meet.

Table titles, row texts and column headings identify the stored values, so rewording one breaks the comparison
with earlier results. In a row text, "beside X" means "as a multiple of X".
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, ClassVar, Generic, Self, TypeAlias, TypeVar

Column: TypeAlias = int | str
"""A column heading, which is a number or text."""
Key: TypeAlias = tuple[str, int, int]
"""The identity of a run: its name, number of nodes and seed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """One measured quantity, with a value for each column of its table."""

    text: str
    """The row's label, which also identifies it in the stored results."""
    unit: str
    """A unit that `simulations.report.formatting.reading` accepts, such as `s`, `B`, or `x` for a ratio."""
    values: Sequence[float | None]
    """The value for each column, or None where it was not measured."""
    bar: float | Sequence[float | None] | None = None
    """The target, either one for all columns or one per column. None means that there is no target."""
    more_is_better: bool = False
    """Whether the target is a minimum rather than a maximum."""
    is_difference: bool = False
    """Whether a baseline was subtracted, so that 0 only means that the value was too small to measure."""

    def bars(self) -> list[float | None]:
        """Returns the target of each column."""
        if isinstance(self.bar, Sequence):
            return [*self.bar]
        return [self.bar] * len(self.values)

    def missed(self) -> list[bool]:
        """Returns, for each column, whether the value misses its target."""
        return [
            value is not None and bar is not None and (value < bar if self.more_is_better else value > bar)
            for value, bar in zip(self.values, self.bars(), strict=True)
        ]


@dataclass(frozen=True, slots=True, kw_only=True)
class Table:
    """A table of related measurements."""

    title: str
    text: str
    """A description of the measurement, in a sentence or two of Markdown."""
    columns: Sequence[Column]
    rows: Sequence[Row]
    across: str = ""
    """The heading of the first column, which says what the numbers in the other headings count."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BenchmarkRun:
    """The result of one run of a benchmark."""

    name: str
    """The benchmark's key in `BENCHMARKS`."""
    commit: str
    """The Git commit that was measured."""
    date: str
    wall_s: float
    """The wall-clock duration of the run, in seconds."""
    machine: str
    pace_s: float
    """The seconds that a fixed workload took just before the run. See `hardware.calibrate`."""
    share: float
    """The fraction of the full workload that was run. See `Bench.share`."""
    tables: Sequence[Table] = field(default_factory=tuple)
    release: str = ""
    """The version of weaveipam at `commit`. Older files lack it."""

    LIST: ClassVar[str] = "parts"
    """The JSON key under which the file lists these entries."""

    @property
    def key(self) -> Key:
        """The identity of the run. A later run with the same key replaces this one."""
        return (self.name, 0, 0)

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> Self:
        """Parses an entry of the results file. Older files also list the rows to plot, which are ignored."""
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
    """The result of one run of a `scale` measurement."""

    name: str
    nodes: int
    seed: int
    commit: str
    """The Git commit that was measured."""
    wall_s: float
    """The wall-clock duration of the run, in seconds."""
    readings: dict[str, float | list[float] | None]
    """
    The measured values by name. Each is a number, a list of samples, or None if the event never happened.
    """
    release: str = ""
    """The version of weaveipam at `commit`. Older files lack it."""

    LIST: ClassVar[str] = "runs"
    """The JSON key under which the file lists these entries."""

    @property
    def key(self) -> Key:
        """The identity of the run. A later run with the same key replaces this one."""
        return (self.name, self.nodes, self.seed)

    @classmethod
    def from_json(cls, document: dict[str, Any]) -> Self:
        """Parses an entry of the results file."""
        return cls(**document)


Entry = TypeVar("Entry", BenchmarkRun, FleetRun)


class Results(Generic[Entry]):
    """A JSON file that stores the latest run for each key."""

    def __init__(self, path: Path, kind: type[Entry]) -> None:
        """
        Loads the file, or starts empty if it does not exist yet.

        Raises:
            OSError, ValueError, LookupError, TypeError: the file is unreadable, or is not a results file.
        """
        self._path = path
        self._kind: type[Entry] = kind
        documents = json.loads(path.read_text())[kind.LIST] if path.exists() else []
        self._entries: dict[Key, Entry] = {entry.key: entry for entry in map(kind.from_json, documents)}

    def __iter__(self) -> Iterator[Entry]:
        """Iterates over the runs in the order of their keys."""
        return (self._entries[key] for key in sorted(self._entries))

    def get(self, key: Key) -> Entry | None:
        """Returns the latest run with this key, or None if there is none."""
        return self._entries.get(key)

    def put(self, entry: Entry) -> None:
        """
        Adds or replaces a run, and rewrites the file atomically.

        The run is rounded in memory too, so that a page is the same when it is regenerated from the file.
        """
        self._entries[entry.key] = self._kind.from_json(_rounded(asdict(entry)))
        lines = [json.dumps(asdict(run), ensure_ascii=False) for run in self]
        temporary = self._path.with_suffix(".tmp")
        temporary.write_text(f'{{"{entry.LIST}": [\n' + ",\n".join(lines) + "\n]}\n")
        temporary.replace(self._path)


def _rounded(value: Any) -> Any:
    """Returns a copy with every float rounded to five significant digits. No measurement is more precise."""
    if isinstance(value, dict):
        return {name: _rounded(item) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return [_rounded(item) for item in value]
    return float(f"{value:.5g}") if isinstance(value, float) else value
