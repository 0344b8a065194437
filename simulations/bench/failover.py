"""
Measures LoadBalancer failover as a client sees it, and compares it with keepalived.

One node *announces* a Service's addresses, which means that it responds to ARP and NDP for them. The
benchmark powers off, freezes, upgrades, partitions or drains that node, and observes the effect on a client.
keepalived runs on the same hosts, which are network namespaces, and manages a second pair of addresses. The
benchmark also measures the traffic and CPU usage of idle nodes.
"""

from __future__ import annotations

import random
import shutil
import signal
import socket
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from statistics import mean
from typing import NamedTuple

from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster, find_address
from simulations.testbeds.hosts.callers import OPEN
from simulations.testbeds.hosts.keepalived import PROGRAM, Keepalived
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import cpu_s
from simulations.testbeds.hosts.segments import UPLINK
from weaveipam.kube.service_status import SERVICES as SERVICE_KIND
from weaveipam.kube.service_status import Announced
from weaveipam.routing.kernel.packets import ARP

RBAC_MANIFEST = Path("deploy/services/node-rights.yaml")
NODES = (2, 5)
"""The cluster sizes to measure."""
ROUNDS, FAST_ROUNDS = 8, 3
"""The number of power failures with the default settings, and with `fast_failover`."""
EXTRA_DELAY_S_MAX = 0.5
"""The most seconds by which the mean failover time may exceed keepalived's."""
FAST_FAILOVER_S_MAX = 1.5
"""The most seconds that a failover may take with `fast_failover`."""
BRIEF_OUTAGE_S = 2.5
"""Seconds for which the switch drops a node's packets in a brief network outage."""
ARP_PER_S_MAX, CPU_PERCENT_MAX = 5, 1
"""The limits for an idle node: ARP packets per second, and CPU usage in percent of one core."""
_NAMES = [f"node-{number}" for number in range(1, max(NODES) + 1)]
WEAVEIPAM_IPS = find_address("172.30.0.110", _NAMES), find_address("fd30::110", _NAMES)
KEEPALIVED_IPS = "172.30.0.210", "fd30::210"
"""The IPv4 and IPv6 addresses that weaveipam announces in `layer2` mode, and those of keepalived."""
LOCAL_IPS = find_address("172.30.0.160", _NAMES), find_address("fd30::160", _NAMES)
"""The addresses that weaveipam announces in `local` mode, only during the power failures."""
ACTIVE_NODE, STANDBY_NODE = "node-1", "node-2"
"""The node that is the home of weaveipam's addresses and then fails, and a second node that stays up."""
_ETH_P_ALL = 3
"""The protocol number with which a packet socket captures all frames."""
SETTLE_S = 4.0
"""Seconds to wait before each round, so that gossip recovers from the previous one."""
DOWN_S = 10.0
"""Seconds for which a node stays frozen, stopped or isolated."""
SERVICES = (1, 20, 200)
"""The numbers of Services with which idle nodes are measured."""
ANNOUNCE_S, IDLE_S = 65.0, 30.0
"""Seconds to wait until new addresses have been announced, and seconds for which packets are then counted."""

# `published` reuses the first three numbers of this text by position.
FAILOVER_DESCRIPTION = (
    "Time from a simulated power failure of the announcing node until a client on the segment can connect"
    f" again over both IP families. The client retries every 0.15 s. There are {ROUNDS} rounds, and"
    f" {FAST_ROUNDS} with `fast_failover`. Hosts are network namespaces. keepalived runs on the same hosts"
    " at the same time, and both programs use their default timings. PureLB and MetalLB were not measured."
    " PureLB's manual says that the next node is chosen when a 10 s lease has expired. MetalLB's manual"
    " says that failover takes a few seconds, and asks for a bug report if it takes more than about 10 s."
)
DISRUPTIONS_DESCRIPTION = (
    f"For each IP family, a client keeps using {OPEN} long-lived connections, and opens a new one about"
    " every 20 ms. A DNAT rule on each node stands in for kube-proxy. *Busy* freezes the announcing node's"
    f" processes for {DOWN_S:g} s. *Upgraded* stops them and restarts them after {DOWN_S:g} s, during which"
    " the daemon's pod is not ready. *In a gap* makes the switch drop the node's packets three times, for"
    f" {BRIEF_OUTAGE_S:g} s each. *Beside a node that is cut off* isolates another node for {DOWN_S:g} s."
    " *Drained* moves the endpoint, stops keepalived and cordons the node."
)
IDLE_DESCRIPTION = (
    f"Averages per node over {IDLE_S:g} s. Each Service has one address, and endpoints on all nodes. The"
    " packet count includes gossip and pings. The CPU time covers the daemon, `weaveipam routes` and their"
    " child processes."
)


class _Testbed(NamedTuple):
    """A cluster that announces Services, and the keepalived process on each of its nodes."""

    cluster: AnnouncingCluster
    keepalived: Mapping[str, Keepalived]

    def settle(self, *more: str) -> None:
        """Moves the usual addresses, and `more`, back to the first node, which has the Service's endpoint."""
        cluster = self.cluster

        def is_settled() -> bool:
            for address in KEEPALIVED_IPS:  # the client may have cached a node that briefly had the address
                cluster.ip("client", "neighbour", "flush", "to", address)
            return all(
                cluster.holders(text) == [cluster.reach(text)] == [ACTIVE_NODE]
                for text in WEAVEIPAM_IPS + KEEPALIVED_IPS + more
            )

        if is_settled():
            return
        with cluster.cordoned(*cluster.daemons.keys() - {ACTIVE_NODE}):
            cluster.wait(is_settled, f"{ACTIVE_NODE} has the addresses")


def measure(bench: Bench, counts: Sequence[int] = NODES) -> list[Table]:
    """
    Measures failover for each cluster size in `counts`. The other tables use only the last size.

    Raises:
        OSError: keepalived or the Kubernetes binaries are missing, or network namespaces are unavailable.
    """
    if shutil.which(PROGRAM) is None:
        raise FileNotFoundError("keepalived is missing: apt-get install keepalived")
    if why := why_unavailable():
        raise PermissionError(why)
    failovers, other_tables = [], []
    for count in counts:
        bench.progress(f"{count} nodes")
        with _testbed(bench.directory / str(count), count) as testbed:
            failovers.append(_measure_power_cuts(bench, testbed))
            if count == counts[-1]:
                other_tables = [_measure_disruptions(bench, testbed), _measure_idle(bench, testbed)]
    weaveipam_s, local_s, keepalived_s, fast = map(list, zip(*failovers, strict=True))
    rows = [
        Row(
            text="weaveipam, mean",
            unit="s",
            values=weaveipam_s,
            bar=[wait_s + EXTRA_DELAY_S_MAX for wait_s in keepalived_s],
        ),
        Row(text="in `local` mode, mean", unit="s", values=local_s),
        Row(text="keepalived, mean", unit="s", values=keepalived_s),
        Row(text="with `fast_failover`, slowest", unit="s", values=fast, bar=FAST_FAILOVER_S_MAX),
    ]
    columns = [f"{count} nodes" for count in counts]
    return [Table(title="Failover", text=FAILOVER_DESCRIPTION, columns=columns, rows=rows), *other_tables]


@contextmanager
def _testbed(folder: Path, count: int) -> Iterator[_Testbed]:
    folder.mkdir()
    with ExitStack() as stack:
        server = stack.enter_context(ApiServer(folder))
        cluster = stack.enter_context(AnnouncingCluster(folder, server.kubeconfig, count, "lan"))
        cluster.allow(RBAC_MANIFEST)
        cluster.add_service("web", [Announced(address, "layer2") for address in WEAVEIPAM_IPS], [ACTIVE_NODE])
        cluster.proxy(WEAVEIPAM_IPS + LOCAL_IPS + KEEPALIVED_IPS)
        keepalived = {}
        for name, daemon in cluster.daemons.items():
            keepalived[name] = stack.enter_context(
                Keepalived(daemon, KEEPALIVED_IPS, is_first=name == ACTIVE_NODE)
            )
            keepalived[name].start()
        cluster.start(*cluster.daemons)
        yield _Testbed(cluster, keepalived)


def _measure_power_cuts(bench: Bench, testbed: _Testbed) -> tuple[float, float, float, float]:
    """
    Powers off the announcing node repeatedly, and returns the failover times in seconds.

    Returns:
        The means for `layer2`, `local` and keepalived, and the maximum for `layer2` with `fast_failover`.
    """
    testbed.cluster.add_service(
        "local", [Announced(address, "local") for address in LOCAL_IPS], [ACTIVE_NODE]
    )
    weaveipam_s, local_s, keepalived_s = zip(
        *(_measure_power_cut(testbed) for _ in range(bench.scaled(ROUNDS))), strict=True
    )
    daemon = testbed.cluster.daemons[STANDBY_NODE]
    daemon.ask(
        "POST",
        "/v1/pools?wait=60",
        {"name": "fast", "ranges": WEAVEIPAM_IPS, "services": "layer2", "fast_failover": True},
    )
    fast = [_measure_power_cut(testbed)[0] for _ in range(bench.scaled(FAST_ROUNDS))]
    daemon.ask("DELETE", "/v1/pools/fast?wait=60")
    testbed.cluster.administer(lambda client: client.delete(SERVICE_KIND, "local", "default"))
    return mean(weaveipam_s), mean(local_s), mean(keepalived_s), max(fast)


def _measure_power_cut(testbed: _Testbed) -> list[float]:
    """Powers off the announcing node once, and returns the times of `layer2`, `local` and keepalived."""
    cluster = testbed.cluster

    def reached_at(address: str) -> float:
        cluster.wait(partial(cluster.reach, address), f"the client reaches {address}")
        return time.monotonic()

    testbed.settle(*LOCAL_IPS)
    # The random delay varies the point in the probe cycle at which the failure happens.
    time.sleep(SETTLE_S + random.random())
    testbed.settle(*LOCAL_IPS)
    began = time.monotonic()
    cluster.kill(ACTIVE_NODE)
    testbed.keepalived[ACTIVE_NODE].close()
    pairs = WEAVEIPAM_IPS, LOCAL_IPS, KEEPALIVED_IPS
    with ThreadPoolExecutor(sum(map(len, pairs))) as pool:
        times = [pool.map(reached_at, pair) for pair in pairs]
    cluster.lab.heal(ACTIVE_NODE)
    testbed.keepalived[ACTIVE_NODE].start()
    cluster.start(ACTIVE_NODE)
    return [max(pair) - began for pair in times]


def _freeze(testbed: _Testbed, down_s: float) -> None:
    """Freezes the announcing node's processes for `down_s` seconds, as if the node were overloaded."""
    with testbed.cluster.stopped(ACTIVE_NODE):
        testbed.keepalived[ACTIVE_NODE].send(signal.SIGSTOP)
        time.sleep(down_s)
        testbed.keepalived[ACTIVE_NODE].send(signal.SIGCONT)
    testbed.settle()


def _upgrade(testbed: _Testbed, down_s: float) -> None:
    """Stops the announcing node's processes, and restarts them after `down_s` seconds."""
    testbed.cluster.set_pod(ACTIVE_NODE, is_ready=False)
    testbed.cluster.routes[ACTIVE_NODE].close()
    testbed.cluster.daemons[ACTIVE_NODE].terminate()
    testbed.keepalived[ACTIVE_NODE].send(signal.SIGTERM)
    time.sleep(down_s)
    testbed.keepalived[ACTIVE_NODE].start()
    testbed.cluster.start(ACTIVE_NODE)
    testbed.settle()
    testbed.cluster.set_pod(ACTIVE_NODE, is_ready=True)


def _drop_packets_briefly(testbed: _Testbed, _down_s: float) -> None:
    """Makes the switch drop the announcing node's packets three times, for `BRIEF_OUTAGE_S` seconds each."""
    for _ in range(3):
        time.sleep(SETTLE_S + random.random())
        with testbed.cluster.lab.gap(ACTIVE_NODE):
            time.sleep(BRIEF_OUTAGE_S)
    time.sleep(SETTLE_S)


def _isolate_other_node(testbed: _Testbed, down_s: float) -> None:
    """Isolates the standby node for `down_s` seconds, which must not disturb the announcing node."""
    with testbed.cluster.lab.gap(STANDBY_NODE):
        time.sleep(down_s)
    time.sleep(down_s)


def _drain(testbed: _Testbed, _down_s: float) -> None:
    """Moves the endpoint to the standby node, and cordons the other nodes until the addresses move."""
    testbed.cluster.move_endpoints("web", [STANDBY_NODE])
    testbed.keepalived[ACTIVE_NODE].send(signal.SIGTERM)
    with testbed.cluster.cordoned(*testbed.cluster.daemons.keys() - {STANDBY_NODE}):
        testbed.cluster.wait(
            lambda: all(testbed.cluster.holders(text) == [STANDBY_NODE] for text in WEAVEIPAM_IPS),
            "the addresses have moved",
        )


def _measure_disruptions(bench: Bench, testbed: _Testbed) -> Table:
    """Counts the failed connections and the moved addresses during each kind of disruption."""
    disruptions: dict[str, Callable[[_Testbed, float], None]] = {
        "busy": _freeze,
        "upgraded": _upgrade,
        "in a gap": _drop_packets_briefly,
        "beside a node that is cut off": _isolate_other_node,
        "drained": _drain,
    }
    cluster, rows = testbed.cluster, []
    for name, disrupt in disruptions.items():
        bench.progress(f"disruption: {name}")
        testbed.settle()
        with (
            cluster.callers(WEAVEIPAM_IPS) as weaveipam_clients,
            cluster.callers(KEEPALIVED_IPS) as keepalived_clients,
        ):
            cluster.wait(partial(weaveipam_clients.has_served, ACTIVE_NODE), "connections are open")
            cluster.wait(partial(keepalived_clients.has_served, ACTIVE_NODE), "connections are open")
            disrupt(testbed, DOWN_S * min(1.0, bench.share))
            time.sleep(2.0)
        failed = [len(callers.failures) for callers in (weaveipam_clients, keepalived_clients)]
        moved = [
            sum(len(names) > 1 for names in callers.responses.values())
            for callers in (weaveipam_clients, keepalived_clients)
        ]
        rows.append(Row(text=f"{name}: failed connections", unit="", values=failed, bar=[0, None]))
        # Only a drain is supposed to move the addresses.
        bar = None if disrupt is _drain else [0, None]
        rows.append(Row(text=f"{name}: addresses that moved, of 2", unit="", values=moved, bar=bar))
    title = f"Connections through one of {len(cluster.daemons)} nodes"
    return Table(title=title, text=DISRUPTIONS_DESCRIPTION, columns=["weaveipam", "keepalived"], rows=rows)


def _measure_idle(bench: Bench, testbed: _Testbed) -> Table:
    """Measures the traffic and CPU usage of an idle node as the number of Services grows."""
    cluster, rates = testbed.cluster, []
    counts = [bench.scaled(count) for count in SERVICES]
    for keepalived in testbed.keepalived.values():
        keepalived.send(signal.SIGTERM)

    # One Service exists from the start, and each step adds only the missing Services.
    for existing, count in zip([1, *counts], counts, strict=False):
        bench.progress(f"{count} Services")
        for number in range(existing, count):
            cluster.add_service(f"web-{number}", [Announced(f"fd30::1:{number}", "layer2")], cluster.daemons)
        time.sleep(ANNOUNCE_S * min(1.0, bench.share))
        rates.append(_measure_rates(cluster, IDLE_S * min(1.0, bench.share)))
    arp, packets, size, core = map(list, zip(*rates, strict=True))
    rows = [
        Row(text="ARP packets", unit="/s", values=arp, bar=ARP_PER_S_MAX),
        Row(text="all packets", unit="/s", values=packets),
        Row(text="bytes", unit="/s", values=size),
        Row(text="processor time, % of a core", unit="", values=core, bar=CPU_PERCENT_MAX),
    ]
    title = f"One of {len(cluster.daemons)} idle nodes, by the number of Services"
    return Table(title=title, text=IDLE_DESCRIPTION, columns=counts, rows=rows)


def _measure_rates(cluster: AnnouncingCluster, seconds: float) -> list[float]:
    """Returns a node's average ARP packets, packets and bytes sent per second, and its CPU percentage."""
    pids = [process.pid for table in (cluster.daemons, cluster.routes) for process in table.values()]
    hosts = [daemon.plan.place.namespace for daemon in cluster.daemons.values()]
    before_s = sum(map(cpu_s, pids))
    with ThreadPoolExecutor(len(hosts)) as pool:
        lists = pool.map(lambda host: within(host, partial(_capture_sent_frames, seconds)), hosts)
        sent = [frame for frames in lists for frame in frames]
    used_s = sum(map(cpu_s, pids)) - before_s
    totals = sum(kind == ARP for kind, _ in sent), len(sent), sum(size for _, size in sent), 100 * used_s
    return [total / seconds / len(hosts) for total in totals]


def _capture_sent_frames(seconds: float) -> list[tuple[int, int]]:
    """Captures outgoing frames for `seconds`, and returns the protocol and size of each frame."""
    sent, until = [], time.monotonic() + seconds
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0) as link, suppress(TimeoutError):
        link.bind((UPLINK, _ETH_P_ALL))
        while (left_s := until - time.monotonic()) > 0:
            link.settimeout(left_s)
            frame, (_, protocol, direction, *_) = link.recvfrom(1 << 16)
            if direction == socket.PACKET_OUTGOING:
                sent.append((protocol, len(frame)))
    return sent
