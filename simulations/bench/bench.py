"""The arguments of every part: a directory of its own, the amount of work, and a function for progress."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path


class FailedError(Exception):
    """Something could not be measured; the message says why."""


@dataclass(frozen=True, slots=True)
class Bench:
    """The surroundings of one part's run."""

    directory: Path
    """Empty, and removed afterwards; its path is short enough for sockets in it."""
    tell: Callable[[str], None]
    """Called with a line for each step that takes longer than some seconds."""
    share: float = 1.0
    """Amount of work relative to the published page, over 0; less is faster and noisier."""

    def rounds(self, whole: int) -> int:
        """Number of repetitions, if the published page has `whole`; at least one."""
        return max(1, round(whole * self.share))
