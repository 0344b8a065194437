"""Pauses that double."""

from __future__ import annotations

import math

from weaveipam.core.retry import Retry


def pauses(retry: Retry, count: int) -> list[float]:
    """The next pauses of a timer."""
    found = []
    for _ in range(count):
        retry.again(100.0)
        found.append(retry.at - 100.0)
    return found


def test_pauses_double_up_to_the_longest() -> None:
    """Pauses double up to the maximum, and stay there for any number of tries."""
    retry = Retry(1.0, 5.0)

    assert retry.at == math.inf
    assert pauses(retry, 5000) == [1.0, 2.0, 4.0, *[5.0] * 4997]


def test_a_new_beginning_has_the_first_pause() -> None:
    """A reset returns to the first pause. With `soon`, one try comes before that pause."""
    retry = Retry(1.0, 5.0, doublings=3)
    retry.soon(7.0)
    assert (retry.at, pauses(retry, 2)) == (7.0, [1.0, 2.0])

    retry.start(7.0)
    assert (retry.at, pauses(retry, 2)) == (8.0, [2.0, 4.0])


def test_other_waits_leave_the_pauses_alone() -> None:
    """A stretched pause, a maximum pause and a stop each affect only one try."""
    retry = Retry(1.0, 50.0)
    retry.again(0.0, stretch=1.5)
    assert retry.at == 1.5
    retry.late(0.0)
    assert retry.at == 50.0
    retry.stop()
    assert (retry.at, pauses(retry, 1)) == (math.inf, [2.0])
