"""Pods that get other addresses than they should, and their events at a real API server."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from cni.framing import Call
from cni.pods import create_plugin
from cni.sandboxes import Sandboxes
from ring.address import Range
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.waiting import async_wait_until
from support.patience import PATIENCE_S
from weaveipam.core.protocol.requests.allocation import Allocated
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import EVENTS, PODS, Client, Object

pytestmark = pytest.mark.slow


async def wait_for_events(client: Client, fields: str) -> list[Object]:
    """Waits until any events match a field selector, and returns them."""
    read = partial(client.listing, EVENTS, fields=fields)
    return list((await async_wait_until(read, accept=lambda events: events.items)).items)


async def test_a_pod_whose_name_has_lost_its_address_gets_an_event(
    api_server: ApiServer,
    allocator: Any,
    conf: Callable[..., bytes],
    env: Callable[..., dict[str, str]],
    sandboxes: Sandboxes,
) -> None:
    """A pod whose sticky name has lost its address starts, and gets an event that names both addresses."""
    spec = {"nodeName": "node-1", "containers": [{"name": "main", "image": "none"}]}
    call = Call(env("ADD", "db-0", CNI_ARGS="K8S_POD_NAMESPACE=default;K8S_POD_NAME=db-0"), conf())

    async def ask(request: Any) -> Any:
        answer = await allocator.ask(request)
        if not isinstance(answer, Allocated):
            return answer
        return replace(
            answer,
            lost=(answer.allocation.client_addresses[0]._replace(range=Range(0x0A010909, 0x0A01090A)),),
        )

    async with Client(from_kubeconfig([api_server.kubeconfig])) as client, AsyncExitStack() as stack:
        await client.create(PODS, {"metadata": {"name": "db-0"}, "spec": spec}, "default")
        directory = PodCache(client, "node-1", lambda _: None, PATIENCE_S)
        plugin = create_plugin(stack, ask, lambda _: None, sandboxes, 3600, directory)
        assert (await plugin.handle(call)).status == 0
        events = await wait_for_events(client, "involvedObject.name=db-0")

    assert [("StickyAddressLost", "Warning")] == [(event["reason"], event["type"]) for event in events]
    assert "that have 10.1.9.9: eth0 has 10.1.0.2" in events[0]["message"]
