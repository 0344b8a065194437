"""Records the completed steps of a long run in a file, so that the run can continue after an interruption."""

from __future__ import annotations

import time
from pathlib import Path


class Checkpoint:
    """
    The progress of one run.

    The file's first line has the run's start time and conditions, and each further line names a completed
    step. Lines are only appended, so child processes can record steps too.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    def start(self, conditions: str, *, again: bool = False) -> None:
        """Starts a new run, unless the recorded one had the same `conditions` and `again` is false."""
        if again or not self.path.exists() or self._lines()[0].partition(" ")[2] != conditions:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            self.path.write_text(f"{time.time():.0f} {conditions}\n", encoding="utf-8")

    def started_at(self) -> int:
        """Returns when the run first started, in seconds since the epoch."""
        return int(self._lines()[0].partition(" ")[0])

    def completed(self) -> set[str]:
        """Returns the names of the completed steps."""
        return set(self._lines()[1:-1])

    def complete(self, step: str) -> None:
        """Records that a step need not run again."""
        with self.path.open("a", encoding="utf-8") as file:
            file.write(f"{step}\n")

    def finish(self) -> None:
        """Forgets the run, so that the next one starts from the beginning."""
        self.path.unlink(missing_ok=True)

    def _lines(self) -> list[str]:
        return self.path.read_text(encoding="utf-8").split("\n")
