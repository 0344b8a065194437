"""Both functions that wait for a condition."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from simulations.testbeds.waiting import WaitTimeoutError, async_wait_until, wait_until


def wait_in_a_loop(*arguments: Any, **options: Any) -> Any:
    """Runs `async_wait_until` in a new event loop."""
    return asyncio.run(async_wait_until(*arguments, **options))


both = pytest.mark.parametrize("wait", [wait_until, wait_in_a_loop])


@both
def test_the_first_accepted_result_is_returned(wait: Callable[..., Any]) -> None:
    """Rejected results and ignored errors continue the wait, but any other error ends it."""
    numbers = map(int, ["0", "ignored", "1", "2", "0", "fatal"])
    assert 1 == wait(lambda: next(numbers), ignoring=ValueError)
    assert 0 == wait(lambda: next(numbers), accept=lambda number: number < 2)
    with pytest.raises(ValueError, match="fatal"):
        wait(lambda: next(numbers), ignoring=OSError)


@both
def test_a_timeout_is_explained(wait: Callable[..., Any]) -> None:
    """The error says what was awaited and what was last seen."""
    with pytest.raises(WaitTimeoutError, match=r"until a pod runs; last seen: \[\]\nthe log"):
        wait(list, "a pod runs", timeout_s=0, details=lambda: "the log")
    with pytest.raises(WaitTimeoutError, match=r"lambda: 1 / 0.*last seen: ZeroDivisionError"):
        wait(lambda: 1 / 0, ignoring=ZeroDivisionError, timeout_s=0)


async def test_a_coroutine_is_awaited_within_the_timeout() -> None:
    """A probe that hangs is cancelled, and a probe's own timeout is not mistaken for the wait's."""
    assert "done" == await async_wait_until(lambda: asyncio.sleep(0, "done"))
    with pytest.raises(WaitTimeoutError, match="did not return"):
        await async_wait_until(asyncio.Event().wait, timeout_s=0)
    with pytest.raises(TimeoutError, match=r"^$"):
        await async_wait_until(lambda: asyncio.wait_for(asyncio.Event().wait(), 0))
