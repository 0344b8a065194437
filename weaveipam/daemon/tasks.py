"""
Starts background tasks whose failures are logged immediately.

By default, asyncio only logs a task's exception when the task is garbage-collected.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from contextlib import AsyncExitStack
from typing import Any, TypeAlias

Work: TypeAlias = Coroutine[Any, Any, None]


def start_task(work: Work, name: str) -> asyncio.Task[None]:
    """Starts a task. If the task fails, its error is passed to the event loop's exception handler."""
    task = asyncio.get_running_loop().create_task(work, name=name)
    task.add_done_callback(_log_failure)
    return task


def run_in_background(stack: AsyncExitStack, work: Work, name: str) -> None:
    """Starts a task like `start_task`, and cancels and awaits it when `stack` exits."""
    task = start_task(work, name)
    stack.push_async_callback(asyncio.wait, (task,))
    stack.callback(task.cancel)


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        context = {"message": f"{task.get_name()} has failed", "exception": error}
        task.get_loop().call_exception_handler(context)
