"""
Runs `weaveipam` so that a test can list its asyncio tasks, and raise an exception in any of them.

As a program, it takes a directory and then the arguments of `weaveipam`. On SIGUSR2, it obeys the file
`order` in that directory, and then writes the file `tasks`.
"""

from __future__ import annotations

import asyncio
import json
import re
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

PLANTED = "planted"
BREAK_ELECTION, REPAIR_ELECTION = "break the election", "repair the election"
"""The orders that start and end a lasting bug. Any other order is a kind of task."""


def with_faults(command: Sequence[str], directory: Path) -> list[str]:
    """Returns a command line that runs this program in place of `-m weaveipam`."""
    at = command.index("-m")
    return [*command[:at], "-P", __file__, str(directory), *command[at + 2 :]]


def send_order(process: subprocess.Popen[Any], directory: Path, order: str = "") -> Counter[str] | None:
    """Sends an order, and returns the number of tasks of each kind, or None if the process has exited."""
    from simulations.testbeds.waiting import wait_until  # noqa: PLC0415 - the program does not need it

    listing = directory / "tasks"
    wait_until(lambda: listing.exists() or process.poll() is not None)  # the signal has its handler
    listing.unlink(missing_ok=True)
    (directory / "order").write_text(order)
    process.send_signal(signal.SIGUSR2)
    wait_until(lambda: listing.exists() or process.poll() is not None)
    return Counter(json.loads(listing.read_text())) if listing.exists() else None


def _kind_of(task: Any) -> str:
    return f"{re.sub(r'^Task-[0-9]+$', 'task', task.get_name())}: {task.get_coro().__qualname__}"


def _obey(directory: Path) -> None:
    order = (directory / "order").read_text()
    if order in (BREAK_ELECTION, REPAIR_ELECTION):
        election = sys.modules["weaveipam.daemon.kubernetes.services.results"].ElectionResults
        election.working = getattr(election, "working", election.elect)
        election.elect = election.working if order == REPAIR_ELECTION else None
    elif order:
        _fail(order)
    _write_listing(directory, [*map(_kind_of, asyncio.all_tasks())])


def _fail(kind: str) -> None:
    """Raises an exception in one task of a kind, as soon as there is one that waits."""
    error = KeyError(f"{PLANTED} in {kind}")
    for task in (task for task in list[Any](asyncio.all_tasks()) if _kind_of(task) == kind):
        # An exception inside the group's own wait would orphan its tasks, which would then look restarted.
        if group := _awaited_group(task):
            group.create_task(_raise(error))
            return
        # A task that awaits another task gets the exceptions of that one.
        waiter = task._fut_waiter
        if waiter is not None and not waiter.done() and not isinstance(waiter, asyncio.Task):
            task.get_loop().call_soon(_fail_again_if_cancelled, task)  # runs just before the task wakes up
            waiter.set_exception(error)
            return
    asyncio.get_running_loop().call_later(0.05, _fail, kind)


def _fail_again_if_cancelled(task: Any) -> None:
    """Repeats the order if a cancellation has arrived since, which asyncio raises in place of the error."""
    if task._must_cancel:
        _fail(_kind_of(task))


def _awaited_group(task: asyncio.Task[Any]) -> Any:
    """Returns the task group at whose end a task waits, or None."""
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        if frame.f_code is asyncio.TaskGroup.__aexit__.__code__:
            return frame.f_locals["self"]
        coroutine = coroutine.cr_await
    return None


async def _raise(error: Exception) -> None:
    raise error


def _write_listing(directory: Path, kinds: list[str]) -> None:
    (directory / "new").write_text(json.dumps(kinds))
    (directory / "new").replace(directory / "tasks")


def _main() -> None:
    from weaveipam.cli import main  # noqa: PLC0415 - only the program needs it

    directory = Path(sys.argv.pop(1))

    def on_signal(*_: object) -> None:
        try:
            asyncio.get_running_loop().call_soon_threadsafe(_obey, directory)
        except RuntimeError:  # the event loop is not running yet, or no longer
            _write_listing(directory, [])

    signal.signal(signal.SIGUSR2, on_signal)
    _write_listing(directory, [])
    try:
        main()
    finally:
        signal.signal(signal.SIGUSR2, signal.SIG_IGN)  # Python removes its own handlers before it exits


if __name__ == "__main__":
    _main()
