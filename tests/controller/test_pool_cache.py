"""The pools of a real daemon, and its refusals."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from support.loopback import own_place
from support.manager import managing, until
from weaveipam.client.blocking import Client
from weaveipam.client.errors import RefusedError
from weaveipam.controller.cluster_pools import ClusterPools
from weaveipam.controller.manager import Controller
from weaveipam.controller.pool_cache import refusal_of, user_of
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client as KubernetesClient


def test_a_refusal_speaks_the_language_of_objects() -> None:
    """The reason is one word, and the keys of pools are those of the object. Users' text stays."""
    detail = "node_selector: unknown 'pod_selector: x'; per_node: too long; a_b is a name"
    refusal = refusal_of(RefusedError("not-ready", detail))

    assert "NotReady" == refusal.reason
    assert "nodeSelector: unknown 'pod_selector: x'; perNode: too long; a_b is a name" == refusal.message


def test_users_have_the_names_that_operators_know() -> None:
    """These are pods, keys of other clients, and names whose pods are gone."""
    place = {"node": "n1", "addresses": [{"range": "10.0.0.9"}]}
    labels = {"namespace": "shop", "pod": "db-0"}

    assert "10.0.0.9 by pod shop/db-0 on n1" == user_of({"key": "cni/x/eth0", "labels": labels, **place})
    assert "10.0.0.9 by printer on n1" == user_of({"key": "printer", "labels": {}, **place})
    assert "10.0.0.9 kept for shop/db-0 on n1" == user_of(
        {"key": "name/shop/db-0", "labels": labels, **place}
    )


@pytest.mark.slow
async def test_each_change_is_seen_once(tmp_path: Path) -> None:
    """A look returns all changes since the last one, but not those that the controller has made itself."""
    place = own_place()
    plan = DaemonPlan(
        name="n1", directory=tmp_path, place=place, join=(), pools=("a=10.1.0.0/24", "b=10.2.0.0/24")
    )
    with Daemon(plan) as daemon:
        daemon.start()
        daemon.wait_ready()
        pools = ClusterPools(Client(str(daemon.socket)))
        assert ("a", "b") == await pools.look()
        assert () == await pools.look()
        assert [True, False] == [await pools.has_news() for _ in range(2)]

        daemon.ask("PATCH", "/v1/pools/a", {"cooldown": 5})
        assert await pools.has_news()
        await pools.put("b", {"name": "b", "ranges": ["10.2.0.0/24"], "cooldown": 6, "network": "default"})
        await pools.put("c", {"name": "c", "ranges": ["10.3.0.0/24"], "network": "lab"})
        await pools.reserve("c", ["10.3.0.5"])
        assert ("a",) == await pools.look()
        assert (5, 6, "lab") == (
            pools.tables["a"]["cooldown"],
            pools.tables["b"]["cooldown"],
            pools.tables["c"]["network"],
        )

        assert "10.3.0.5" in str(pools.tables["c"])

        await pools.reserve("c", [])
        assert "10.3.0.5" not in str(pools.tables["c"])
        await pools.delete("c")
        assert ("a", "b") == tuple(pools.tables)
        assert not pools.is_counted()
        assert {"a", "b"} == set(await pools.count())
        assert pools.is_counted()


@pytest.mark.slow
async def test_subscribers_hear_of_each_change_once(daemon: Daemon) -> None:
    """This holds for changes of commands and of the controller, also after a restart of the daemon."""
    heard: list[str] = []

    async def setup(controller: Controller) -> None:
        controller.watch_pools(heard.extend)

    kubernetes = KubernetesClient(Access(""))
    async with managing(kubernetes, lambda manager: manager.add("pools", setup), daemon.socket) as run:
        pools = run.manager.pools
        await until(lambda: heard == ["pods"])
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
        await until(lambda: pools.tables["pods"].get("cooldown") == 5)

    assert ["pods", *"ccccc", "pods"] == heard
