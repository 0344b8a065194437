"""
Reports damaged stores in `weaveipam check`, for as long as their files are in the data directory.

Beside each damaged store is a small JSON file with the result of its recovery, so the finding survives
restarts. The operator ends the finding by moving the damaged store away.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from weaveipam.core.protocol.requests.conflicts import Problem
from weaveipam.system import files

ASIDE = ".corrupt-"
"""Stands between the name of a store and the number of a damaged one."""
SUMMARY_SUFFIX = ".json"


@dataclass(frozen=True, slots=True)
class Damage:
    """The summary of one recovery."""

    cause: str
    intact: int
    """The number of readable records."""
    allocations: int
    """The number of allocations in the new store."""
    lost: int | None
    """The number of records that may be lost; None if it is not known."""

    @property
    def outcome(self) -> str:
        """The counts, as a sentence without its full stop."""
        lost = {None: "all", 0: "0"}.get(self.lost) or f"up to {self.lost:,}"
        return (
            f"Records recovered: {self.intact:,} (allocations: {self.allocations:,}). "
            f"Records that may be lost: {lost}"
        )


def write_summary(aside: Path, damage: Damage) -> None:
    """Stores the summary for the damaged store that is, or will be, at `aside`. Raises OSError."""
    files.replace(_summary_path(aside), json.dumps(asdict(damage)).encode() + b"\n", 0o600)


def read_summary(aside: Path) -> Damage | None:
    """The summary for the damaged store at `aside`; None if it is missing or unreadable."""
    try:
        stored = json.loads(_summary_path(aside).read_bytes())
        lost = None if stored["lost"] is None else int(stored["lost"])
        return Damage(str(stored["cause"]), int(stored["intact"]), int(stored["allocations"]), lost)
    except (OSError, ValueError, KeyError, TypeError):
        return None


def damage_problems(store: Path) -> list[Problem]:
    """One problem for each damaged store that was set aside beside the store at this path."""
    prefix = store.name + ASIDE
    names = {file.name.removesuffix("-wal") for file in store.parent.glob(f"{prefix}*")}
    found = (store.with_name(name) for name in sorted(names) if name.removeprefix(prefix).isdigit())
    return [Problem("store-damaged", _describe(aside)) for aside in found]


def _describe(aside: Path) -> str:
    damage = read_summary(aside)
    cause = "" if damage is None else f" ({damage.cause})"
    outcome = "Any of its records may be lost" if damage is None else damage.outcome
    return (
        f"the daemon's store was damaged{cause}, so the daemon took a new identity. {outcome}. "
        "Check the disk, and compare `weaveipam allocations` with the containers and machines that use "
        "addresses from this node. Then remove the earlier identity, and restore missing allocations with "
        f"`weaveipam claim`. To clear this finding, move or delete {aside}* on this node"
    )


def _summary_path(aside: Path) -> Path:
    return aside.with_name(aside.name + SUMMARY_SUFFIX)
