"""Addresses of pods with the `ptp` plugin."""

from __future__ import annotations

import asyncio
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from cni.codes import Blame, CniError
from cni.fields import Block
from cni.lastroutes import LastRoutes
from cni.netconf import Network
from cni.plugin import Plugin
from cni.routed import read_routes, reject_unrouted
from ring.address import Family, Range
from support.cluster import Cluster
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.routing.state import State, StateFile

PODS = Assigned("pods", Family.V4, Range(0x0A000005, 0x0A000006), 24, None)
SIX = Assigned("six", Family.V6, Range(0xFD << 120, (0xFD << 120) + 1), 64, None)
BOTH = Allocation("k", "default", (PODS, SIX), durable=False)


def test_every_address_is_routed(tmp_path: Path) -> None:
    """An unrouted address is rejected with its pool's name, but only for `ptp` while `routes` runs."""
    ipam = {"type": "weaveipam", "socket": str(tmp_path / "cni.sock")}
    ptp, macvlan = (
        Network("net", "1.0.0", Block({"type": kind, "ipam": ipam})) for kind in ("ptp", "macvlan")
    )
    reject_unrouted(read_routes(ptp), BOTH)

    running = StateFile(str(tmp_path / "api.sock"))
    assert running.lock()
    running.publish(State(ready=True, detail="", prefixes=("10.0.0.0/24", "fd00::/8")))
    reject_unrouted(read_routes(ptp), BOTH)
    running.publish(State(ready=True, detail="", prefixes=("10.0.0.0/24", "fe00::/8")))
    reject_unrouted(read_routes(macvlan), BOTH)
    with pytest.raises(CniError, match="does not route pool six, so fd00::") as caught:
        reject_unrouted(read_routes(ptp), BOTH)
    running.publish(
        State(ready=True, detail="", prefixes=("10.0.0.0/24",), unrouted={"six": "hosts have it"})
    )
    with pytest.raises(CniError, match="could not be reached: hosts have it") as outage:
        reject_unrouted(read_routes(ptp), BOTH)
    assert caught.value.blame_for_manifest_request() is Blame.MANIFEST
    assert outage.value.blame_for_manifest_request() is Blame.CLUSTER
    running.close()

    assert "give the pool a gateway if routes.pools has *" in caught.value.details
    assert "specify a routed pool" in caught.value.details


@pytest.mark.parametrize("is_ready", [True, False])
async def test_a_pod_waits_for_the_routes_of_its_new_pool(
    tmp_path: Path, make_call: Any, conf: Any, *, is_ready: bool
) -> None:
    """
    A pod waits for its new pool's routes, and gets the default pool only if its own cannot be routed.

    A new plain pool delays no pod.
    """
    made, socket = Cluster(), tmp_path / "cni.sock"
    made.form(
        "a",
        parse_pool({"name": "extra", "ranges": "10.50.0.0/24"}),
        parse_pool({"name": "fast", "ranges": "10.60.0.0/24", "node_selector": "!slow"}),
        parse_pool({"name": "pods", "ranges": "10.32.0.0/24"}),
    )

    async def ask(request: Any) -> Any:
        return made.answer("a", request)

    async def add(pod: str) -> bytes:
        stdin = conf(ipam={"type": "weaveipam", "socket": str(socket)}, type="ptp")
        return (await plugin.handle(make_call("ADD", stdin, pod))).stdout

    plugin = Plugin(ask, last_routes=LastRoutes(socket, tmp_path))
    before = State(ready=True, detail="", prefixes=("10.32.0.0/24",), pools=("*",))
    with closing(StateFile(str(socket))) as routes:
        assert routes.lock()
        routes.publish(before)
        plugin.refresh_routes()
        routes.publish(before if is_ready else State(ready=False, detail="the rules are not set yet"))
        adding = asyncio.ensure_future(add("first"))
        await asyncio.sleep(0)
        assert not adding.done()
        routes.publish(before._replace(prefixes=("10.32.0.0/24", "10.60.0.0/24")))
        assert b'"10.60.0.' in await adding

        routes.publish(before._replace(unrouted={"fast": "hosts have it"}))
        assert b'"10.32.0.' in await add("second")


async def test_no_pod_starts_in_a_refused_pool(tmp_path: Path, make_call: Any, conf: Any) -> None:
    """ADD fails if the only pool is refused. While `routes` restarts, it waits for the new verdict."""
    made, socket = Cluster(), tmp_path / "cni.sock"
    made.form("a", parse_pool({"name": "pods", "ranges": "10.32.0.0/24"}))

    async def ask(request: Any) -> Any:
        return made.answer("a", request)

    async def add(pod: str) -> bytes:
        stdin = conf(ipam={"type": "weaveipam", "socket": str(socket)}, type="ptp")
        return (await plugin.handle(make_call("ADD", stdin, pod))).stdout

    plugin = Plugin(ask, last_routes=LastRoutes(socket, tmp_path))
    with closing(StateFile(str(socket))) as routes:
        assert routes.lock()
        routes.publish(State(ready=False, detail="", unrouted={"pods": "hosts have it"}))
        assert b"could not be reached: hosts have it" in await add("first")

        routes.publish(State(ready=False, detail="the daemon has not responded yet"))
        adding = asyncio.ensure_future(add("second"))
        await asyncio.sleep(0)
        assert not adding.done()
        routes.publish(State(ready=True, detail="", prefixes=("10.32.0.0/24",)))
        assert b'"ips"' in await adding
