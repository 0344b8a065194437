"""
Waits in real time for a condition that no event reports, such as the state of another process.

    wait_until(socket.exists)
    pods = wait_until(list_pods, "three pods run", accept=lambda pods: len(pods) == 3)
    await async_wait_until(lambda: client.listing(kind), "the CRD is served", ignoring=NotFoundError)
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from typing import Any, TypeAlias, TypeVar, cast

T = TypeVar("T")

Errors: TypeAlias = type[Exception] | tuple[type[Exception], ...]

TIMEOUT_S = 60.0
"""The default timeout, which is generous because the machine may be busy."""
_PAUSE_S, _SLOW_PAUSE_S = 0.3, 1.5
"""The longest default pauses of `wait_until`, after a quick probe and after a slow one."""


class WaitTimeoutError(TimeoutError):
    """A condition did not become true in time."""

    def __init__(self, message: str, last: Any = None) -> None:
        super().__init__(message)
        self.last = last
        """The probe's last result, or the ignored exception that it raised instead."""


def wait_until(
    probe: Callable[[], T | None],
    what: str = "",
    *,
    accept: Callable[[T], object] = bool,
    ignoring: Errors = (),
    timeout_s: float = TIMEOUT_S,
    pause_s: float | None = None,
    details: Callable[[], object] | None = None,
) -> T:
    """
    Calls `probe` until its result is accepted, and returns that result.

    Args:
        probe: Reads the current state. It is called at least once, and can raise an error to end the wait.
        what: The awaited state, for the error message. The default is the probe's name or source code.
        accept: Returns whether a result ends the wait. By default, any truthy result does.
        ignoring: The probe's exceptions that mean "not yet".
        timeout_s: The time after which the next unsuccessful call is the last.
        pause_s: The longest pause between two calls, and so the resolution of a measurement. By default,
            a slow probe such as kubectl gets longer pauses, so that it leaves the CPU to what it waits for.
        details: Returns more text for the error message, such as a log.

    Raises:
        WaitTimeoutError: time ran out.
    """
    deadline = time.monotonic() + timeout_s
    pauses = _growing_pauses(_PAUSE_S if pause_s is None else pause_s)
    last: Any
    while True:
        began = time.monotonic()
        try:
            last = probe()
        except ignoring as error:
            last = error
        else:
            if accept(cast("T", last)):
                return cast("T", last)
        if time.monotonic() >= deadline:
            raise _timeout_error(what or _describe(probe), timeout_s, last, details)
        rest_s = min(3 * (time.monotonic() - began), _SLOW_PAUSE_S) if pause_s is None else 0
        time.sleep(max(next(pauses), rest_s))


async def async_wait_until(
    probe: Callable[[], Awaitable[object] | object],
    what: str = "",
    *,
    accept: Callable[[Any], object] = bool,
    ignoring: Errors = (),
    timeout_s: float = TIMEOUT_S,
    pause_s: float = 0.05,
    details: Callable[[], object] | None = None,
) -> Any:
    """
    Waits as `wait_until` does, but lets other tasks run. With `pause_s=0`, it probes on every loop iteration.

    If the probe returns a coroutine, the coroutine is awaited, and is cancelled when time runs out.
    """
    pauses = _growing_pauses(pause_s)
    last: object = "nothing, because the first call did not return"
    try:
        async with asyncio.timeout(timeout_s) as timeout:
            while True:
                try:
                    result = probe()
                    last = await result if inspect.iscoroutine(result) else result
                except ignoring as error:
                    last = error
                else:
                    if accept(last):
                        return last
                await asyncio.sleep(next(pauses))
    except TimeoutError as error:
        if not timeout.expired():  # the probe's own error
            raise
        raise _timeout_error(what or _describe(probe), timeout_s, last, details) from error


def _growing_pauses(longest_s: float) -> Iterator[float]:
    """Yields pauses that double up to a limit, so that short waits are quick and long waits are cheap."""
    yield from (longest_s / divisor for divisor in (16, 8, 4, 2))
    yield from itertools.repeat(longest_s)


def _describe(probe: Callable[[], object]) -> str:
    if not inspect.isfunction(probe):
        return repr(probe)
    if probe.__name__ == "<lambda>":
        with suppress(OSError):
            return f"`{' '.join(inspect.getsource(probe).split())}`"
    return probe.__qualname__


def _timeout_error(
    what: str, timeout_s: float, last: object, details: Callable[[], object] | None
) -> WaitTimeoutError:
    seen = f"{type(last).__name__}: {last}" if isinstance(last, Exception) else repr(last)
    message = f"timed out after {timeout_s:g} s waiting until {what}; last seen: {seen}"
    if details:
        message += f"\n{details()}"
    return WaitTimeoutError(message, last)
