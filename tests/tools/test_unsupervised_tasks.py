"""The check that every task is supervised."""

from __future__ import annotations

import pytest

from tools.unsupervised_tasks import find_unsupervised


@pytest.mark.parametrize(
    "source",
    [
        "asyncio.create_task(work())",
        "self.task = asyncio.ensure_future(work())",
        "asyncio.get_running_loop().create_task(work())",
        "start = loop.create_task",
        "from asyncio import create_task",
        "asyncio.Task(work())",
    ],
)
def test_a_task_outside_a_group_is_rejected(source: str) -> None:
    """Each way to start a bare task is found, even if the code keeps a reference to the task."""
    assert [1] == [*find_unsupervised(source)]


def test_task_groups_are_accepted() -> None:
    """A task group is recognized as a variable, an attribute and a parameter."""
    source = """
async def run(self, outer: asyncio.TaskGroup):
    self._tasks = asyncio.TaskGroup()
    async with asyncio.TaskGroup() as group:
        for start in (group.create_task, outer.create_task, self._tasks.create_task):
            start(work())
"""
    assert [] == [*find_unsupervised(source)]
