"""What a daemon writes to the ledger, and when it serves other clients from a pool for Services."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import fields, replace
from types import SimpleNamespace
from typing import Any

import pytest

from ring.ring import Peer
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocations, GetAllocations
from weaveipam.core.protocol.requests.status import (
    FormationStatus,
    GetFormationStatus,
    GetServicePools,
    ServicePools,
)
from weaveipam.daemon.http.schema import allocate_request
from weaveipam.daemon.kubernetes.service_pledge import ServicePledge
from weaveipam.kube.service_ledger import UNRECORDED, Ledger, pledge_key

KEY = pledge_key("n1", f"{1:016x}")
REQUEST = allocate_request({"key": "vm", "pool": "lan"})
SERVED = object()


class Daemon:
    """A pledge with a fake node, which has the Service pool `lan`, and a fake API server."""

    def __init__(self) -> None:
        self.pools = [parse_pool({"name": "lan", "ranges": ["192.0.2.0/28"], "services": "local"})]
        self.allocations: list[Any] = []
        self.data: dict[str, str] = {}
        self.ledger = Ledger(self.data)
        client: Any = SimpleNamespace(patch=self._patch, access=SimpleNamespace(namespace="system"))
        self.pledge = ServicePledge(client, self._ask)

    async def _patch(self, _kind: object, _name: str, body: Any, _namespace: str) -> Any:
        self.data.update(body["data"])
        return {"data": self.data}

    async def _ask(self, request: Any) -> Any:
        match request:
            case GetFormationStatus():
                unused: dict[str, Any] = {field.name: None for field in fields(FormationStatus)}
                return replace(FormationStatus(**unused), peer=Peer("n1", 1))
            case GetServicePools():
                return ServicePools(tuple(self.pools), ())
            case GetAllocations():
                return Allocations(tuple(self.allocations))
            case Allocate(shared_pools=shared) if shared and "lan" in shared:
                return SERVED
        return Refusal(Reason.NOT_READY, "not shared", Cause.SERVICE_POOL, "lan")

    async def review_until(self, condition: Callable[[], object]) -> None:
        """Wakes the pledge until a condition holds."""
        async with asyncio.timeout(10):
            while not condition():
                self.pledge.wake()
                await asyncio.sleep(0.001)


@asynccontextmanager
async def pledged() -> AsyncIterator[Daemon]:
    """A daemon that has published its pledge, and keeps it current."""
    daemon = Daemon()
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(daemon.pledge.run())
        await daemon.review_until(lambda: daemon.ledger.pledged_by(KEY))
        yield daemon
        task.cancel()


async def test_the_pledge_is_withdrawn_with_the_last_pool() -> None:
    """The pledge is withdrawn with the last Service pool, so other clients can use the addresses unmarked."""
    async with pledged() as daemon:
        daemon.pools.clear()
        await daemon.review_until(lambda: not daemon.ledger.pledged_by(KEY))


async def test_a_restarted_daemon_serves_a_used_pool_without_the_ledger() -> None:
    """
    A restarted daemon serves a pool that other clients already use, without writing to the ledger.

    It has not pledged yet, so its pledge will mark the pool.
    """
    daemon = Daemon()
    daemon.allocations.append(SimpleNamespace(labels=()))

    assert (SERVED, {}) == (await daemon.pledge.allocate(REQUEST), daemon.data)


@pytest.mark.slow
@pytest.mark.parametrize("is_reviewed", [False, True])
async def test_an_inherited_allocation_does_not_bypass_the_ledger(*, is_reviewed: bool) -> None:
    """After the pledge, the daemon marks the pool and waits for the unrecorded addresses."""
    async with pledged() as daemon:
        daemon.data[UNRECORDED] = "192.0.2.5"
        daemon.allocations.append(SimpleNamespace(labels=()))
        if is_reviewed:
            await daemon.review_until(lambda: daemon.ledger.is_shared("lan"))

        answer = await daemon.pledge.allocate(REQUEST)

        assert isinstance(answer, Refusal)
        assert ("Services got 192.0.2.5" in answer.detail, daemon.ledger.is_shared("lan")) == (True, True)
        del daemon.data[UNRECORDED]
        assert SERVED is await daemon.pledge.allocate(REQUEST)
