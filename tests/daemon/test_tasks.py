"""Background tasks of a daemon."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

from support.patience import PATIENCE_S
from weaveipam.daemon.tasks import run_in_background


async def test_a_failure_is_logged_at_once() -> None:
    """A task's failure is logged immediately with the task's name, while the daemon is still running."""
    loop = asyncio.get_running_loop()
    logged: asyncio.Future[str] = loop.create_future()
    loop.set_exception_handler(lambda _, context: logged.set_result(context["message"]))

    async def fail() -> None:
        raise ZeroDivisionError

    async with AsyncExitStack() as stack:
        run_in_background(stack, fail(), "node")
        assert "node has failed" == await asyncio.wait_for(logged, PATIENCE_S)


async def test_a_task_ends_with_its_stack() -> None:
    """A task ends before earlier entries of its exit stack close, such as the client that it uses."""
    started, ended = asyncio.Event(), list[str]()

    async def work() -> None:
        try:
            started.set()
            await asyncio.Event().wait()
        finally:
            ended.append("task")

    async with AsyncExitStack() as stack:
        stack.callback(ended.append, "client")
        run_in_background(stack, work(), "node")
        await started.wait()

    assert ["task", "client"] == ended
