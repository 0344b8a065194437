"""What a client notices when the node of a Service is off, busy, upgraded or drained; beside keepalived."""

from __future__ import annotations

import os
import random
import shutil
import signal
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.testbeds.apiserver import PROGRAMS, ApiServer, find_programs
from simulations.testbeds.hosts.announcing import AnnouncingCluster
from simulations.testbeds.hosts.callers import OPEN
from simulations.testbeds.hosts.keepalived import PROGRAM, Keepalived
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.segments import UPLINK
from weaveipam.kube.service_status import Announced

RIGHTS = Path("deploy/services/node-rights.yaml")
NODES = (2, 5)
ROUNDS = 3
SLOWEST_S = 1.5
OURS, THEIRS = ("172.30.0.200", "fd30::200"), ("172.30.0.210", "fd30::210")
ADDRESSES = dict(zip(("IPv4", "IPv6", "keepalived, IPv4", "keepalived, IPv6"), OURS + THEIRS, strict=True))
LOST, NEXT = "node-1", "node-2"
CALM_S = 4.0
"""Seconds before each round, in which gossip gets over the last one."""
AWAY_S = 10.0
SERVICES = (1, 20, 200)
TOLD_S, IDLE_S = 12.0, 16.0
"""Seconds in which the neighbours are told of new addresses, and seconds in which packets are counted."""

CUT_TEXT = (
    "The node with the addresses is cut off and killed, until a client on the segment connects again."
    f" It tries every 0.15 s. Hosts are network namespaces, with the default timings; {ROUNDS} rounds."
    " keepalived runs on the same hosts at the same time, with its default timings."
    " PureLB and MetalLB were not measured. PureLB's manual says that the next node is chosen when a lease"
    " of 10 s has expired. MetalLB's says that failover takes a few seconds, and asks for a bug report above"
    " about 10 s."
)
WORK_TEXT = (
    f"For each family, a client keeps {OPEN} connections open and in use, and makes a new one about every"
    " 20 ms. A rule of each node translates the addresses, in place of kube-proxy."
    f" On the busy node, the processes are stopped for {AWAY_S:g} s. In the upgrade they end, and start again"
    " as much later; meanwhile the pod is not ready. In the drain, the endpoint moves and keepalived ends."
)
IDLE_TEXT = (
    f"All that the nodes send on their segment in {IDLE_S:g} s, with gossip. Each Service has one address,"
    " and endpoints on all nodes. Only nodes with an address are probed, so it grows until each has one."
    " Linux also lists the multicast groups of the IPv6 addresses when they are renewed, every 15 s."
)


class _Site(NamedTuple):
    cluster: AnnouncingCluster
    keepalived: Mapping[str, Keepalived]

    def settle(self) -> None:
        """Waits until the first node has all addresses."""
        cluster = self.cluster

        def is_settled() -> bool:
            return all(cluster.holders(text) == [cluster.reach(text)] == [LOST] for text in OURS + THEIRS)

        cluster.wait(is_settled, f"{LOST} has the addresses")


def measure(bench: Bench, counts: Sequence[int] = NODES) -> list[Table]:
    """
    Measure clusters of these sizes. All tables but the first are for the last size.

    Raises:
        OSError: keepalived or the programs of Kubernetes are missing, or there are no network namespaces.
    """
    if missing := {*PROGRAMS} - find_programs(os.environ).keys():
        raise FileNotFoundError(f"not in $KUBEBUILDER_ASSETS nor on PATH: {', '.join(sorted(missing))}")
    if shutil.which(PROGRAM) is None:
        raise FileNotFoundError("keepalived is missing: apt-get install keepalived")
    if why := why_unavailable():
        raise PermissionError(why)
    taken, others = [], []
    for count in counts:
        bench.tell(f"{count} nodes")
        with _site(bench.directory / str(count), count) as site:
            taken.append([_power_cut(site) for _ in range(bench.rounds(ROUNDS))])
            if count == counts[-1]:
                others = [_work_on_a_node(bench, site), _idle(bench, site)]
    rows = [
        Row(
            text=f"{name}, median", unit="s", values=[median(each[at] for each in rounds) for rounds in taken]
        )
        for at, name in enumerate(ADDRESSES)
    ]
    slowest = [max(max(each[: len(OURS)]) for each in rounds) for rounds in taken]
    rows.insert(len(OURS), Row(text="slowest of both", unit="s", values=slowest, bar=SLOWEST_S))
    columns = [f"{count} nodes" for count in counts]
    return [Table(title="Failover", text=CUT_TEXT, columns=columns, rows=rows), *others]


@contextmanager
def _site(folder: Path, count: int) -> Iterator[_Site]:
    folder.mkdir()
    with ExitStack() as stack:
        server = stack.enter_context(ApiServer(folder))
        cluster = stack.enter_context(AnnouncingCluster(folder, server.kubeconfig, count, "lan"))
        cluster.allow(RIGHTS)
        cluster.add_service("web", [Announced(address, "local") for address in OURS], [LOST])
        cluster.proxy(OURS + THEIRS)
        others = {}
        for name, daemon in cluster.daemons.items():
            others[name] = stack.enter_context(Keepalived(daemon, THEIRS, is_first=name == LOST))
            others[name].start()
        cluster.start(*cluster.daemons)
        yield _Site(cluster, others)


def _power_cut(site: _Site) -> list[float]:
    """The seconds of each address."""
    cluster = site.cluster

    def reached_at(address: str) -> float:
        cluster.wait(partial(cluster.reach, address), f"the client reaches {address}")
        return time.monotonic()

    site.settle()
    time.sleep(CALM_S + random.random())
    site.settle()
    began = time.monotonic()
    cluster.kill(LOST)
    site.keepalived[LOST].close()
    with ThreadPoolExecutor(len(ADDRESSES)) as pool:
        seconds = [at - began for at in pool.map(reached_at, ADDRESSES.values())]
    cluster.lab.heal(LOST)
    site.keepalived[LOST].start()
    cluster.start(LOST)
    return seconds


def _busy(site: _Site, away_s: float) -> None:
    with site.cluster.stopped(LOST):
        site.keepalived[LOST].send(signal.SIGSTOP)
        time.sleep(away_s)
        site.keepalived[LOST].send(signal.SIGCONT)
    site.settle()


def _upgrade(site: _Site, away_s: float) -> None:
    site.cluster.set_pod(LOST, is_ready=False)
    site.cluster.routes[LOST].close()
    site.cluster.daemons[LOST].terminate()
    site.keepalived[LOST].send(signal.SIGTERM)
    time.sleep(away_s)
    site.keepalived[LOST].start()
    site.cluster.start(LOST)
    site.settle()
    site.cluster.set_pod(LOST, is_ready=True)


def _drain(site: _Site, _away_s: float) -> None:
    site.cluster.move_endpoints("web", [NEXT])
    site.keepalived[LOST].send(signal.SIGTERM)
    site.cluster.wait(lambda: all(site.cluster.holders(text) == [NEXT] for text in OURS), "they have moved")


def _work_on_a_node(bench: Bench, site: _Site) -> Table:
    works: dict[str, Callable[[_Site, float], None]] = {
        "busy": _busy,
        "upgraded": _upgrade,
        "drained": _drain,
    }
    cluster, rows = site.cluster, []
    for name, work in works.items():
        bench.tell(f"a node is {name}")
        site.settle()
        with cluster.callers(OURS) as ours, cluster.callers(THEIRS) as theirs:
            cluster.wait(partial(ours.are_answered, LOST), "connections are open")
            cluster.wait(partial(theirs.are_answered, LOST), "connections are open")
            work(site, AWAY_S * min(1.0, bench.share))
            time.sleep(2.0)
        failed = [len(callers.failures) for callers in (ours, theirs)]
        moved = [sum(len(names) > 1 for names in callers.answers.values()) for callers in (ours, theirs)]
        rows.append(Row(text=f"{name}: failed connections", unit="", values=failed, bar=[0, None]))
        bar = None if work is _drain else [0, None]
        rows.append(Row(text=f"{name}: addresses that moved, of 2", unit="", values=moved, bar=bar))
    title = f"One of {len(cluster.daemons)} nodes is busy, upgraded or drained"
    return Table(title=title, text=WORK_TEXT, columns=["weaveipam", "keepalived"], rows=rows)


def _idle(bench: Bench, site: _Site) -> Table:
    cluster, rates = site.cluster, []
    counts = [bench.rounds(count) for count in SERVICES]
    for keepalived in site.keepalived.values():
        keepalived.send(signal.SIGTERM)

    def sent() -> list[int]:
        links = [cluster.ip(name, "-statistics", "link", "show", UPLINK)[0] for name in cluster.daemons]
        return [sum(link["stats64"]["tx"][unit] for link in links) for unit in ("packets", "bytes")]

    for have, count in zip([1, *counts], counts, strict=False):
        bench.tell(f"{count} Services")
        for number in range(have, count):
            cluster.add_service(f"web-{number}", [Announced(f"fd30::1:{number}", "local")], cluster.daemons)
        time.sleep(TOLD_S * min(1.0, bench.share))
        before, began = sent(), time.monotonic()
        time.sleep(IDLE_S * min(1.0, bench.share))
        after, share = sent(), (time.monotonic() - began) * len(cluster.daemons)
        rates.append([(last - first) / share for first, last in zip(before, after, strict=True)])
    rows = [
        Row(text=f"{text} of a node", unit=unit, values=[rate[at] for rate in rates])
        for at, (text, unit) in enumerate((("packets", "/s"), ("bytes", "/s")))
    ]
    title = f"Idle traffic of {len(cluster.daemons)} nodes, by the number of Services"
    return Table(title=title, text=IDLE_TEXT, columns=counts, rows=rows)
