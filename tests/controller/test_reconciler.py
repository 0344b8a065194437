"""The engine that handles changed objects, on a real API server."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest

from simulations.testbeds.apiserver import ApiServer
from support.patience import PATIENCE_S
from weaveipam.controller.log import Log
from weaveipam.controller.reconciler import Key, Reconciler, RepeatError
from weaveipam.core.protocol.effects import Report
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, NAMESPACES, Client, Object
from weaveipam.kube.objects import write_finalizer
from weaveipam.kube.watch import Changes

SPACE = "reconciling"
FINALIZER = "weaveipam.io/test"


def new(name: str, **data: str) -> Object:
    """A ConfigMap."""
    return {"metadata": {"name": name}, "data": data}


@asynccontextmanager
async def running(reconciler: Reconciler) -> AsyncIterator[None]:
    """Runs the engine in this context."""
    task = asyncio.ensure_future(reconciler.run())
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


async def until(done: Callable[[], bool]) -> None:
    """Waits until a condition holds."""
    async with asyncio.timeout(PATIENCE_S):
        while not done():  # noqa: ASYNC110 - conditions of any kind have no event
            await asyncio.sleep(0.01)


@pytest.mark.slow
async def test_objects_are_handled_until_it_works(api_server: ApiServer) -> None:
    """
    Each change of an object is handled, and failures are repeated.

    A finalizer keeps a deleted object until the function removes it.
    """
    said: list[Report] = []
    calls: list[tuple[str, str]] = []
    deleted: list[str] = []

    async def work(key: Key) -> float | None:
        if key[0] != SPACE:
            return None
        item = reconciler.objects.get(key)
        calls.append((key[1], item["data"]["is"] if item else ""))
        if item is None:
            return None
        if (tries := calls.count(("one", "bad"))) in {1, 2} and item["data"]["is"] == "bad":
            raise KeyError("a mistake") if tries == 1 else RepeatError
        is_there = "deletionTimestamp" not in item["metadata"]
        reconciler.wrote(await write_finalizer(client, CONFIG_MAPS, item, FINALIZER, is_there=is_there))
        return None

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        await client.create(NAMESPACES, {"metadata": {"name": SPACE}})
        reconciler = Reconciler(
            client,
            CONFIG_MAPS,
            work,
            Log(said.append),
            deleted=lambda item: deleted.append(item["metadata"]["name"]),
        )
        await client.create(CONFIG_MAPS, new("one", **{"is": "good"}), SPACE)
        async with running(reconciler):
            await until(lambda: bool(calls))
            await client.patch(CONFIG_MAPS, "one", {"data": {"is": "bad"}}, SPACE)
            await until(lambda: calls.count(("one", "bad")) == 3)
            await client.delete(CONFIG_MAPS, "one", SPACE)
            await until(lambda: deleted == ["one"] and calls[-1] == ("one", ""))

    assert [("one", "good"), ("one", "bad"), ("one", "")] == list(dict.fromkeys(calls))
    assert ["controller-failed"] == [report.event for report in said]


async def nothing(_key: Key) -> None:
    """Handles an object by doing nothing."""


def offline(work: Callable[[Key], Awaitable[float | None]] = nothing) -> Reconciler:
    """An engine whose changes come from the test. It never connects."""
    return Reconciler(Client(Access("")), CONFIG_MAPS, work, Log(lambda _: None))


def item(name: str, version: int) -> Object:
    """An object as the API server sends it."""
    return {"metadata": {"name": name, "uid": name, "resourceVersion": str(version)}}


async def test_an_old_state_never_returns() -> None:
    """What the engine wrote is not replaced by an older change that arrives later, except after a restore."""
    reconciler = offline()
    reconciler._take(Changes([item("a", 5), item("b", 6)], version="7"))
    reconciler.wrote(item("a", 9))
    reconciler.wrote(item("a", 7))
    reconciler.wrote(item("gone", 3))
    reconciler._take(Changes([item("a", 8)]))
    assert reconciler.objects["", "a"] == reconciler._keep(item("a", 9))
    assert {("", "a"), ("", "b")} == reconciler.objects.keys()

    reconciler._take(Changes([item("c", 2)], version="3"))
    assert {("", "c")} == reconciler.objects.keys()


async def test_an_object_that_a_backup_lacks_is_handled() -> None:
    """After a restore of the API server, the function is also called for the objects that are gone."""
    reconciler = offline()
    reconciler.wrote(item("a", 5))
    reconciler._take(Changes([item("a", 5)], version="7"))
    assert not reconciler._due

    reconciler._take(Changes([], version="3"))

    assert {("", "a")} == reconciler._due


async def test_the_cost_of_a_change_does_not_grow(steps: Callable[[Callable[[], object]], int]) -> None:
    """One change among 10,000 objects takes as many steps as among ten."""
    costs = []
    for count in (10, 10_000):
        reconciler = offline()
        reconciler._take(Changes([item(str(number), number + 1) for number in range(count)], version="20000"))
        costs.append(steps(lambda: reconciler._take(Changes([item("5", 20_001)]))))  # noqa: B023 - called at once

    assert costs[0] == costs[1]


async def test_one_slow_object_does_not_delay_the_others() -> None:
    """Objects are handled side by side, up to the limit, but no object twice at the same time."""
    busy: list[Key] = []
    most = 0

    async def work(key: Key) -> None:
        nonlocal most
        assert key not in busy
        busy.append(key)
        most = max(most, len(busy))
        if time.monotonic() < ends:
            reconciler.again(key)
        await asyncio.sleep(0.001)
        busy.remove(key)

    ends = time.monotonic() + 0.05
    reconciler = offline(work)
    for name in "abcde":
        reconciler.again(("", name))
    workers = [asyncio.ensure_future(reconciler._work()) for _ in range(3)]
    await until(lambda: time.monotonic() > ends and not busy and not reconciler._due)
    for worker in workers:
        worker.cancel()

    assert most == 3
