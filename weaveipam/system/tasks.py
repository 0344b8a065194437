"""
Starts and supervises the background tasks of every asyncio process, so that none can fail unnoticed.

| Function | For a task that | If it fails |
| --- | --- | --- |
| `keep_running` | can rebuild its state, as a watch can | it is restarted with a backoff |
| `start_essential` | the process is useless or unsafe without | the process exits with an error |
| `start_job` | ends soon, and that its next occasion repeats | the failure is only recorded |

Prefer `keep_running` for code that reads Kubernetes objects. All daemons see the same objects, so an exit
would stop pods from starting on every node.

Each process runs inside `supervising`, which logs the failures and reports the tasks that keep failing. The
only other way to start a task is an `asyncio.TaskGroup`, which passes a failure to the task that owns it.
`make check` enforces that.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple, TypeAlias, TypeVar

from weaveipam.core.protocol.findings import Problem, one_line
from weaveipam.core.protocol.reports import Report
from weaveipam.errors import WeaveipamError
from weaveipam.system.clock import Backoff, Clock

T = TypeVar("T")
Work: TypeAlias = Callable[[], Coroutine[Any, Any, object]]
"""A function that runs a task from its start. It is called again for each restart."""

RESTART_S = (0.5, 8.0)
"""The initial and the maximum delay before a restart, in seconds."""
FAILURES_MAX = 3
"""The number of failures in a row at which a task is reported as failing."""
RECOVERED_S = 120.0
"""Seconds without a failure after which a task counts as recovered."""
_LOGGED_EVERY = 50
"""If a failing task keeps raising the same error, only one failure in this many is logged."""
_REAL_CLOCK = Clock()


class TaskFailedError(WeaveipamError):
    """An essential task has failed because of a bug, which has been logged."""


class _Streak(NamedTuple):
    """The failures of a task since it last counted as recovered."""

    length: int
    last_at: float
    error: str


class Supervisor:
    """Records the failures of one process's tasks. Get it from `supervising`."""

    def __init__(self, report: Callable[[Report], None], clock: Clock) -> None:
        self.fatal: WeaveipamError | None = None
        """Why the process must exit, if it must."""
        self._report = report
        self._clock = clock
        self._main_task = asyncio.current_task()
        self._streaks: dict[str, _Streak] = {}

    def problems(self) -> list[Problem]:
        """Returns a finding for each task that keeps failing."""
        advice = ("This is a bug.", "Run `weaveipam support-bundle` on that node, and report it.")
        return [
            Problem(
                "task-failing", f"The task '{name}' keeps failing with {streak.error}", name, steps=advice
            )
            for name, streak in sorted(self._streaks.items())
            if streak.length >= FAILURES_MAX and self._is_recent(streak)
        ]

    def record(self, name: str, error: BaseException) -> None:
        """Logs the failure of a task with its traceback."""
        before, cause = self._streaks.get(name), one_line(repr(root_cause(error)), 200)
        length = before.length + 1 if before and self._is_recent(before) else 1
        self._streaks[name] = _Streak(length, self._clock.now(), cause)
        if length <= FAILURES_MAX or length % _LOGGED_EVERY == 0 or (before and before.error != cause):
            self._report(Report.error("task-failed", task=name, error=cause, trace=trace_of(error)))

    def end_process(self, name: str, error: BaseException) -> None:
        """Interrupts the main task, in which `supervising` then raises the error."""
        if not isinstance(error, WeaveipamError):
            self.record(name, error)
            error = TaskFailedError(f"stopped because of a bug in the task '{name}'. See the log for details")
        if self.fatal is None and self._main_task is not None:
            self.fatal = error
            self._main_task.cancel()

    def _is_recent(self, streak: _Streak) -> bool:
        return self._clock.now() < streak.last_at + RECOVERED_S


_SUPERVISOR: ContextVar[Supervisor | None] = ContextVar("supervisor", default=None)


@contextmanager
def supervising(report: Callable[[Report], None], clock: Clock = _REAL_CLOCK) -> Iterator[Supervisor]:
    """
    Supervises all tasks that are started within the block, which belongs to a process's main task.

    Raises:
        WeaveipamError: an essential task has failed. The block was cancelled, so its cleanup has run.
    """
    supervisor = Supervisor(report, clock)
    token = _SUPERVISOR.set(supervisor)
    try:
        yield supervisor
    except asyncio.CancelledError:
        if supervisor.fatal is None:
            raise
    finally:
        _SUPERVISOR.reset(token)
    if supervisor.fatal is not None:
        raise supervisor.fatal


def keep_running(name: str, work: Work) -> asyncio.Task[None]:
    """Starts a task that is restarted after each failure, until it returns or is cancelled."""
    return start_essential(name, restarting(name, work))


def start_essential(name: str, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task whose failure ends the process. A `WeaveipamError` becomes the process's own error."""
    return _start(name, work, is_fatal=True)


def start_job(name: str, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Starts a task whose failure is only recorded. The caller must keep a reference to it."""
    return _start(name, work, is_fatal=False)


def stop_with(stack: AsyncExitStack, task: asyncio.Task[Any]) -> None:
    """Cancels and awaits a task when `stack` exits."""
    stack.push_async_callback(cancel_and_wait, task)


async def cancel_and_wait(*tasks: asyncio.Task[Any]) -> None:
    """Cancels one or more tasks, and waits until they have ended."""
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)


@asynccontextmanager
async def in_background(work: Coroutine[Any, Any, None], name: str = "") -> AsyncIterator[asyncio.Task[None]]:
    """Runs an essential task until the context exits."""
    task = start_essential(name or getattr(work, "__qualname__", "background"), work)
    try:
        yield task
    finally:
        await cancel_and_wait(task)


async def restarting(
    name: str,
    work: Work,
    *,
    delays_s: tuple[float, float] = RESTART_S,
    clock: Clock = _REAL_CLOCK,
    failed: Callable[[BaseException, float], None] | None = None,
) -> None:
    """
    Runs `work` in the current task, and again after each failure, until it returns or is cancelled.

    Args:
        name: The name in the log and in findings.
        work: Runs the task from its start.
        delays_s: The initial and the maximum delay before a restart.
        clock: Times the delays.
        failed: Receives each error and the following delay, in place of the supervisor.
    """
    backoff = Backoff(*delays_s)
    while True:
        began_at = clock.now()
        # Each run has its own task, so that a cancellation which leaks out of it counts as a failure too.
        run = asyncio.get_running_loop().create_task(work(), name=name)
        try:
            await asyncio.wait([run])
        finally:
            await cancel_and_wait(run)
        error = asyncio.CancelledError() if run.cancelled() else run.exception()
        if error is None:
            return
        if clock.now() >= began_at + RECOVERED_S:
            backoff.reset()
        delay_s = backoff.next_s()
        if failed is None:
            record_failure(name, error)
        else:
            failed(error, delay_s)
        await clock.sleep(delay_s)


async def first_of(*works: Coroutine[Any, Any, T]) -> T:
    """Runs coroutines concurrently until one ends. Returns its result, or raises the error of any of them."""
    tasks = [asyncio.get_running_loop().create_task(work) for work in works]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        first = next(task for task in tasks if task.done())
    finally:
        await cancel_and_wait(*tasks)
    failed = (task for task in tasks if not task.cancelled() and task.exception() is not None)
    return next(failed, first).result()


async def run_to_completion(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine to its end even if the caller is cancelled, so that it is never left half done."""
    task = asyncio.get_running_loop().create_task(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.gather(asyncio.shield(task), return_exceptions=True)
        raise


def record_failure(name: str, error: BaseException, *, is_fatal: bool = False) -> None:
    """Passes a failure to the supervisor, or outside `supervising` to the event loop's exception handler."""
    if (supervisor := _SUPERVISOR.get()) is None:
        asyncio.get_running_loop().call_exception_handler({"message": f"{name} failed", "exception": error})
    elif is_fatal:
        supervisor.end_process(name, error)
    else:
        supervisor.record(name, error)


def root_cause(error: BaseException) -> BaseException:
    """Returns the first error that a task group has wrapped, or else the error itself."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def trace_of(error: BaseException) -> str:
    """Returns the traceback of an error's root cause."""
    return "".join(traceback.format_exception(root_cause(error)))


def _start(name: str, work: Coroutine[Any, Any, T], *, is_fatal: bool) -> asyncio.Task[T]:
    task = asyncio.get_running_loop().create_task(work, name=name)
    task.add_done_callback(partial(_note_end, is_fatal=is_fatal))
    return task


def _note_end(task: asyncio.Task[Any], *, is_fatal: bool) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        record_failure(task.get_name(), error, is_fatal=is_fatal)
