"""Parts of a node that have something to do when time passes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

from weaveipam.core.protocol.effects import Step


class Timed(Protocol):
    """A part that is woken. Its owner lists it once, for both `wake_at` and `wake`."""

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when to call `wake` at the latest."""

    def wake(self, now: float, /) -> Sequence[Step]:
        """Do what is due. An early call does no harm."""


class Timer(NamedTuple):
    """Makes a `Timed` of two functions."""

    due: Callable[[], float]
    action: Callable[[float], Sequence[Step]]

    @property
    def wake_at(self) -> float:
        """As in `Timed`."""
        return self.due()

    def wake(self, now: float, /) -> Sequence[Step]:
        """As in `Timed`."""
        return self.action(now)
