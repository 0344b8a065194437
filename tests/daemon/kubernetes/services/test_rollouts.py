"""How long a node with a terminating pod keeps the BGP route of a `Local` Service."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable

import pytest

from weaveipam.daemon.kubernetes.services.endpoints import EndpointCache, reduce_slice
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.rollouts import OVERLAP_S, Rollouts
from weaveipam.kube.discovery import SERVICE_NAME
from weaveipam.kube.service_status import Announced
from weaveipam.kube.watch import Changes
from weaveipam.system.tasks import in_background

WEB = AnnouncedService("shop/web", [Announced("198.51.100.7", "bgp")], is_local=True, endpoints=())


def advertisers(*steps: tuple[float, str], service: AnnouncedService = WEB) -> list[str]:
    """Returns the nodes after each step. A capital letter is a ready node, and a small one terminates."""
    state, results = Rollouts(), []
    for now, pods in steps:
        ready, serving = [*filter(str.isupper, pods)], [*pods.upper()]
        result, _ = state.extend(service._replace(endpoints=ready or serving), ready, serving, now)
        results.append("".join(result.endpoints))
    return results


def test_the_old_node_stays_until_the_new_route_has_arrived() -> None:
    """The time counts from the new pod's readiness, also if the old pod began to terminate earlier."""
    assert advertisers((0, "A"), (10, "aB"), (17.9, "aB"), (10 + OVERLAP_S, "aB")) == ["A", "AB", "AB", "B"]
    assert advertisers((0, "A"), (10, "a"), (20, "aB"), (27.9, "aB"), (28, "aB"))[2:] == ["AB", "AB", "B"]
    assert advertisers((0, "A"), (10, "AB"), (11, "aB"), (18, "aB"))[2:] == ["AB", "B"]


def test_a_node_is_withdrawn_at_once_if_it_is_not_needed_or_cannot_serve() -> None:
    """An established route makes the overlap unnecessary, and a withdrawn node does not return."""
    assert advertisers((0, "AB"), (1, "aB")) == ["AB", "B"]
    assert advertisers((0, "A"), (10, "aB"), (11, "B")) == ["A", "AB", "B"]
    assert advertisers((0, "AB"), (10, "aBC"), (11, "abCD")) == ["AB", "BC", "BCD"]


@pytest.mark.parametrize(
    "service", [WEB._replace(is_local=False), WEB._replace(addresses=[Announced("192.0.2.7", "layer2")])]
)
def test_other_services_are_not_affected(service: AnnouncedService) -> None:
    """All nodes must agree on the holder of a layer 2 address, so it cannot depend on their clocks."""
    assert advertisers((0, "A"), (10, "aB"), service=service) == ["A", "B"]
    assert Rollouts().extend(service, "B", "AB", 0)[1] == math.inf


async def test_the_end_of_the_overlap_causes_an_election() -> None:
    """No EndpointSlice changes at that moment, so the cache needs a timer."""
    notes: asyncio.Queue[Callable[[Changes], None]] = asyncio.Queue()
    changed = asyncio.Event()

    async def watch(note: Callable[[Changes], None]) -> None:
        notes.put_nowait(note)

    def set_pods(**ready: bool) -> list[str]:
        metadata = {"name": "web", "namespace": "shop", "uid": "1", "resourceVersion": "1"}
        pods = [{"nodeName": it, "conditions": {"ready": ready[it], "serving": True}} for it in ready]
        item = {"metadata": {**metadata, "labels": {SERVICE_NAME: "web"}}, "endpoints": pods}
        note(Changes([reduce_slice(item)], version="1"))
        changed.clear()
        return [*(cache.attach(WEB) or WEB).endpoints]

    cache = EndpointCache(watch, lambda _: changed.set(), overlap_s=0.05)
    cache.update_wanted([WEB.name], ())
    async with in_background(cache.follow()):
        note = await notes.get()
        assert set_pods(a=True) == ["a"]
        assert set_pods(a=False, b=True) == ["a", "b"]
        await changed.wait()
        assert (cache.attach(WEB) or WEB).endpoints == ["b"]
