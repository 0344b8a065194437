"""The context that every benchmark receives, and the error for a benchmark that cannot be completed."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path


class FailedError(Exception):
    """A measurement could not be completed. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Bench:
    """The context of one benchmark run: a scratch directory, a progress callback and the amount of work."""

    directory: Path
    """An empty directory that is removed afterwards. Its path is short enough to hold Unix sockets."""
    progress: Callable[[str], None]
    """Called with a progress message for each step that takes more than a few seconds."""
    share: float = 1.0
    """
    The fraction of the full workload to run (`--share`).

    A smaller fraction is faster, but gives noisier results.
    """

    def scaled(self, full_amount: int) -> int:
        """Scales a count or duration of the full benchmark by `share`, and returns at least 1."""
        return max(1, round(full_amount * self.share))
