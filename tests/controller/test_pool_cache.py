"""The pools of a real daemon, and its refusals."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextlib import aclosing
from functools import partial
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any, cast

import pytest

from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.waiting import async_wait_until
from support.daemon_clients import Counting
from support.loopback import own_place
from support.manager import managing
from weaveipam.client import internal_client
from weaveipam.client.documents import Document
from weaveipam.client.errors import RefusedError
from weaveipam.client.responses import PoolChanges
from weaveipam.client.results import Address, Allocation
from weaveipam.controller.address_set import address_set
from weaveipam.controller.log import Log
from weaveipam.controller.manager import Controller
from weaveipam.controller.pool_cache import RESYNC_S, PoolCache, refusal_of, user_of
from weaveipam.controller.pools.usage import PoolCounts
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client as KubernetesClient
from weaveipam.system.clock import Clock


def test_a_refusal_speaks_the_language_of_objects() -> None:
    """A rejection has a one-word reason and the WeavePool's field names, but keeps users' text intact."""
    detail = "node_selector: unknown 'pod_selector: x'; per_node: too long; a_b is a name"
    refusal = refusal_of(RefusedError("not-ready", detail))

    assert "NotReady" == refusal.reason
    assert "nodeSelector: unknown 'pod_selector: x'; perNode: too long; a_b is a name" == refusal.message


def test_users_have_the_names_that_operators_know() -> None:
    """Address users are shown as pods, keys of other clients, or sticky names whose pods are gone."""
    given = Address(address=ip_address("10.0.0.9"), block=ip_network("10.0.0.9"), prefix_length=24, pool="p")
    here = partial(Allocation, node="n1", addresses=(given,))
    labels = {"namespace": "shop", "pod": "db-0"}

    assert "10.0.0.9 by pod shop/db-0 on n1" == user_of(here(key="cni/x/eth0", labels=labels))
    assert "10.0.0.9 by printer on n1" == user_of(here(key="printer"))
    assert "10.0.0.9 kept for shop/db-0 on n1" == user_of(here(key="name/shop/db-0", labels=labels))


@pytest.mark.slow
async def test_a_reading_names_only_the_changes_of_others(tmp_path: Path) -> None:
    """
    A refresh reports only the changes of other clients, because the controller's own are known immediately.

    A refresh of the counts reports the pools whose numbers have changed.
    """
    ranges = ("a=10.1.0.0/24", "b=10.2.0.0/24")
    plan = DaemonPlan(name="n1", directory=tmp_path, place=own_place(), join=(), pools=ranges)
    heard: list[Collection[str]] = []
    with Daemon(plan) as daemon:
        daemon.start()
        daemon.wait_ready()
        async with aclosing(internal_client.InternalClient(str(daemon.socket))) as client:
            pools = PoolCache(client, Clock(), Log(lambda _: None))
            with pools.subscribed(heard.append):
                await pools.refresh()
                await pools.refresh()
                event = await client.last_event()
                assert event == await client.last_event(event)

                daemon.ask("PATCH", "/v1/pools/a", {"cooldown": 5})
                assert event != await client.last_event(event)
                await pools.put(
                    "b", {"name": "b", "ranges": ["10.2.0.0/24"], "cooldown": 6, "network": "default"}
                )
                await pools.refresh()
            assert [["a", "b"], [], ["b"], ["a"]] == heard
            assert [5, 6] == [table["cooldown"] for table in pools.tables.values()]

            counts = PoolCounts(client, heard.append)
            await counts.refresh()
            await counts.refresh()
            assert [["a", "b"], []] == heard[-2:]


class LaterDaemon(internal_client.InternalClient):
    """Reports the pool `later` with a setting that this release does not know."""

    async def pool_changes(self, *arguments: Any, **options: Any) -> PoolChanges:
        changes = await super().pool_changes(*arguments, **options)
        for pool in changes["pools"]:
            if pool["name"] == "later":
                cast("dict[str, object]", pool["definition"])["new_rule"] = True
        return changes


@pytest.mark.slow
async def test_a_pool_is_parsed_once_for_each_version(daemon: Daemon) -> None:
    """A pool remains the same object until it changes, and what it keeps out follows the change."""
    addresses = address_set(["10.3.0.8/30"])
    async with aclosing(internal_client.InternalClient(str(daemon.socket))) as client:
        pools = PoolCache(client, Clock(), Log(lambda _: None))
        await pools.create({"name": "c", "network": "default", "ranges": ["10.3.0.0/24"]})
        before = pools.get("c")
        await pools.refresh()
        assert before is not None
        assert before is pools.get("c")
        assert not pools.kept.within("default", addresses)

        await pools.patch("c", {"reserve": ["10.3.0.9"]})
        assert pools.kept.within("default", addresses) == address_set(["10.3.0.9"])

        await pools.delete("c")
        assert pools.get("c") is None


@pytest.mark.slow
async def test_a_pool_of_a_later_release_fails_only_its_readers(daemon: Daemon) -> None:
    """The cache keeps its table and the other pools, but nobody chooses addresses by incomplete rules."""
    daemon.ask("POST", "/v1/pools", {"name": "later", "ranges": ["10.3.0.0/24"]})
    async with aclosing(LaterDaemon(str(daemon.socket))) as client:
        pools = PoolCache(client, Clock(), Log(lambda _: None))
        await pools.refresh()

    assert "new_rule" in pools.tables["later"]
    assert pools.get("pods") is not None
    with pytest.raises(ValueError, match="new_rule"):
        pools.kept.within("default", address_set(["10.3.0.8/30"]))


@pytest.mark.slow
async def test_a_reading_has_only_the_changed_pools(daemon: Daemon) -> None:
    """
    The first refresh reads all pools, and later ones only changes.

    Subscribers get new and deleted names.
    """
    heard: list[Collection[str]] = []
    async with aclosing(Counting(str(daemon.socket))) as client:
        pools = PoolCache(client, Clock(), Log(lambda _: None))

        async def read() -> int:
            client.pools_read = 0
            await pools.refresh()
            return client.pools_read

        with pools.subscribed(heard.append):
            found = [await read(), await read()]
            daemon.ask("POST", "/v1/pools", {"name": "c", "ranges": ["10.3.0.0/24"]})
            found.append(await read())
            daemon.ask("DELETE", "/v1/pools/c")
            found.append(await read())

    assert ([1, 0, 1, 0], [["pods"], [], ["c"], ["c"]], ["pods"]) == (found, heard, [*pools.tables])


class LateAnswer(internal_client.InternalClient):
    """A client whose response to a pool patch arrives after a refresh that already shows the change."""

    cache: PoolCache
    later: Document | None = None
    """A patch of somebody else, which the reading shows too."""

    async def ask(self, method: str, target: str, body: object = None, *, waits_s: float = 0.0) -> Any:
        """Sends a request, as `InternalClient.ask` does."""
        answer = await super().ask(method, target, body, waits_s=waits_s)
        if method == "PATCH":
            if self.later:
                await super().ask(method, target, self.later)
            await self.cache.refresh()
        return answer


@pytest.mark.slow
async def test_a_change_that_was_read_before_its_answer_is_named_once(daemon: Daemon) -> None:
    """A change that a refresh sees before its response arrives is reported to subscribers only once."""
    heard: list[str] = []
    async with aclosing(LateAnswer(str(daemon.socket))) as client:
        client.cache = pools = PoolCache(client, Clock(), Log(lambda _: None))
        with pools.subscribed(heard.extend):
            await pools.refresh()
            heard.clear()
            await pools.patch("pods", {"cooldown": 5})

    assert ["pods"] == heard


@pytest.mark.slow
async def test_a_late_answer_hides_no_later_change(daemon: Daemon) -> None:
    """A late response does not overwrite a later change, which the daemon would not send again."""
    async with aclosing(LateAnswer(str(daemon.socket))) as client:
        client.cache = pools = PoolCache(client, Clock(), Log(lambda _: None))
        client.later = {"cooldown": 6}
        await pools.patch("pods", {"cooldown": 5})
        await pools.refresh()

    assert 6 == pools.tables["pods"]["cooldown"]


@pytest.mark.slow
async def test_subscribers_hear_of_resyncs_and_of_a_lost_daemon(daemon: Daemon) -> None:
    """Subscribers are notified of resyncs and of a lost daemon, although neither is a daemon event."""
    heard: list[Collection[str]] = []

    async def setup(controller: Controller) -> None:
        controller.watch_pools(heard.append)

    kubernetes = KubernetesClient(Access(""))
    async with managing(kubernetes, lambda manager: manager.add("pools", setup), daemon.socket) as run:
        await async_wait_until(lambda: heard)
        heard.clear()
        run.clock.advance(RESYNC_S)
        await async_wait_until(lambda: heard)

        heard.clear()
        daemon.kill()
        await async_wait_until(lambda: heard and run.reports)


@pytest.mark.slow
async def test_subscribers_hear_of_each_change_once(daemon: Daemon) -> None:
    """Subscribers are notified once of each change by a command or the controller, also after a restart."""
    heard: list[str] = []

    async def setup(controller: Controller) -> None:
        controller.watch_pools(heard.extend)

    kubernetes = KubernetesClient(Access(""))
    async with managing(kubernetes, lambda manager: manager.add("pools", setup), daemon.socket) as run:
        pools = run.manager.pools
        await async_wait_until(lambda: heard == ["pods"])
        await pools.put("c", {"name": "c", "ranges": ["10.3.0.0/24"], "network": "lab"})
        await pools.put("c", {"name": "c", "ranges": ["10.3.0.0/24"], "network": "lab", "cooldown": 6})
        await pools.patch("c", {"reserve": ["10.3.0.5"]})
        await pools.refresh()
        assert (6, "lab") == (pools.tables["c"]["cooldown"], pools.tables["c"]["network"])
        assert "10.3.0.5" in str(pools.tables["c"])
        await pools.patch("c", {"reserve": None})
        assert "10.3.0.5" not in str(pools.tables["c"])
        await pools.delete("c")
        assert ["pods"] == list(pools.tables)

        await asyncio.to_thread(daemon.terminate)
        await asyncio.to_thread(daemon.start)
        await asyncio.to_thread(daemon.wait_ready)
        daemon.ask("PATCH", "/v1/pools/pods", {"cooldown": 5})
        await async_wait_until(lambda: pools.tables["pods"].get("cooldown") == 5)

    assert ["pods", *"ccccc", "pods"] == heard
