"""The supervision of background tasks."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

import pytest

from simulations.testbeds.waiting import async_wait_until
from support.clock import AdvancingClock
from weaveipam.core.protocol.reports import Report
from weaveipam.errors import StorageError
from weaveipam.system.tasks import (
    FAILURES_MAX,
    RECOVERED_S,
    TaskFailedError,
    first_of,
    in_background,
    keep_running,
    restarting,
    start_essential,
    start_job,
    stop_with,
    supervising,
)


async def fail(error: BaseException) -> None:
    """Raises an error."""
    raise error


async def fail_in_group() -> None:
    """Fails as a component with several tasks does."""
    async with asyncio.TaskGroup() as group:
        group.create_task(fail(KeyError("planted")))


@pytest.mark.parametrize("failure", [fail_in_group, lambda: fail(asyncio.CancelledError())])
async def test_a_task_that_keeps_failing_is_restarted_and_reported(
    failure: Callable[[], Awaitable[None]],
) -> None:
    """Each failure is logged and restarts the task. The finding lasts until the task has recovered."""
    reports, clock, runs = list[Report](), AdvancingClock(), list[int]()

    async def work() -> None:
        runs.append(len(supervisor.problems()))
        await (failure() if len(runs) <= FAILURES_MAX else asyncio.Event().wait())

    with supervising(reports.append, clock) as supervisor:
        async with in_background(restarting("watch", work, delays_s=(0.001, 0.001))):
            await async_wait_until(lambda: len(runs) > FAILURES_MAX)
            (problem,) = supervisor.problems()
            clock.advance(RECOVERED_S)
            assert [] == supervisor.problems()

    assert [0] * FAILURES_MAX + [1] == runs
    assert ("task-failing", "watch") == (problem.kind, problem.subject)
    assert ["task-failed"] * FAILURES_MAX == [report.event for report in reports]
    if failure is fail_in_group:
        assert "KeyError('planted')" in problem.summary
        assert "in fail\n" in str(dict(reports[0].fields)["trace"])


@pytest.mark.parametrize(
    ("error", "raised"), [(KeyError(), TaskFailedError), (StorageError("full"), StorageError)]
)
async def test_an_essential_task_ends_the_process(error: Exception, raised: type[Exception]) -> None:
    """The main task cleans up and raises. Only a bug is logged, because other errors explain themselves."""
    reports, cleaned = list[Report](), asyncio.Event()

    async def main() -> None:
        async with AsyncExitStack() as stack:
            stack.enter_context(supervising(reports.append))
            stack.callback(cleaned.set)
            stop_with(stack, start_essential("driver", fail(error)))
            await asyncio.Event().wait()

    with pytest.raises(raised):
        await asyncio.ensure_future(main())
    assert cleaned.is_set()
    assert len(reports) == (raised is TaskFailedError)


async def test_a_failed_job_is_only_logged() -> None:
    """A job's failure is logged immediately, and ends nothing else."""
    reports = list[Report]()
    with supervising(reports.append) as supervisor:
        await asyncio.wait([start_job("scan", fail(KeyError()))])

    assert (["scan"], None) == ([dict(report.fields)["task"] for report in reports], supervisor.fatal)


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
        stop_with(stack, keep_running("node", work))
        await started.wait()

    assert ["task", "client"] == ended


async def test_the_first_coroutine_decides() -> None:
    """The first result or error counts, and the other coroutines have ended by then."""
    before = asyncio.all_tasks()

    assert "quick" == await first_of(asyncio.sleep(60, "slow"), asyncio.sleep(0, "quick"))
    with pytest.raises(KeyError):
        await first_of(asyncio.sleep(60), fail(KeyError()))
    assert before == asyncio.all_tasks()


async def test_a_result_does_not_hide_the_failure_of_another_coroutine() -> None:
    """The error is raised if it occurs together with the first result, or during the cancellation."""

    async def succeed() -> None:
        pass

    async def fail_in_cleanup() -> None:
        try:
            await asyncio.sleep(60)
        finally:
            await fail(KeyError())

    with pytest.raises(KeyError):
        await first_of(succeed(), fail(KeyError()))
    with pytest.raises(KeyError):
        await first_of(succeed(), fail_in_cleanup())
