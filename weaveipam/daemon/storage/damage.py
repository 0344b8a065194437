"""
Reports damaged stores and other data losses in `weaveipam check`, until an operator acknowledges them.

Each finding is a file next to the store, so it survives restarts. The operator acknowledges a finding by
moving or deleting its file:

- `STORE.corrupt-N` is a damaged store. A small JSON file next to it summarizes the recovery.
- `STORE.KIND-N` lists the N losses of one kind. Each new loss changes N, so a command that was copied from an
  earlier finding cannot acknowledge a loss that the operator has not seen.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.notifications import Loss, LossKind
from weaveipam.core.protocol.wording import NAMED_MAX
from weaveipam.system import files

CORRUPT_INFIX = ".corrupt-"
"""The infix in the file name of a damaged store, between the store's name and a sequence number."""
SUMMARY_SUFFIX = ".json"
SUBJECTS_MAX = 1000
"""The most losses of one kind that a file lists. Older losses are only counted."""

_TEXTS: Mapping[LossKind, tuple[str, ...]] = {
    "store-cut": (
        "the journal of the daemon's store was corrupt, so its most recent changes were lost ({}).",
        "Addresses that are in use may be allocated again.",
        "Check the disk.",
        "Compare `weaveipam allocations` with the containers and machines that use addresses from this node.",
        "Restore missing allocations with `weaveipam claim`",
    ),
    "records-may-be-lost": (
        "durable allocations and sticky names of these removed daemons may be lost: {}.",
        "Their addresses may be allocated again.",
        "If the cluster had any, restore a backup, or claim the missing addresses with `weaveipam claim`",
    ),
    "allocation-lost": (
        "these durable allocations of a removed daemon could not be kept: {}.",
        "Their addresses belong to another key, or to no pool.",
        "If a machine still uses such an address, allocate a new one for it",
    ),
    "name-lost": (
        (
            "these sticky names get other addresses, because theirs were allocated to another key or removed "
            "from their pool: {}."
        ),
        "Update DNS records and firewall rules that have the old addresses",
    ),
    "allocated-after-revert": (
        "this daemon was reverted to a snapshot, and made these allocations before it noticed: {}.",
        "Clients that it served after the snapshot was taken may have the same addresses.",
        "Restart the listed containers, and release and allocate the other keys again",
    ),
}
"""The message for each kind of loss, with a placeholder for the list of what was lost."""


@dataclass(frozen=True, slots=True)
class Damage:
    """The summary of the recovery of one damaged store."""

    cause: str
    intact: int
    """The number of readable records."""
    allocations: int
    """The number of allocations in the new store."""
    lost: int | None
    """The number of records that may be lost, or None if it is unknown."""

    @property
    def outcome(self) -> str:
        """A human-readable description of the counts, without a final full stop."""
        if self.lost is None:
            lost = "all"
        elif self.lost == 0:
            lost = "0"
        else:
            lost = f"up to {self.lost:,}"
        return (
            f"Records recovered: {self.intact:,} (allocations: {self.allocations:,}). "
            f"Records that may be lost: {lost}"
        )


def write_summary(damaged_store: Path, damage: Damage) -> None:
    """Writes the summary for the damaged store that is, or will be, at `damaged_store`. Raises OSError."""
    files.replace(_summary_path(damaged_store), json.dumps(asdict(damage)).encode() + b"\n", 0o600)


def read_summary(damaged_store: Path) -> Damage | None:
    """Returns the summary for a damaged store, or None if the summary is missing or unreadable."""
    try:
        stored = json.loads(_summary_path(damaged_store).read_bytes())
        lost = None if stored["lost"] is None else int(stored["lost"])
        return Damage(str(stored["cause"]), int(stored["intact"]), int(stored["allocations"]), lost)
    except (OSError, ValueError, KeyError, TypeError):
        return None


class LossLog:
    """The unacknowledged data losses of one store. This class is not thread-safe."""

    def __init__(self, store: Path) -> None:
        self._store = store
        self._unwritten: dict[LossKind, _Losses] = {}
        """Losses that could not be written to disk yet, by kind."""

    def add(self, losses: Iterable[Loss]) -> None:
        """
        Durably records losses.

        If the write fails, the losses stay in memory. `problems` then still reports them, and retries the
        write.
        """
        subjects: dict[LossKind, list[str]] = {}
        for loss in losses:
            subjects.setdefault(loss.kind, []).append(loss.subject)
        for kind, new in subjects.items():
            self._unwritten[kind] = self._current(kind).extended(new)
        self._write()

    def problems(self) -> list[Problem]:
        """Returns one problem for each damaged store, and one for each kind of loss."""
        self._write()
        problems = damage_problems(self._store)
        for kind, (summary, *steps) in _TEXTS.items():
            if not (losses := self._current(kind)).count:
                continue
            path = self._path(kind, losses.count)
            if kind in self._unwritten:
                ending = f"The daemon cannot write {path}, so a restart would clear this finding"
            else:
                ending = f"To clear this finding, move or delete {path} on this node"
            problems.append(Problem(kind, summary.format(losses.describe()), steps=(*steps, ending)))
        return problems

    def _path(self, kind: LossKind, count: int) -> Path:
        return self._store.with_name(f"{self._store.name}.{kind}-{count}")

    def _counts(self, kind: LossKind) -> list[int]:
        """Returns the N of each `STORE.KIND-N` file. A crash in `_write` can leave more than one."""
        prefix = f"{self._store.name}.{kind}-"
        suffixes = (file.name.removeprefix(prefix) for file in self._store.parent.glob(f"{prefix}*"))
        return [int(suffix) for suffix in suffixes if suffix.isdecimal()]

    def _current(self, kind: LossKind) -> _Losses:
        if kind in self._unwritten:
            return self._unwritten[kind]
        count = max(self._counts(kind), default=0)
        try:
            return _Losses(count, tuple(map(str, json.loads(self._path(kind, count).read_bytes()))))
        except (OSError, ValueError, TypeError):
            return _Losses(count, ())

    def _write(self) -> None:
        for kind, losses in list(self._unwritten.items()):
            content = json.dumps(losses.subjects, indent=0).encode() + b"\n"
            with suppress(OSError):
                files.replace(self._path(kind, losses.count), content, 0o600)
                del self._unwritten[kind]
                for count in self._counts(kind):
                    if count < losses.count:
                        self._path(kind, count).unlink()


@dataclass(frozen=True, slots=True)
class _Losses:
    """The recorded losses of one kind."""

    count: int
    subjects: tuple[str, ...]
    """What was lost, such as keys or daemon names, for the last `SUBJECTS_MAX` losses, oldest first."""

    def extended(self, subjects: Iterable[str]) -> _Losses:
        """Returns a copy with more losses. A subject that is already listed is not counted again."""
        merged = tuple(dict.fromkeys((*self.subjects, *subjects)))
        return _Losses(self.count + len(merged) - len(set(self.subjects)), merged[-SUBJECTS_MAX:])

    def describe(self) -> str:
        """Returns a human-readable list of the latest subjects, followed by the number of omitted ones."""
        latest_subjects = self.subjects[-NAMED_MAX:]
        if not latest_subjects:
            return f"{self.count:,} (see the log)"
        more = self.count - len(latest_subjects)
        return ", ".join(latest_subjects) + (f" and {more:,} more" if more > 0 else "")


def damage_problems(store: Path) -> list[Problem]:
    """Returns one problem for each damaged store that has been set aside next to `store`."""
    prefix = store.name + CORRUPT_INFIX
    names = {file.name.removesuffix("-wal") for file in store.parent.glob(f"{prefix}*")}
    damaged_stores = (store.with_name(name) for name in sorted(names) if name.removeprefix(prefix).isdigit())
    return [_describe(damaged_store) for damaged_store in damaged_stores]


def _describe(damaged_store: Path) -> Problem:
    damage = read_summary(damaged_store)
    cause = "" if damage is None else f" ({damage.cause})"
    outcome = "Any of its records may be lost" if damage is None else damage.outcome
    return Problem(
        "store-damaged",
        f"the daemon's store was damaged{cause}, so the daemon took a new identity.",
        steps=(
            f"{outcome}.",
            (
                "Check the disk, and compare `weaveipam allocations` with the containers and machines that "
                "use addresses from this node."
            ),
            "Restart the containers that are missing.",
            (
                "Then remove the earlier identity, which frees the missing addresses, so immediately restore "
                "those of machines with `weaveipam claim`."
            ),
            f"To clear this finding, move or delete {damaged_store}* on this node",
        ),
    )


def _summary_path(damaged_store: Path) -> Path:
    return damaged_store.with_name(damaged_store.name + SUMMARY_SUFFIX)
