"""How long a client cannot reach a Service after the node that announces it is lost."""

from __future__ import annotations

import os
import random
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median

from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.testbeds.apiserver import PROGRAMS, ApiServer, find_programs
from simulations.testbeds.hosts.announcing import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from weaveipam.kube.service_status import Announced

RIGHTS = Path("deploy/services/node-rights.yaml")
NODES = (2, 5)
ROUNDS = 3
SLOWEST_S = 10.0
"""What MetalLB calls slow, and the duration of PureLB's lease."""
ADDRESSES = {
    "IPv4": Announced("172.30.0.200", "local"),
    "IPv6": Announced("fd30::200", "local"),
    "IPv6 without duplicate detection": Announced("fd30::201", "local", skips_dad=True),
}
LOST = "node-1"
CALM_S = 6.0
"""Seconds before each round, in which gossip gets over the last one."""
TEXT = (
    "The node with the addresses is cut off and killed, until a client on the segment connects again."
    f" Hosts are network namespaces, with the default timings of gossip; {ROUNDS} rounds."
    " The other programs were not measured. PureLB's manual says that the next node is chosen when a lease"
    " of 10 s has expired. MetalLB's says that failover takes a few seconds, and asks for a bug report above"
    " about 10 s."
)


def measure(bench: Bench, counts: Sequence[int] = NODES) -> list[Table]:
    """
    Measure clusters of these sizes.

    Raises:
        OSError: the programs of Kubernetes are not installed, or there are no network namespaces.
    """
    if missing := {*PROGRAMS} - find_programs(os.environ).keys():
        raise FileNotFoundError(f"not in $KUBEBUILDER_ASSETS nor on PATH: {', '.join(sorted(missing))}")
    if why := why_unavailable():
        raise PermissionError(why)
    taken = [_measure(bench, count) for count in counts]
    rows = [
        Row(
            text=f"{name}, median", unit="s", values=[median(each[at] for each in rounds) for rounds in taken]
        )
        for at, name in enumerate(ADDRESSES)
    ]
    slowest = [max(map(max, rounds)) for rounds in taken]
    rows.append(Row(text="slowest of all", unit="s", values=slowest, bar=SLOWEST_S))
    return [Table(title="Failover", text=TEXT, columns=[f"{count} nodes" for count in counts], rows=rows)]


def _measure(bench: Bench, count: int) -> list[list[float]]:
    """The seconds of each address in each round."""
    bench.tell(f"{count} nodes")
    folder = bench.directory / str(count)
    folder.mkdir()
    with ApiServer(folder) as server, AnnouncingCluster(folder, server.kubeconfig, count, "lan") as cluster:
        cluster.allow(RIGHTS)
        cluster.add_service("web", [*ADDRESSES.values()], [LOST])
        cluster.start(*cluster.daemons)
        rounds: list[list[float]] = []
        for _ in range(bench.rounds(ROUNDS)):
            if rounds:
                cluster.start(LOST)
            rounds.append(_round(cluster))
        return rounds


def _round(cluster: AnnouncingCluster) -> list[float]:
    addresses = [entry.address for entry in ADDRESSES.values()]

    def is_settled() -> bool:
        return all(cluster.holders(address) == [cluster.reach(address)] == [LOST] for address in addresses)

    def reached_at(address: str) -> float:
        cluster.wait(partial(cluster.reach, address), f"the client reaches {address}")
        return time.monotonic()

    cluster.wait(is_settled, f"{LOST} has the addresses")
    time.sleep(CALM_S + random.random())
    cluster.wait(is_settled, f"{LOST} has the addresses")
    began = time.monotonic()
    cluster.kill(LOST)
    with ThreadPoolExecutor(len(addresses)) as pool:
        return [at - began for at in pool.map(reached_at, addresses)]
