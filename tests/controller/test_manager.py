"""Controllers under a manager, on a real API server."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.waiting import async_wait_until
from support.manager import ManagerRun, managing
from weaveipam.controller.manager import POLL_MAX_S, RESTART_S, Controller, Manager
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, NAMESPACES, Client, Kind, Object
from weaveipam.kube.informer import Informer, Key, Source
from weaveipam.kube.objects import DEFINITIONS, installed_kinds
from weaveipam.kube.workqueue import DONE, LONGEST_RETRY_S, Result, RetryError

SPACE = "reconciling"
FINALIZER = "weaveipam.io/test"
APPLES, PEARS = Kind("apples", "installed.test", name="Apple"), Kind("pears", "installed.test", name="Pear")


def failures(run: ManagerRun) -> list[tuple[str, object]]:
    """The lines of the log, each with its controller."""
    return [(report.event, dict(report.fields).get("part")) for report in run.reports]


@pytest.mark.slow
async def test_objects_are_reconciled_until_it_works(api_server: ApiServer) -> None:
    """Each change is reconciled, and failures are repeated. A finalizer keeps a deleted object until then."""
    calls: list[str] = []
    deleted: list[Object] = []

    async def setup(controller: Controller) -> None:
        async def reconcile(key: Key) -> Result:
            item = maps.objects.get(key)
            calls.append(item["data"]["is"] if item else "gone")
            if calls[-1] == "bad" and (tries := calls.count("bad")) < 3:
                raise KeyError("a mistake") if tries == 1 else RetryError
            if item:
                await maps.write_finalizer(
                    item, FINALIZER, present="deletionTimestamp" not in item["metadata"]
                )
            return DONE

        maps = controller.informer(Source(CONFIG_MAPS, namespace=SPACE))
        controller.watch(maps, controller.queue(reconcile).add, deleted.append)

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        await client.create(NAMESPACES, {"metadata": {"name": SPACE}})
        await client.create(CONFIG_MAPS, {"metadata": {"name": "one"}, "data": {"is": "good"}}, SPACE)
        async with managing(client, lambda manager: manager.add("maps", setup)) as run:
            await run.settle()
            await client.patch(CONFIG_MAPS, "one", {"data": {"is": "bad"}}, SPACE)
            for _ in range(3):
                await run.advance(LONGEST_RETRY_S)
            assert (calls[0], calls.count("bad")) == ("good", 3)
            await client.delete(CONFIG_MAPS, "one", SPACE)
            await async_wait_until(lambda: deleted and calls[-1] == "gone")

    assert [("controller-failed", f"maps {SPACE}/one")] == failures(run)


@pytest.mark.slow
async def test_a_subscriber_that_fails_restarts_only_its_controller(api_server: ApiServer) -> None:
    """A failing subscriber restarts only its own controller, and the shared informer keeps running."""
    informers: dict[str, list[Informer]] = {"broken": [], "steady": []}
    errors = [KeyError("a mistake")]

    async def setup(controller: Controller) -> None:
        def changed(_key: Key) -> None:
            if controller.name == "broken" and errors:
                raise errors.pop()

        informers[controller.name].append(controller.informer(Source(NAMESPACES)))
        controller.watch(informers[controller.name][-1], changed)

    def register(manager: Manager) -> None:
        for name in informers:
            manager.add(name, setup)

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client, managing(client, register) as run:
        await async_wait_until(lambda: run.reports)
        await run.advance(RESTART_S[0])
        await async_wait_until(lambda: len(informers["broken"]) == 2)

    assert informers["broken"] == informers["steady"] * 2
    assert [("controller-failed", "broken")] == failures(run)


async def test_a_manager_that_resigns_ends_all_controllers() -> None:
    """Resigning stops all controllers. A failed setup is logged by name, and does not stop the others."""
    cancelled = asyncio.Event()

    async def broken(_controller: Controller) -> None:
        raise KeyError("name")

    async def steady(controller: Controller) -> None:
        controller.cleanup.callback(cancelled.set)

    def register(manager: Manager) -> None:
        manager.add("pools", broken)
        manager.add("claims", steady)

    async with managing(Client(Access("")), register) as run:
        await async_wait_until(lambda: run.reports)
        assert not cancelled.is_set()
        run.manager.resign()
        await run.task

    assert cancelled.is_set()
    assert [("controller-failed", "pools")] == failures(run)


async def test_a_controller_that_is_stopped_while_it_fails_does_not_restart() -> None:
    """A controller that is stopped while failing does not restart, or it would run beside the next leader."""
    is_ending, may_end = asyncio.Event(), asyncio.Event()

    async def slow_to_end() -> None:
        try:
            await asyncio.Future()
        finally:
            is_ending.set()
            await may_end.wait()

    async def broken(controller: Controller) -> None:
        controller.start(slow_to_end())
        await asyncio.sleep(0)
        raise KeyError("name")

    async with managing(Client(Access("")), lambda manager: manager.add("pools", broken)) as run:
        await is_ending.wait()
        run.manager.resign()
        await asyncio.sleep(0)  # the manager cancels the controller
        may_end.set()
        await async_wait_until(lambda: run.task.done() or run.clock.timers)
        assert not run.clock.timers


async def test_periodic_work_pauses_between_calls() -> None:
    """Several requests for periodic work during its pause result in one call at the end of the pause."""
    calls: list[float] = []
    triggers: list[Callable[[], None]] = []

    async def setup(controller: Controller) -> None:
        async def work() -> None:
            calls.append(controller.manager.clock.now())

        triggers.append(controller.every(10_000, work, at_start=True, pause_s=1000))

    async with managing(Client(Access("")), lambda manager: manager.add("work", setup)) as run:
        await async_wait_until(lambda: calls)
        for _ in range(3):
            triggers[0]()
            await run.settle()
        assert len(calls) == 1
        await run.advance(1000)
        await run.advance(1000)

    assert len(calls) == 2


def definition(kind: Kind, **served: bool) -> Object:
    """A CustomResourceDefinition with some versions."""
    schema = {"openAPIV3Schema": {"type": "object"}}
    versions = [
        {"name": name, "served": is_served, "storage": name == "v1", "schema": schema}
        for name, is_served in served.items()
    ]
    names = {"plural": kind.plural, "kind": kind.name}
    spec = {"group": kind.group, "scope": "Cluster", "names": names, "versions": versions}
    return {"metadata": {"name": f"{kind.plural}.{kind.group}"}, "spec": spec}


@pytest.mark.slow
async def test_a_controller_follows_the_installed_versions(api_server: ApiServer) -> None:
    """A controller starts when its CRD is installed, restarts on a new version, and stops on its removal."""
    events: list[str] = []

    async def setup(controller: Controller, found: Mapping[Kind, Kind]) -> None:
        events.append(found[APPLES].version)
        controller.cleanup.callback(events.append, "stopped")

    def has_happened(*wanted: str) -> bool:
        run.clock.advance(POLL_MAX_S)
        return events == list(wanted)

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        find = partial(installed_kinds, client, {APPLES: ("v2", "v1")})
        async with managing(client, lambda manager: manager.add_while("apples", find, setup)) as run:
            await client.create(DEFINITIONS, definition(PEARS, v1=True))
            assert await find() == {}

            await client.create(DEFINITIONS, definition(APPLES, v1=True, v2=False))
            await async_wait_until(partial(has_happened, "v1"))
            await client.patch(DEFINITIONS, "apples.installed.test", definition(APPLES, v1=True, v2=True))
            await async_wait_until(partial(has_happened, "v1", "stopped", "v2"))
            await client.delete(DEFINITIONS, "apples.installed.test")
            await async_wait_until(partial(has_happened, "v1", "stopped", "v2", "stopped"))
