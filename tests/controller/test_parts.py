"""Parts of a controller that run beside each other."""

from __future__ import annotations

import asyncio

from weaveipam.controller import parts
from weaveipam.controller.log import Log
from weaveipam.core.protocol.effects import Report


async def test_a_failure_stops_only_its_part() -> None:
    """A part that fails is logged with its name, and the others end with the main one."""
    said: list[Report] = []
    failed, cancelled = asyncio.Event(), asyncio.Event()

    async def broken() -> None:
        failed.set()
        raise KeyError("name")

    async def steady() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    async def main() -> None:
        await failed.wait()

    await parts.run_beside(main, {"pools": broken, "claims": steady}, Log(said.append))

    assert cancelled.is_set()
    assert [("controller-failed", "pools")] == [
        (report.event, dict(report.fields)["part"]) for report in said
    ]


async def test_parts_run_while_a_context_is_open() -> None:
    """They end with it."""
    started, cancelled = asyncio.Event(), asyncio.Event()

    async def steady() -> None:
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    said: list[Report] = []
    async with parts.running({"webhook": steady}, Log(said.append)):
        await started.wait()
        assert not cancelled.is_set()
    assert cancelled.is_set()
