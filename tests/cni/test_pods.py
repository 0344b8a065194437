"""The plugin as the daemon runs it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from cni.framing import Call
from cni.pods import create_plugin
from cni.sandboxes import Sandboxes
from cni.traces import BOOT_ID
from simulations.testbeds.waiting import async_wait_until
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests.allocation import Collect, GetAllocations, Release
from weaveipam.errors import StorageError
from weaveipam.system.tasks import supervising


async def test_calls_have_the_boot_of_this_host(
    allocator: Any, make_call: Callable[..., Call], sandboxes: Sandboxes
) -> None:
    """Concurrent first ADDs release the addresses of earlier boots once, and a DEL does not wait for that."""
    async with contextlib.AsyncExitStack() as stack:
        plugin = create_plugin(stack, allocator.ask, lambda _: None, sandboxes)
        await plugin.handle(make_call("DEL"))
        await asyncio.gather(*(plugin.handle(make_call("ADD", container=name)) for name in ("c1", "c2")))

    boot_id = BOOT_ID.read_text().strip()
    release, collect, *adds = allocator.changes
    assert isinstance(release, Release)
    assert Collect("cni/", (), network=None, boot=boot_id) == collect
    assert [boot_id] * 2 == [add.boot for add in adds]


async def test_addresses_of_earlier_boots_are_released_without_a_call(
    allocator: Any, sandboxes: Sandboxes
) -> None:
    """A background task releases addresses of earlier boots without any call, and ends with the daemon."""
    reports: list[Report] = []
    allocator.responses.append(StorageError("the disk is full"))
    async with contextlib.AsyncExitStack() as stack:
        stack.enter_context(supervising(reports.append))
        create_plugin(stack, allocator.ask, reports.append, sandboxes, settled_s=0)
        await async_wait_until(lambda: bool(reports))
        assert "task-failed" == reports[0].event
    await asyncio.sleep(0)

    assert {Collect, GetAllocations} >= {type(request) for request in allocator.asked}
    assert "pod checks" not in {task.get_name() for task in asyncio.all_tasks()}
