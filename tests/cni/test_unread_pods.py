"""Which pods get addresses while the daemon cannot reach the API server."""

from __future__ import annotations

import json
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from cni.conflists import ANNOTATIONS_CAPABILITY
from cni.framing import Call
from cni.plugin import Plugin
from simulations.testbeds.waiting import async_wait_until
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import NAMESPACES, PODS, Client
from weaveipam.system.tasks import keep_running, stop_with

STATIC_UID, API_UID = "0123456789abcdef" * 2, "01234567-89ab-cdef-0123-456789abcdef"
RED = {"weaveipam.io/pools": "red"}
STATIC_IP = {"weaveipam.io/addresses": "10.1.0.53"}

Add = Callable[..., Awaitable[Allocate | None]]


@pytest.fixture
def add(allocator: Any, conf: Callable[..., bytes], env: Callable[..., dict[str, str]]) -> Add:
    """Starts the pod unread/web, and returns the daemon's request, or None if the pod has to wait."""

    async def run(cache: PodCache, uid: str, annotations: dict[str, str] | None = None) -> Allocate | None:
        requests = []

        async def ask(request: Any) -> Any:
            requests.append(request)
            return await allocator.ask(request)

        config = json.loads(conf())
        if annotations is not None:
            config["runtimeConfig"] = {ANNOTATIONS_CAPABILITY: annotations}
        args = f"K8S_POD_NAMESPACE=unread;K8S_POD_NAME=web;K8S_POD_UID={uid}"
        call = Call(env("ADD", "web", CNI_ARGS=args), json.dumps(config).encode())
        reply = await Plugin(ask, cache.find).handle(call)
        assert reply.status == 0 or reply.is_retryable, reply
        return next((it for it in requests if isinstance(it, Allocate)), None)

    return run


@asynccontextmanager
async def cut_off(file: Path | None = None) -> AsyncIterator[PodCache]:
    """A new pod cache whose API server does not respond."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        async with Client(Access(f"http://127.0.0.1:{silent.getsockname()[1]}")) as client:
            yield PodCache(client, "node-1", lambda _: None, 0.01, file)


@pytest.mark.parametrize(
    ("uid", "annotations"),
    [
        (API_UID, None),
        (API_UID, {}),
        (API_UID, RED),
        (API_UID, {**STATIC_IP, "weaveipam.io/sticky": "statefulset"}),
    ],
)
async def test_an_unknown_pod_waits(add: Add, uid: str, annotations: dict[str, str] | None) -> None:
    """The namespace or the owner of such a pod could choose its addresses."""
    async with cut_off() as cache:
        assert await add(cache, uid, annotations) is None


@pytest.mark.parametrize(
    ("uid", "annotations", "pools"),
    [
        (STATIC_UID, None, []),
        (STATIC_UID, RED, [("red",)]),
        ("chosen", {**RED, "kubernetes.io/config.source": "file"}, [("red",)]),
        (API_UID, STATIC_IP, [()]),
    ],
)
async def test_static_pods_and_static_ips_do_not_wait(
    add: Add, uid: str, annotations: dict[str, str] | None, pools: list[tuple[str]]
) -> None:
    """They get what the runtime's copy of their annotations requests, and their labels count as unknown."""
    async with cut_off() as cache:
        request = await add(cache, uid, annotations)

    assert request is not None
    assert pools == [want.pools for want in request.wants]
    assert request.subject.labels is None


@pytest.mark.slow
async def test_a_known_pod_starts_after_a_restart(add: Add, any_kubeconfig: Path, tmp_path: Path) -> None:
    """It gets its namespace's pool. Its successor waits, and so does the pod if the file is damaged."""
    file = tmp_path / "pods.json"
    spec = {"nodeName": "node-1", "containers": [{"name": "main", "image": "none"}]}
    async with Client(from_kubeconfig([any_kubeconfig])) as client, AsyncExitStack() as stack:
        stop_with(stack, keep_running("pods", PodCache(client, "node-1", lambda _: None, file=file).follow))
        await client.create(NAMESPACES, {"metadata": {"name": "unread", "annotations": RED}})
        pod = await client.create(
            PODS, {"metadata": {"name": "web", "labels": {"a": "b"}}, "spec": spec}, "unread"
        )
        await async_wait_until(lambda: file.exists() and "weaveipam.io/pools" in file.read_text())
    uid = pod["metadata"]["uid"]

    async with cut_off(file) as cache:
        request = await add(cache, uid)
        assert await add(cache, API_UID) is None
    assert request is not None
    assert ([("red",)], (("a", "b"),)) == ([want.pools for want in request.wants], request.subject.labels)

    file.write_bytes(file.read_bytes()[:-9])
    async with cut_off(file) as cache:
        assert await add(cache, uid) is None
