"""Releasing addresses from earlier boots before the first call is served."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

from cni.framing import Call
from cni.plugin import Plugin
from cni.pods import BootTracker, read_boot_id
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, Release

MakeCall = Callable[..., Call]


def test_the_kernel_names_the_boot(tmp_path: Path) -> None:
    """The boot ID is the same each time, and empty if the kernel has none."""
    assert len(read_boot_id()) == 36
    assert read_boot_id() == read_boot_id()
    assert read_boot_id(tmp_path / "none") == ""


async def test_the_first_call_releases_addresses_of_earlier_boots(
    allocator: Any, make_call: MakeCall
) -> None:
    """Concurrent first calls release old addresses once. Each ADD has its boot ID, and DELs do not wait."""
    reports: list[Report] = []
    await Plugin(allocator.ask).handle(make_call("ADD", container="old"))
    plugin = Plugin(BootTracker(allocator.ask, reports.append, "b2").ask)
    allocator.asked.clear()
    await plugin.handle(make_call("DEL", container="c0"))
    assert [Release] == [type(request) for request in allocator.changes]
    await asyncio.gather(*(plugin.handle(make_call("ADD", container=f"c{number}")) for number in range(3)))

    _, collect, *adds = allocator.changes
    assert Collect("cni/", (), network=None, boot="b2") == collect
    assert ["b2"] * 3 == [add.boot for add in adds if isinstance(add, Allocate)]
    assert ["boot-released"] == [report.event for report in reports]
    assert "cni/net/old/eth0" not in allocator.held


async def test_a_daemon_that_is_not_ready_is_asked_again(allocator: Any, make_call: MakeCall) -> None:
    """If the daemon is not ready, the next call tries again to release the addresses of earlier boots."""
    plugin = Plugin(BootTracker(allocator.ask, lambda _: None, "b2").ask)
    allocator.responses.append(Refusal(Reason.NOT_READY, "starting"))
    for container in ("c1", "c2", "c3"):
        await plugin.handle(make_call("ADD", container=container))

    assert 2 == sum(isinstance(request, Collect) for request in allocator.asked)


async def test_without_a_boot_nothing_is_released(allocator: Any, make_call: MakeCall) -> None:
    """If the kernel has no boot id, calls are passed on unchanged."""
    await Plugin(BootTracker(allocator.ask, lambda _: None, "").ask).handle(make_call("ADD"))

    assert [Allocate] == [type(request) for request in allocator.asked]
