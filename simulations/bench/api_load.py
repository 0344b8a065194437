"""
Measures the load that daemons put on the Kubernetes API server.

The benchmark fills a real API server with Nodes and pods, and runs the Kubernetes clients of many daemons in
this process. It then reads the server's own metrics while the cluster is idle, during a rolling update, after
a restart of the server, and while Services change.
"""

from __future__ import annotations

import asyncio
import math
import re
import time
from collections.abc import Awaitable
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from ring.ring import Peer
from simulations.bench.bench import Bench
from simulations.bench.claims import for_each
from simulations.bench.results import Row, Table
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import create_service, create_slice
from simulations.testbeds.installation import NAMESPACE, apply, install, slice_of
from weaveipam.config.config import load
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus, MemberList
from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.kubernetes.bootstrap import Bootstrap
from weaveipam.daemon.kubernetes.node_watch import NodeWatch
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.kubernetes.services.driver import ElectionDriver
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, NAMESPACES, NODES, PODS, Client, Object
from weaveipam.kube.discovery import OBJECT, SLICES
from weaveipam.kube.service_status import SERVICES, Announced
from weaveipam.system.tasks import in_background

RBAC_MANIFEST = Path("deploy/services/node-rights.yaml")
SLICE_SIZE = 100
"""The number of endpoints per EndpointSlice, which matches the Kubernetes default."""
NAMESPACE_PODS = 100
"""The number of pods per namespace."""
BALANCERS, OTHER_SERVICES = 20, 100
"""The number of LoadBalancer Services, and the number of ClusterIP Services."""
CLUSTER = "0123456789abcdef"
"""The cluster ID that the daemons report, and that the ConfigMap records."""
WATCHES_MAX = 3
"""The most watches that an idle daemon may keep open in a cluster without Services."""
REQUESTS_MAX = 1
"""The most requests that an idle daemon may send per minute in a cluster without Services."""
_READ_RESOURCES = (
    'resource="(pods|nodes|namespaces|services|endpointslices|secrets|configmaps|clusterrolebindings)"'
)
_SAMPLE = re.compile(r"^(\w+)\{(.*)\} (\S+)$", re.MULTILINE)


class Sizes(NamedTuple):
    """The size of the cluster, and how long the benchmark waits."""

    nodes: int = 5_000
    pods: int = 50_000
    daemons: int = 200
    """The number of nodes for which the benchmark runs a daemon's Kubernetes clients."""
    idle_s: float = 620.0
    """Seconds for which the idle load is measured. This must exceed the timeout of the longest watch."""
    settle_s: float = 40.0
    """Seconds that the daemons get to settle after a change. This must exceed their longest retry delay."""


class Load(NamedTuple):
    """A snapshot of the API server's metrics, or the difference between two snapshots."""

    requests: float
    """Requests from the daemons' service account. The other fields also include the server's own work."""
    refused: float
    """Requests that RBAC denied."""
    objects: float
    """Objects that the server read from etcd or from its cache to serve list requests."""
    sent_bytes: float
    events: float
    """Events sent to watches. `sent_bytes` does not include all of them until the watch has ended."""
    watches: float
    """The number of open watches."""

    def minus(self, other: Load) -> Load:
        """Returns this load minus `other`, field by field."""
        return Load(*(own - subtracted for own, subtracted in zip(self, other, strict=True)))


def measure(bench: Bench, sizes: Sizes | None = None) -> list[Table]:
    """
    Starts an API server, and measures its load per daemon in each situation.

    Unless `sizes` is given, the default numbers of Nodes, pods and daemons are scaled by `bench.share`.

    Raises:
        FileNotFoundError: the Kubernetes binaries are not installed.
    """
    defaults = Sizes()
    sizes = sizes or Sizes(
        bench.scaled(defaults.nodes), bench.scaled(defaults.pods), bench.scaled(defaults.daemons)
    )
    (bench.directory / "kubernetes").mkdir()
    with ApiServer(bench.directory / "kubernetes") as server:
        loads = asyncio.run(_measure(bench, server, sizes))
    per_daemon = [Load(*(max(0.0, count) / sizes.daemons for count in total)) for total in loads.values()]
    no_bars = [None] * (len(per_daemon) - 1)
    rows = [
        Row(
            text="requests",
            unit="",
            values=[load_per_daemon.requests for load_per_daemon in per_daemon],
            bar=[REQUESTS_MAX, *no_bars],
        ),
        Row(
            text="refused requests",
            unit="",
            values=[load_per_daemon.refused for load_per_daemon in per_daemon],
            bar=[0, 0, None, 0, 0, 0],
        ),
        Row(
            text="objects read for lists",
            unit="",
            values=[load_per_daemon.objects for load_per_daemon in per_daemon],
        ),
        Row(
            text="bytes sent", unit="B", values=[load_per_daemon.sent_bytes for load_per_daemon in per_daemon]
        ),
        Row(text="watch events", unit="", values=[load_per_daemon.events for load_per_daemon in per_daemon]),
        Row(
            text="watches at the end",
            unit="",
            values=[load_per_daemon.watches for load_per_daemon in per_daemon],
            bar=[WATCHES_MAX, *no_bars],
        ),
    ]
    # `published` reuses the first four numbers of this text by position.
    text = (
        f"Load per daemon, from the metrics of an API server with {sizes.nodes:,} Nodes and {sizes.pods:,}"
        f" pods. {sizes.daemons:,} nodes run the daemon's Kubernetes clients, with the RBAC permissions of"
        f" the manifests. Idle load is averaged over {sizes.idle_s:g} s. In a rolling update, each daemon"
        " restarts, and each node's endpoint changes twice. In the last three columns, there are"
        f" {BALANCERS} LoadBalancer Services and {OTHER_SERVICES} other Services. During the churn, each of"
        " those other Services and its EndpointSlice change once. A starting API server rejects all"
        " requests until it has loaded the RBAC roles. Except for the restart, objects, bytes and events"
        " include a share of the API server's own work."
    )
    return [Table(title="For each node", text=text, columns=[*loads], rows=rows)]


async def _measure(bench: Bench, server: ApiServer, sizes: Sizes) -> dict[str, Load]:
    """Returns the total load of all daemons, keyed by the column heading that describes the situation."""
    access = from_kubeconfig([server.kubeconfig])
    async with Client(access, timeout_s=60) as admin, AsyncExitStack() as stack:
        bench.progress(f"creating {sizes.nodes:,} Nodes and {sizes.pods:,} pods")
        token = await _create_objects(admin, sizes)
        access = replace(access, certificate=None, key=None, token=token, namespace=NAMESPACE)
        running = [await stack.enter_async_context(AsyncExitStack()) for _ in range(sizes.daemons)]

        async def restart_server() -> Load:
            await asyncio.to_thread(server.stop)
            await asyncio.to_thread(server.start)
            await asyncio.sleep(sizes.settle_s)
            return await _read_load(admin)

        async def update() -> Load:
            """Performs a rolling update of the DaemonSet, and returns the load that it caused."""
            before = await _read_load(admin)
            for number in range(sizes.nodes):
                await _write_slice(admin, sizes, number, is_serving=False)
                if number < sizes.daemons:
                    await running[number].aclose()
                    await _start_clients(running[number], access, bench.directory, number, sizes)
                await _write_slice(admin, sizes, number, is_serving=True)
            await asyncio.sleep(sizes.settle_s)
            after = await _read_load(admin)
            return after.minus(before)._replace(watches=after.watches - baseline.watches)

        bench.progress("restarting the server without daemons")
        # The baseline: the load that a restarted server causes without any daemon.
        baseline = await restart_server()
        # This first update also starts the daemons.
        bench.progress("a rolling update")
        updated = await update()
        bench.progress(f"idle for {sizes.idle_s:g} s")
        before = await _read_load(admin)
        await asyncio.sleep(sizes.idle_s)
        # Scale the counts to one minute.
        idle = Load(*(count * 60 / sizes.idle_s for count in (await _read_load(admin)).minus(before)))
        loads = {"an idle minute": idle._replace(watches=updated.watches), "a rolling update": updated}
        bench.progress("restarting the server")
        loads["a restart of the server"] = (await restart_server()).minus(baseline)
        bench.progress("a rolling update with Services")
        await _create_services(admin)
        await asyncio.sleep(sizes.settle_s)
        loads["a rolling update with Services"] = await update()
        for title, change in (
            ("churn of other Services", _change_other_services),
            ("a new LoadBalancer", _create_balancer),
        ):
            bench.progress(title)
            before = await _read_load(admin)
            await change(admin)
            await asyncio.sleep(sizes.settle_s)
            after = await _read_load(admin)
            loads[title] = after.minus(before)._replace(watches=after.watches - baseline.watches)
        return loads


async def _create_services(admin: Client) -> None:
    for number in range(BALANCERS):
        await _create_balancer(admin, number)
    for number in range(OTHER_SERVICES):
        service = {"metadata": {"name": f"other-{number}"}, "spec": {"ports": [{"port": 80}]}}
        await admin.create(SERVICES, service, "default")
        await create_slice(admin, f"other-{number}", ["node-0", "node-1"])
    await apply(admin, RBAC_MANIFEST)


async def _create_balancer(admin: Client, number: int = BALANCERS) -> None:
    address = Announced(f"192.0.2.{number + 1}", "local")
    await create_service(admin, f"web-{number}", [address], ["node-0", "node-1"])


async def _change_other_services(admin: Client) -> None:
    """Changes each ClusterIP Service and its EndpointSlice once."""
    for name in (f"other-{number}" for number in range(OTHER_SERVICES)):
        await admin.patch(SERVICES, name, {"spec": {"ports": [{"port": 81}]}}, "default")
        await admin.patch(SLICES[0], name, {"endpoints": [{"addresses": ["10.32.0.9"]}]}, "default")


async def _create_objects(admin: Client, sizes: Sizes) -> str:
    """Installs weaveipam and creates the Nodes and pods. Returns a token for the daemons' service account."""

    def create_pod(number: int) -> Awaitable[Object]:
        spec = {"nodeName": f"node-{number % sizes.nodes}", "containers": [{"name": "main", "image": "none"}]}
        new = {"metadata": {"name": f"pod-{number}"}, "spec": spec}
        return admin.create(PODS, new, f"space-{number // NAMESPACE_PODS}")

    token = await install(admin, {})
    await admin.patch(CONFIG_MAPS, OBJECT, {"data": {"cluster": CLUSTER}}, NAMESPACE)
    for first in range(0, sizes.nodes, SLICE_SIZE):
        await admin.create(SLICES[0], _slice(sizes, first), NAMESPACE)
    for kind, prefix, count in (
        (NODES, "node", sizes.nodes),
        (NAMESPACES, "space", sizes.pods / NAMESPACE_PODS),
    ):
        for number in range(math.ceil(count)):
            await admin.create(kind, {"metadata": {"name": f"{prefix}-{number}"}})
    await for_each(range(sizes.pods), create_pod)
    return token


def _address(number: int) -> str:
    return f"198.18.{number // 250}.{number % 250 + 1}"


def _slice(sizes: Sizes, number: int) -> Object:
    """Returns the EndpointSlice that lists the daemon on node `number`."""
    first = number - number % SLICE_SIZE
    endpoint_slice = slice_of(
        {f"node-{other}": _address(other) for other in range(first, min(first + SLICE_SIZE, sizes.nodes))}
    )
    endpoint_slice["metadata"]["name"] = f"daemons-{first}"
    endpoint_slice["metadata"]["labels"]["service.kubernetes.io/headless"] = ""  # as Kubernetes labels it
    return endpoint_slice


async def _write_slice(admin: Client, sizes: Sizes, number: int, *, is_serving: bool) -> None:
    endpoint_slice = _slice(sizes, number)
    endpoint_slice["endpoints"][number % SLICE_SIZE]["conditions"] = {"serving": is_serving}
    await admin.patch(
        SLICES[0], endpoint_slice["metadata"]["name"], {"endpoints": endpoint_slice["endpoints"]}, NAMESPACE
    )


async def _start_clients(
    stack: AsyncExitStack, access: Access, directory: Path, number: int, sizes: Sizes
) -> None:
    """
    Starts the Kubernetes clients of one daemon, which run until `stack` is closed.

    A stub replaces the daemon's core. It reports that the daemon has joined the cluster and sees all other
    daemons.
    """
    name = f"node-{number}"
    (folder := directory / name).mkdir(exist_ok=True)
    config = load({"kubernetes": True, "data_dir": str(folder)}, {}, None, host_name=name)
    endpoint = Endpoint(_address(number), 6783)

    async def ask(request: Request) -> Response:
        if isinstance(request, GetFormationStatus):
            return FormationStatus(time.monotonic(), Peer(name, 1), endpoint, CLUSTER, sizes.daemons - 1, ())
        return MemberList(())

    def report(_: object) -> None:
        """Discards a log report, because failures show up in the server's metrics."""

    client = await stack.enter_async_context(Client(access))
    keys = SharedKeys(config, (), report)
    for work in (
        PodCache(client, name, report).follow(),
        NodeWatch(client, name, folder, ask, report).run(),
        ElectionDriver(client, name, folder, ask).follow(),
        keys.follow(client, ask),
        Bootstrap(client, config, ask, report, tuple).run(keys),
    ):
        await stack.enter_async_context(in_background(work))


async def _read_load(admin: Client) -> Load:
    async with await admin.request("GET", "/metrics") as response:
        response.raise_for_status()
        samples = _SAMPLE.findall(await response.text())

    def total(*names: str, label: str = "") -> float:
        return sum(
            float(value) for name, labels, value in samples if name in names and re.search(label, labels)
        )

    return Load(
        total("apiserver_flowcontrol_dispatched_requests_total", label="kube-system-service-accounts"),
        total("authorization_attempts_total", label="denied|no-opinion"),
        total("apiserver_storage_list_fetched_objects_total", "apiserver_cache_list_fetched_objects_total"),
        total("apiserver_response_sizes_sum", "apiserver_watch_events_sizes_sum", label=_READ_RESOURCES),
        total("apiserver_watch_events_total"),
        total("apiserver_longrunning_requests", label='verb="WATCH"'),
    )
