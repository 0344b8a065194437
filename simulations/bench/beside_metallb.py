"""Runs weaveipam and MetalLB in turn, on three nodes in layer 2 mode, and compares their speed and cost."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from itertools import chain
from pathlib import Path
from statistics import median
from typing import NamedTuple
from uuid import UUID

from simulations.bench.bench import Bench, FailedError
from simulations.bench.load_balancers import LoadBalancer, MetalLB, Weaveipam
from simulations.bench.results import Row, Table
from simulations.testbeds import metallb
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import PORT, AnnouncingCluster, create_slice
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import cpu_s, memory_bytes
from simulations.testbeds.hosts.segments import UPLINK
from simulations.testbeds.third_party import find_supplied
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.kube.client import NODES as NODES_KIND
from weaveipam.kube.client import Client, Object
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.service_status import SERVICES
from weaveipam.routing.services.claims import PROBES_PER_ROUND, RESPONSE_TIMEOUT_S

TITLE = "Beside MetalLB"
NODES, MANY, ROUNDS, IDLE_S = 3, 500, 7, 30
TOGETHER = 10
"""The number of Services that are created without a pause between them, as by a Helm chart."""
SPREAD_S_MAX = 0.1
"""The most seconds between the announcements of the first and the last of those Services."""
CHANGES, CHANGES_PER_S = 500, 100
"""How many changes are made to the endpoints of a Service without an address, and how quickly."""
SETTLE_S = 3.0
"""Seconds for the work that follows an announcement, such as events and repeated gratuitous ARP."""
BASELINE_S = 10.0
"""Seconds for which the idle CPU usage is measured. It covers one period of the nodes' regular checks."""
DRAINED = 30
"""The number of Services during the rolling drain."""
TIMEOUT_S = 600.0
PROBE_S = PROBES_PER_ROUND * RESPONSE_TIMEOUT_S
_ARP, _RECEIVE_BUFFER = 0x806, 33
"""`ETH_P_ARP` and `SO_RCVBUFFORCE`."""
_AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["ResponseStarted", "ResponseComplete"],
    "rules": [{"level": "None", "users": ["system:apiserver"]}, {"level": "Metadata"}],
}


class Reading(NamedTuple):
    """A measured quantity. The target is `factor` times MetalLB's value, plus `allowance`."""

    text: str
    unit: str
    factor: float | None = None
    allowance: float = 0.0
    is_difference: bool = False
    """Whether the idle usage is subtracted."""


class _Rounds(NamedTuple):
    """What it takes to announce Services that are created at the same time."""

    first_s: float
    """The median time until the first announcement."""
    spread_s: float
    """The median time from the first announcement to the last."""
    cpu_s: float
    """The mean CPU time of all nodes for each Service."""


class _Announcements:
    """The ARP packets that a client hears from Service addresses. Create it in the client's namespace."""

    def __init__(self) -> None:
        self.wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK)
        self.wire.bind((UPLINK, _ARP))
        self.wire.setsockopt(socket.SOL_SOCKET, _RECEIVE_BUFFER, 1 << 24)
        self.senders: dict[bytes, str] = {}
        """The MAC address that last announced each address."""

    async def wait(self, is_done: Callable[[], bool], began: float) -> float:
        """Listens until a condition holds, and returns the seconds since `began`. Raises TimeoutError."""
        async with asyncio.timeout(TIMEOUT_S):
            while not is_done():
                self._note(await asyncio.get_running_loop().sock_recv(self.wire, 64))
        return time.monotonic() - began

    def catch_up(self) -> None:
        with suppress(BlockingIOError):
            while True:
                self._note(self.wire.recv(64))

    def _note(self, frame: bytes) -> None:
        hardware, address = frame[22:28], frame[28:32]
        if address < socket.inet_aton("198.18.8.0") and address.startswith(bytes((198, 18))):
            self.senders[address] = hardware.hex(":")


class _Run:
    """The measurements of one product."""

    def __init__(self, bench: Bench, cluster: AnnouncingCluster, product: LoadBalancer, audit: Path) -> None:
        self._bench, self._cluster, self._product, self._audit = bench, cluster, product, audit
        self._heard = within(cluster.lab.place("client").namespace, _Announcements)
        self._count = 0
        self._values: dict[Reading, float] = {}

    async def measure(self, client: Client) -> dict[Reading, float]:
        with self._heard.wire:
            await self._product.install(client)
            await self._create(client, await self._prepare(client, 1))
            began = time.monotonic()
            self._product.start()
            self._values[Reading("New install, until the first announcement", "s", 4)] = await self._wait(
                began
            )
            self._product.start_standby()
            await asyncio.sleep(self._bench.scaled(15))
            await self._add_singly(client, "A new Service")
            await self._idle()
            await self._add_together(client)
            for size in (3, 100):
                await self._change_other_endpoints(client, size)
            many = self._bench.scaled(MANY)
            await self._add_many(client, many)
            await self._add_singly(client, f"A new Service, with {many} existing")
            await self._cut_power()
        return self._values

    async def measure_spreading(self, client: Client) -> dict[Reading, float]:
        """Takes each node out of the load balancer in turn, and waits until the addresses have returned."""
        with self._heard.wire:
            await self._product.install(client)
            self._product.start()
            await self._create(client, await self._prepare(client, self._bench.scaled(DRAINED)))
            await self._wait(time.monotonic())
            await asyncio.sleep(self._bench.scaled(15))  # until all nodes take part
            self._heard.catch_up()
            senders, before = self._heard.senders, dict(self._heard.senders)
            for name in self._product.nodes:
                await self._drain(client, name)
            returned_s = await self._heard.wait(lambda: senders == before, time.monotonic())
        text = f"{len(senders)} Services after a rolling drain"
        busiest = max(Counter(senders.values()).values()) / len(senders)
        return {
            Reading(f"{text}, share of the busiest node", "%"): busiest,
            Reading(f"{text}, until they have spread", "s"): returned_s,
        }

    async def _drain(self, client: Client, name: str) -> None:
        hardware = self._hardware_of(name)
        await client.patch(NODES_KIND, name, {"metadata": {"labels": {EXCLUDED: ""}}})
        await self._heard.wait(lambda: hardware not in self._heard.senders.values(), time.monotonic())
        await asyncio.sleep(SETTLE_S)
        self._heard.catch_up()
        await client.patch(NODES_KIND, name, {"metadata": {"labels": {EXCLUDED: None}}})

    def _hardware_of(self, name: str) -> str:
        return str(self._cluster.ip(name, "link", "show", UPLINK)[0]["address"])

    async def _prepare(self, client: Client, count: int) -> list[str]:
        """Creates the endpoints for some more Services, and returns their names."""
        names = [f"web-{number}" for number in range(self._count, self._count + count)]
        self._count += count
        for name in names:
            await create_slice(client, name, self._cluster.daemons)
        return names

    @staticmethod
    async def _create(client: Client, names: list[str]) -> None:
        spec = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False, "ports": [{"port": PORT}]}
        for name in names:
            item = {"metadata": {"name": name}, "spec": {**spec, "selector": {"app": name}}}
            await client.create(SERVICES, item, "default")

    async def _wait(self, began: float, missing: int = 0) -> float:
        """Returns the seconds from `began` until at most `missing` Services are unannounced."""
        return await self._heard.wait(lambda: len(self._heard.senders) >= self._count - missing, began)

    def _sum_over_nodes(self, read: Callable[[int], float]) -> float:
        return sum(map(read, chain(*self._product.nodes.values())))

    def _count_requests(self, *verbs: str) -> int:
        log = self._audit.read_text()
        return sum(log.count(f'"verb":"{verb}"') for verb in verbs)

    async def _start_cpu_meter(self) -> Callable[[], float]:
        """Measures the idle nodes, and returns a function for the CPU time that they then use in addition."""
        before_s = self._sum_over_nodes(cpu_s)
        await asyncio.sleep(BASELINE_S)
        start_s, began = self._sum_over_nodes(cpu_s), time.monotonic()
        idle_share = (start_s - before_s) / BASELINE_S

        def read() -> float:
            idle_s = idle_share * (time.monotonic() - began)
            return max(0.0, self._sum_over_nodes(cpu_s) - start_s - idle_s)

        return read

    async def _add_rounds(self, client: Client, count: int) -> _Rounds:
        """Repeatedly creates `count` Services at the same time, and returns the typical result."""
        firsts, spreads, read_cpu_s = [], [], await self._start_cpu_meter()
        for _ in range(self._bench.scaled(ROUNDS)):
            names = await self._prepare(client, count)
            self._heard.catch_up()
            began = time.monotonic()
            async with asyncio.TaskGroup() as group:
                for name in names:
                    group.create_task(self._create(client, [name]))
                firsts.append(await self._wait(began, missing=count - 1))
                spreads.append(await self._wait(began) - firsts[-1])
            await asyncio.sleep(SETTLE_S)
        return _Rounds(median(firsts), median(spreads), read_cpu_s() / len(firsts) / count)

    async def _add_singly(self, client: Client, text: str) -> None:
        rounds = await self._add_rounds(client, 1)
        self._values[Reading(f"{text}, until its announcement", "s", 4, PROBE_S)] = rounds.first_s
        self._values[Reading(f"{text}, CPU time of all nodes", "s", 1, is_difference=True)] = rounds.cpu_s

    async def _add_together(self, client: Client) -> None:
        rounds, text = await self._add_rounds(client, TOGETHER), f"{TOGETHER} Services together"
        self._values |= {
            Reading(f"{text}, until the first announcement", "s", 4, PROBE_S): rounds.first_s,
            Reading(f"{text}, from the first to the last", "s", 0, SPREAD_S_MAX): rounds.spread_s,
            Reading(f"{text}, CPU time of all nodes for each", "s", 1, is_difference=True): rounds.cpu_s,
        }

    async def _change_other_endpoints(self, client: Client, size: int) -> None:
        """Changes a slice with `size` endpoints, whose Service is no load balancer."""
        name, count = f"other-{size}", self._bench.scaled(CHANGES)
        await create_slice(client, name, ())
        read_cpu_s, began = await self._start_cpu_meter(), time.monotonic()
        for number in range(count):
            endpoints = [_endpoint(number + offset) for offset in range(size)]
            await client.patch(SLICES[0], name, {"endpoints": endpoints}, "default")
            await asyncio.sleep(began + (number + 1) / CHANGES_PER_S - time.monotonic())
        text = f"A change among {size} endpoints of another Service, CPU time of a node"
        self._values[Reading(text, "s", 1, is_difference=True)] = read_cpu_s() / NODES / count

    async def _idle(self) -> None:
        await asyncio.sleep(self._bench.scaled(10))
        seconds, verbs = self._bench.scaled(IDLE_S), ("get", "list", "watch")
        spent_s, reads = self._sum_over_nodes(cpu_s), self._count_requests(*verbs)
        await asyncio.sleep(seconds)
        leader, *standbys = map(memory_bytes, self._product.controllers)
        self._values |= {
            Reading("An idle node, memory", "B", 1.5): self._sum_over_nodes(memory_bytes) / NODES,
            Reading("An idle node, CPU", "%", 2): (self._sum_over_nodes(cpu_s) - spent_s) / NODES / seconds,
            Reading("The controller, memory", "B", 1.1): leader,
            **{Reading("Its standby, memory", "B"): size for size in standbys},
            Reading("Idle API reads per minute", ""): (self._count_requests(*verbs) - reads) * 60 / seconds,
        }

    async def _add_many(self, client: Client, count: int) -> None:
        names, verbs = await self._prepare(client, count), ("create", "update", "patch")
        before, began = self._count_requests(*verbs), time.monotonic()
        await asyncio.gather(*(self._create(client, names[start::4]) for start in range(4)))
        self._values[Reading(f"{count} Services at once", "s", 1)] = await self._wait(began)
        writes = before
        while (latest := self._count_requests(*verbs)) > writes + 12:  # until only a Lease is renewed
            writes = latest
            await asyncio.sleep(6)
        self._values[Reading(f"{count} Services at once, API writes", "", 1)] = latest - before - len(names)

    async def _cut_power(self) -> None:
        name, pids = self._product.nodes.popitem()
        hardware = self._hardware_of(name)
        self._heard.catch_up()
        began, senders = time.monotonic(), self._heard.senders.values()
        await asyncio.to_thread(self._cluster.lab.cut, name)
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        reading = Reading("A power failure, until the last address has moved", "s", 1)
        self._values[reading] = await self._heard.wait(lambda: hardware not in senders, began)


def _endpoint(number: int) -> Object:
    """Returns an endpoint with the fields that Kubernetes writes for a pod."""
    pod = {"kind": "Pod", "namespace": "default", "name": f"other-{number}", "uid": str(UUID(int=number))}
    return {
        "addresses": [f"10.33.{number // 250}.{number % 250 + 1}"],
        "conditions": {"ready": True, "serving": True, "terminating": False},
        "nodeName": f"worker-{number}",
        "targetRef": pod,
    }


def _measure_product(bench: Bench, kind: type[LoadBalancer]) -> dict[Reading, float]:
    """Runs each part in a new cluster, so that the moves of the drain affect no other reading."""
    return _run_part(bench, kind, "cost", _Run.measure) | _run_part(
        bench, kind, "drain", _Run.measure_spreading
    )


def _run_part(
    bench: Bench,
    kind: type[LoadBalancer],
    part: str,
    measure_part: Callable[[_Run, Client], Awaitable[dict[Reading, float]]],
) -> dict[Reading, float]:
    bench.progress(f"{kind.__name__}: {part}")
    (folder := bench.directory / f"{kind.__name__[0]}-{part}").mkdir()
    (folder / "audit.json").write_text(json.dumps(_AUDIT_POLICY))
    flags = ("--audit-policy-file=audit.json", "--audit-log-path=audit.log")
    with ExitStack() as stack:
        kubeconfig = stack.enter_context(ApiServer(folder, flags=flags)).kubeconfig
        cluster = stack.enter_context(AnnouncingCluster(folder, kubeconfig, NODES, "lan"))
        for number, name in enumerate(cluster.daemons, 1):
            cluster.ip(name, "address", "add", f"198.18.15.{number}/20", "dev", UPLINK)
        run = _Run(bench, cluster, kind(stack, cluster, kubeconfig), folder / "audit.log")
        return cluster.administer(lambda client: measure_part(run, client))


def measure(bench: Bench) -> list[Table]:
    """Measures weaveipam, and MetalLB if its binaries are supplied. Raises FailedError or OSError."""
    if why := why_unavailable():
        raise FailedError(why)
    ours = _measure_product(bench, Weaveipam)
    theirs = _measure_product(bench, MetalLB) if all(map(find_supplied, metallb.BINARIES)) else {}
    rows = []
    for reading, value in ours.items():
        other = theirs.get(reading)
        bar = reading.factor * other + reading.allowance if reading.factor is not None and other else None
        rows.append(
            Row(
                text=reading.text,
                unit=reading.unit,
                values=[value, other],
                bar=[bar, None],
                is_difference=reading.is_difference,
            )
        )
    text = (
        f"Each product runs with its defaults on {NODES} nodes in layer 2 mode, against a real API server and"
        " without kube-proxy. An announcement is the first gratuitous ARP packet, before which weaveipam"
        f" probes {PROBE_S * 1000:.0f} ms for a duplicate IP. The CPU time of a Service or a change excludes"
        " what idle nodes use. Memory is RSS. In the rolling drain, each node is excluded from load balancers"
        " in turn, and weaveipam then [waits before it moves addresses"
        " back](../services/announcing.md#how-addresses-spread)."
    )
    return [Table(title=TITLE, text=text, columns=["weaveipam", "MetalLB"], rows=rows)]
