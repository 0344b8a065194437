"""The plugin as the daemon runs it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Any

from cni.framing import Call
from cni.pods import create_plugin, read_boot_id
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, GetAllocations
from weaveipam.errors import StorageError

Until = Callable[[Callable[[], bool]], Awaitable[None]]


async def test_calls_have_the_boot_of_this_host(allocator: Any, make_call: Callable[..., Call]) -> None:
    """The addresses of pods from earlier boots are released before the first call is served."""
    async with contextlib.AsyncExitStack() as stack:
        plugin = create_plugin(stack, allocator.ask, lambda _: None)
        assert 0 == (await plugin.handle(make_call("ADD"))).status

    collect, allocate = allocator.asked
    assert Collect("cni/", (), network=None, boot=read_boot_id()) == collect
    assert isinstance(allocate, Allocate)
    assert read_boot_id() == allocate.boot


async def test_addresses_of_earlier_boots_are_released_without_a_call(allocator: Any, until: Until) -> None:
    """A background task releases addresses of earlier boots without any call, and ends with the daemon."""
    reports: list[Report] = []
    allocator.responses.append(StorageError("the disk is full"))
    async with contextlib.AsyncExitStack() as stack:
        create_plugin(stack, allocator.ask, reports.append, settled_s=0)
        await until(lambda: bool(reports))
        assert "pod-check-failed" == reports[0].event
    await asyncio.sleep(0)

    assert {Collect, GetAllocations} >= {type(request) for request in allocator.asked}
    assert "pods" not in {task.get_name() for task in asyncio.all_tasks()}
