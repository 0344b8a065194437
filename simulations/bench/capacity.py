"""
Measures how many pods fit into a pool, compared with a static split of the same pool.

A static split gives each node an equal subnet, from which host-local allocates. That suits an isolated node,
which keeps its whole share, but it strands the free addresses of idle nodes.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from ipaddress import IPv4Network
from itertools import cycle
from pathlib import Path
from typing import TypeAlias

from simulations.bench.bench import Bench
from simulations.bench.daemons import SEEDS, call, cluster_daemons, start_all
from simulations.bench.plugins import HOST_LOCAL, OURS, PLUGIN_DIRECTORIES
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts.conflist import Attachment, PluginError, call_plugin, find_plugin
from simulations.testbeds.hosts.processes import Daemon, DaemonError

NODES = 16
FIRST_ADDRESS = "10.32.0.0"
ROOMY_PREFIX_LENGTH, TIGHT_PREFIX_LENGTH = 24, 26
"""The size of each node's share of the pool: for the isolated node, and for the uneven load."""
FIRST_PODS = 10
"""The number of pods that each node starts when it joins."""
SETTLE_S = 60
"""How long the cluster is quiet before the isolation. The manual promises headroom within this time."""
BUSY_WEIGHT = 4
"""How many pods a busy node gets for each pod of an idle node."""
KUBELET_PODS_MAX = 110

StartPod: TypeAlias = Callable[[str], object]
"""Allocates an address on one node for the pod with this name. Raises an error if the pod is rejected."""


def measure(bench: Bench, nodes: int = NODES) -> list[Table]:
    """Starts pods until one is rejected: on an isolated node, and under uneven load. `nodes` is 2^n."""
    roomy, tight = _pool(nodes, ROOMY_PREFIX_LENGTH), _pool(nodes, TIGHT_PREFIX_LENGTH)
    host_local = find_plugin(HOST_LOCAL, PLUGIN_DIRECTORIES)
    bench.progress("an isolated node")
    isolated = [
        _fill_isolated_daemon(bench, roomy, nodes),
        _fill(cycle(_split(host_local, bench.directory / "roomy-split", roomy, ROOMY_PREFIX_LENGTH)[:1])),
    ]
    bench.progress("uneven load")
    with _growing_cluster(bench.directory / "tight", tight, nodes, first_pods=0) as daemons:
        uneven = [
            _fill(_unevenly([partial(call, daemon, "ADD") for daemon in daemons])),
            _fill(_unevenly(_split(host_local, bench.directory / "tight-split", tight, TIGHT_PREFIX_LENGTH))),
        ]
    row = partial(Row, more_is_better=True)
    rows = [
        row(text="Pods on an isolated node", unit="", values=isolated, bar=[KUBELET_PODS_MAX, None]),
        row(text="Pods under uneven load", unit="", values=uneven),
        row(text="Pool usage under uneven load", unit="%", values=[n / tight.num_addresses for n in uneven]),
    ]
    text = (
        f"Pods start until the first one is rejected, on {nodes} nodes that joined one after another. The"
        " static split gives each node an equal subnet, from which host-local allocates.\n\n"
        f"For the isolated node, the pool is a /{roomy.prefixlen}, and each node starts {FIRST_PODS} pods"
        f" when it joins. After {bench.scaled(SETTLE_S)} s, the daemon that owns the fewest addresses loses"
        f" all its peers. For the uneven load, the pool is a /{tight.prefixlen}, and half of the nodes get"
        f" {BUSY_WEIGHT} times as many pods as the others."
    )
    return [Table(title="Pool capacity", text=text, columns=[OURS, "static split"], rows=rows)]


def _pool(nodes: int, share_prefix_length: int) -> IPv4Network:
    """Returns the pool that has one subnet of this size for each node."""
    return IPv4Network(f"{FIRST_ADDRESS}/{share_prefix_length}").supernet((nodes - 1).bit_length())


def _fill(nodes: Iterable[StartPod]) -> int:
    """Starts a pod on each of `nodes` in turn, and returns how many had started when one was rejected."""
    started = 0
    for start_pod in nodes:
        try:
            start_pod(f"pod-{started}")
        except (DaemonError, PluginError):
            break
        started += 1
    return started


def _unevenly(nodes: Sequence[StartPod]) -> Iterator[StartPod]:
    """Returns an endless sequence of the nodes, in which those that joined last are busy."""
    return cycle([*nodes, *[*nodes[len(nodes) // 2 :]] * (BUSY_WEIGHT - 1)])


def _fill_isolated_daemon(bench: Bench, pool: IPv4Network, nodes: int) -> int:
    """Returns the number of pods that the daemon with the fewest addresses reaches without its peers."""
    with _growing_cluster(bench.directory / "roomy", pool, nodes, FIRST_PODS) as daemons:
        time.sleep(bench.scaled(SETTLE_S))
        poorest, *others = sorted(daemons, key=lambda daemon: daemon.ask("GET", "/v1/pools")[0]["owned"])
        for daemon in others:
            daemon.kill()
        return FIRST_PODS + _fill(cycle([partial(call, poorest, "ADD")]))


@contextmanager
def _growing_cluster(
    directory: Path, pool: IPv4Network, nodes: int, first_pods: int
) -> Iterator[list[Daemon]]:
    """Yields daemons that have joined the seeds one after another, and have each started `first_pods`."""
    with ExitStack() as stack:
        daemons = [stack.enter_context(daemon) for daemon in cluster_daemons(directory, nodes, str(pool))]
        start_all(daemons[:SEEDS])
        for daemon in daemons:
            if daemon.pid is None:
                start_all([daemon])
            for number in range(first_pods):
                call(daemon, "ADD", f"first-{number}")
        yield daemons


def _split(host_local: Path, directory: Path, pool: IPv4Network, prefix_length: int) -> list[StartPod]:
    """Returns a node for each subnet of the pool, which allocates with host-local."""

    def start_pod(subnet: IPv4Network, pod: str) -> None:
        data = directory / str(subnet.network_address)
        ipam = {"type": HOST_LOCAL, "ranges": [[{"subnet": str(subnet)}]], "dataDir": str(data)}
        config = {"cniVersion": "1.0.0", "name": "bench", "ipam": ipam}
        call_plugin(host_local, "ADD", Attachment(pod, "/var/run/netns/bench"), config, PLUGIN_DIRECTORIES)

    return [partial(start_pod, subnet) for subnet in pool.subnets(new_prefix=prefix_length)]
