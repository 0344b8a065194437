"""
Measures what the enforcement of NetworkPolicies costs a node and its pods, beside kube-router.

Each enforcer gets a `PolicyCluster` of its own. Its processes are restarted for each column, so that their
peak memory includes the initial lists, and nothing from the previous column.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from operator import truediv
from pathlib import Path
from statistics import median
from typing import NamedTuple, TypeAlias

from simulations.bench import podnet, policy_objects
from simulations.bench.bench import Bench, FailedError
from simulations.bench.data_path import compare_paths
from simulations.bench.large_clusters import LIMITS_BYTES
from simulations.bench.overlays import Endpoint, wait_for, weaveipam_pods
from simulations.bench.policy_cluster import (
    LOCAL_PODS,
    MEASURED,
    OTHER,
    PolicyCluster,
    first_arrival,
    total_cpu_s,
)
from simulations.bench.policy_objects import (
    APPS,
    CLUSTER_PORT,
    FIRST_PORT,
    NAMESPACE_PODS,
    app_of,
    namespace_of,
)
from simulations.bench.results import Row, Table
from simulations.bench.timing import run_interleaved
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.namespaces import Lab, why_unavailable
from simulations.testbeds.hosts.processes import memory_bytes
from simulations.testbeds.third_party import VARIABLE, find_supplied
from weaveipam.kube.client import Client

TITLE, UNUSED_TITLE = "NetworkPolicy enforcement", "A cluster without NetworkPolicies"
OURS, KUBE_ROUTER = "weaveipam", "kube-router"
LARGE, EVERYWHERE = "weaveipam, ten times the size", "The same, with peers in all namespaces"
NAMESPACES, GROWTH = 20, 10
CHANGES, ADDS, IDLE_S = 9, 15, 5
SCHEDULED_S = 0.3
"""The seconds from the creation of a Pod to its ADD, in which a kubelet would prepare the sandbox."""

RULES, WATCHES, MEMORY = "Extra firewall rules", "Extra watches of pods", "Extra memory"
THROUGHPUT, ROUND_TRIP = "Loss of throughput", "Increase of the round-trip time"
CONNECTION = "Increase of the time to connect"
CHANGE, POD_START = "From a policy's change to its effect", "CPU time for a pod's start on another node"
ADD, FIRST_ADD = "ADD of an isolated pod", "ADD of a policy's first pod on the node"
STANDARD_ADD = "ADD, standard plugins"
DAEMON_PEAK, ROUTES_PEAK = "Peak memory of the daemon", "Peak memory of `routes`"
UNUSED_ROWS = {RULES: "", WATCHES: "", MEMORY: "B", THROUGHPUT: "%", ROUND_TRIP: "%"}
ROWS = {
    **dict.fromkeys((THROUGHPUT, ROUND_TRIP, CONNECTION), "%"),
    **dict.fromkeys((CHANGE, POD_START, ADD, FIRST_ADD, STANDARD_ADD), "s"),
    **dict.fromkeys((MEMORY, DAEMON_PEAK, ROUTES_PEAK), "B"),
}
"""The unit of each row."""

TRAFFIC_COST_MAX, UNUSED_MEMORY_MAX_BYTES, SPEEDUP_MIN = 0.05, 2e6, 2
KUBE_ROUTER_SHARES_MAX = {CHANGE: 0.1, POD_START: 0.1, MEMORY: 0.5}
"""The most that weaveipam may need, as a share of what kube-router needs."""
GROWTH_MAX = 2
"""The most time that a change may take in the large cluster, as a multiple of that in the small one."""

Readings: TypeAlias = dict[str, float]
"""The values of one column, by row text."""


class Setup(NamedTuple):
    """What the measurements of all clusters share."""

    bench: Bench
    programs: Path
    """The directory with all CNI plugins."""
    callers: Path
    reference: Sequence[Endpoint]
    """A client and a server on nodes without an enforcer."""
    standard: podnet.Node
    """A full node with the standard plugins."""


def measure(bench: Bench) -> list[Table]:
    """Measures weaveipam, and kube-router if its binary is supplied. Raises FailedError."""
    if why := why_unavailable():
        raise FailedError(why)
    unused: dict[str, Readings] = {}
    used: dict[str, Readings] = {}
    with _prepare(bench) as setup:
        if binary := find_supplied(KUBE_ROUTER):
            with _new_cluster(setup, KUBE_ROUTER) as trial:
                unused[KUBE_ROUTER] = trial.measure_without_policies(binary)
                used[KUBE_ROUTER] = trial.measure_with_policies(binary)
        else:
            bench.progress(f"without kube-router, because ${VARIABLE} names no directory that contains it")
        with _new_cluster(setup, OURS) as trial:
            trial.cluster.enable_enforcer()
            unused[OURS] = trial.measure_without_policies()
            used[OURS] = trial.measure_with_policies()
            bench.progress("growing the cluster")
            trial.cluster.grow(GROWTH * trial.cluster.namespaces)
            used[LARGE] = trial.measure_with_policies()
            trial.admit_all_namespaces()
            used[EVERYWHERE] = trial.measure_with_policies()
    return [_table(bench, used), _unused_table(unused)]


@contextmanager
def _prepare(bench: Bench) -> Iterator[Setup]:
    programs, callers = podnet.prepare_programs(bench.directory)
    with ExitStack() as stack:
        (directory := bench.directory / "reference").mkdir()
        reference = weaveipam_pods(stack, directory)
        lab = stack.enter_context(Lab())
        standard = podnet.Node(lab, programs, callers, podnet.standard_conflist(bench.directory / "files"))
        while standard.pods < bench.scaled(LOCAL_PODS):
            standard.add_pod()
        yield Setup(bench, programs, callers, reference, standard)


@contextmanager
def _new_cluster(setup: Setup, name: str) -> Iterator[_Trial]:
    setup.bench.progress(f"creating the cluster for {name}")
    (directory := setup.bench.directory / name).mkdir()
    with (
        ApiServer(directory) as server,
        PolicyCluster(directory, server.kubeconfig) as cluster,
    ):
        cluster.populate(setup.bench.scaled(NAMESPACES))
        yield _Trial(setup, cluster)


class _Trial:
    """The measurements in one cluster. The constructor takes the baseline, before any enforcer is enabled."""

    def __init__(self, setup: Setup, cluster: PolicyCluster) -> None:
        self._setup, self._bench = setup, setup.bench
        self.cluster = cluster
        self._server_number = cluster.client_number + 1
        self._client, self._server = cluster.pods[cluster.client_number], cluster.pods[self._server_number]
        self._open_ports = [FIRST_PORT]
        """The server's UDP ports that the policies open. The first one changes."""
        self._has_policies = False
        with cluster.running() as pids:
            self._settle()
            self._baseline = self._read_usage(pids)
            self._baseline_traffic = self._compare_with_reference()

    def measure_without_policies(self, kube_router: Path | None = None) -> Readings:
        """Returns the cost of an enforcer that has nothing to enforce."""
        self._bench.progress("without policies")
        with self.cluster.running(kube_router) as pids:
            if kube_router:
                failure = "kube-router has set no rules. It needs iptables and ipset"
                wait_for(lambda: self.cluster.count_rules() > self._baseline[RULES], failure)
            self._settle()
            return self._read_extra_usage(pids, kube_router) | self._measure_traffic()

    def measure_with_policies(self, kube_router: Path | None = None) -> Readings:
        """Returns the cost of an enforcer. The first call creates the policies."""
        cluster = self.cluster
        self._bench.progress(f"with {cluster.namespaces * APPS:,} policies")
        if not self._has_policies:
            cluster.administer(partial(policy_objects.create_policies, namespaces=range(cluster.namespaces)))
            self._has_policies = True
        with cluster.running(kube_router) as pids:
            wait_for(partial(self._is_closed, FIRST_PORT - 1), "the policies are not enforced")
            self._settle()
            readings = self._measure_traffic()
            readings[CHANGE] = median(self._time_change() for _ in range(self._bench.scaled(CHANGES)))
            readings[POD_START] = self._measure_pod_starts(pids)
            readings |= self._read_extra_usage(pids, kube_router)
            if kube_router:
                return readings
            readings |= self._measure_adds()
            peaks = (memory_bytes(pid, "VmHWM") for pid in pids)
            return readings | dict(zip((DAEMON_PEAK, ROUTES_PEAK), peaks, strict=True))

    def admit_all_namespaces(self) -> None:
        """Gives the server a policy whose peers are in all namespaces."""
        self.cluster.administer(partial(policy_objects.admit_all_namespaces, pod=self._server_number))
        self._open_ports.append(CLUSTER_PORT)

    def _settle(self) -> None:
        """Waits until the client reaches the server, and the processes have finished starting."""
        for port in self._open_ports:
            self._await_arrival(self._client, port)
        time.sleep(self._bench.scaled(IDLE_S))
        self.cluster.wait_until_idle()

    def _await_arrival(self, client: Endpoint, port: int) -> float:
        if (arrived := first_arrival(client, self._server, port)) is None:
            raise FailedError(
                f"{client.address} does not reach {self._server.address}:{port}, which is allowed"
            )
        return arrived

    def _is_closed(self, port: int) -> bool:
        return first_arrival(self._client, self._server, port, wait_s=0.1) is None

    def _read_usage(self, pids: Sequence[int]) -> Readings:
        memory = sum(map(memory_bytes, pids))
        return {MEMORY: memory, RULES: self.cluster.count_rules(), WATCHES: self.cluster.count_pod_watches()}

    def _read_extra_usage(self, pids: Sequence[int], kube_router: Path | None) -> Readings:
        baseline = self._baseline | {MEMORY: 0} if kube_router else self._baseline
        return {text: max(0, value - baseline[text]) for text, value in self._read_usage(pids).items()}

    def _compare_with_reference(self) -> list[float]:
        """Returns each field of `Costs` as a multiple of the reference's."""
        paths = {"own": (self._client, self._server), "reference": self._setup.reference}
        rounds = compare_paths(self._bench, paths)
        return [median(it["own"][index] / it["reference"][index] for it in rounds) for index in range(3)]

    def _measure_traffic(self) -> Readings:
        chunk, round_trip, connection = map(truediv, self._compare_with_reference(), self._baseline_traffic)
        shares = {THROUGHPUT: 1 - 1 / chunk, ROUND_TRIP: round_trip - 1, CONNECTION: connection - 1}
        return {text: max(0, share) for text, share in shares.items()}

    def _time_change(self) -> float:
        """Opens another port, and returns the seconds from the API request until a datagram arrives there."""
        self._open_ports[0] = port = self._open_ports[0] + 1
        self.cluster.wait_until_idle()
        if not self._is_closed(port):
            raise FailedError(f"port {port} is open before a policy allows it")

        async def change(client: Client) -> float:
            await client.get(policy_objects.POLICIES, app_of(0), namespace_of(0))  # opens the connection
            began = time.perf_counter()
            await policy_objects.open_port(client, self._server_number, port)
            return began

        with ThreadPoolExecutor(1) as executor:
            arrival = executor.submit(self._await_arrival, self._client, port)
            began = self.cluster.administer(change)
            return arrival.result() - began

    def _measure_pod_starts(self, pids: Sequence[int]) -> float:
        """Returns the median CPU time for a new client on the other node, without that of idle processes."""

        def start_client() -> None:
            pod = self.cluster.start_pod(self.cluster.client_number, OTHER)
            self._await_arrival(pod, self._open_ports[0])

        def sample(*, starts_pod: bool) -> tuple[float, float]:
            began, before_s = time.monotonic(), total_cpu_s(pids)
            if starts_pod:
                start_client()
            self.cluster.wait_until_idle()
            return total_cpu_s(pids) - before_s, time.monotonic() - began

        self.cluster.wait_until_idle()
        idle = [sample(starts_pod=False) for _ in range(self._bench.scaled(IDLE_S))]
        idle_share = median(used_s / wall_s for used_s, wall_s in idle)
        starts = [sample(starts_pod=True) for _ in range(self._bench.scaled(CHANGES))]
        return max(0, median(used_s - idle_share * wall_s for used_s, wall_s in starts))

    def _measure_adds(self) -> Readings:
        """Times ADD in turn for a pod like the server, for one with another policy, and for the standard."""
        cluster, setup = self.cluster, self._setup
        node = podnet.Node(
            cluster.lab, setup.programs, setup.callers, cluster.conflist(MEASURED), cluster.host(MEASURED)
        )
        local = [number for number, pod in cluster.pods.items() if pod.host == cluster.host(MEASURED)]
        present = {(namespace_of(number), app_of(number)) for number in local}
        absent = next(it for it in range(NAMESPACE_PODS) if (namespace_of(it), app_of(it)) not in present)

        def time_ours(number: int) -> float:
            metadata = cluster.schedule(cluster.new_pod(number, MEASURED))["metadata"]
            namespace, name = metadata["namespace"], metadata["name"]
            args = f"K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name};K8S_POD_UID={metadata['uid']}"
            netns = cluster.lab.add_pod()
            time.sleep(SCHEDULED_S)
            took_s = node.time_pod(netns, f"IgnoreUnknown=1;{args}")["ADD"]
            cluster.administer(partial(policy_objects.delete_pod, namespace=namespace, name=name))
            return took_s

        def time_standard() -> float:
            netns = cluster.lab.add_pod()
            time.sleep(SCHEDULED_S)
            return setup.standard.time_pod(netns)["ADD"]

        jobs: dict[str, Callable[[], float]] = {
            ADD: partial(time_ours, self._server_number),
            FIRST_ADD: partial(time_ours, absent),
            STANDARD_ADD: time_standard,
        }
        return {text: median(took) for text, took in run_interleaved(jobs, self._bench.scaled(ADDS)).items()}


def _rows(
    units: Mapping[str, str], columns: Mapping[str, Readings], bars: Mapping[str, Readings]
) -> list[Row]:
    """Returns a row for each entry of `units`. `bars` has the targets, in the same form as `columns`."""
    return [
        Row(
            text=text,
            unit=unit,
            values=[readings.get(text) for readings in columns.values()],
            bar=[bars.get(name, {}).get(text) for name in columns],
            is_difference=unit == "%" or text in {MEMORY, POD_START},
        )
        for text, unit in units.items()
    ]


def _table(bench: Bench, used: Mapping[str, Readings]) -> Table:
    columns = {name: used.get(name, {}) for name in (OURS, KUBE_ROUTER, LARGE, EVERYWHERE)}
    bars: dict[str, Readings] = {}
    for name in (OURS, LARGE, EVERYWHERE):
        bars[name] = {
            **dict.fromkeys((THROUGHPUT, ROUND_TRIP), TRAFFIC_COST_MAX),
            **dict.fromkeys((ADD, FIRST_ADD), used[name][STANDARD_ADD] / SPEEDUP_MIN),
            DAEMON_PEAK: LIMITS_BYTES["daemon"],
            ROUTES_PEAK: LIMITS_BYTES["routes"],
        }
        if name != OURS:
            measurable = (text for text in (CHANGE, POD_START) if used[OURS][text])
            bars[name] |= {text: GROWTH_MAX * used[OURS][text] for text in measurable}
    if theirs := used.get(KUBE_ROUTER):
        bars[OURS] |= {text: share * theirs[text] for text, share in KUBE_ROUTER_SHARES_MAX.items()}
    namespaces = bench.scaled(NAMESPACES)
    text = (
        f"The cluster has {namespaces * NAMESPACE_PODS:,} pods and {namespaces * APPS:,} policies in"
        f" {namespaces} namespaces. Two nodes are real, and each runs up to {LOCAL_PODS} pods from those"
        " namespaces. Every pod is isolated in both directions, and has peers in its own namespace and in"
        " the two neighbouring ones. The larger cluster has ten times as many namespaces, pods and policies,"
        " but the same local pods. In the last column, a local pod's policy also has rules with"
        " `namespaceSelector: {}`, so its node needs all pods. kube-router runs only its firewall, with"
        " iptables.\n\n"
        "Times are medians. Traffic is TCP over IPv4 and VXLAN, and is compared with that of the same"
        " pods without an enforcer. A second pair of nodes takes turns with them, to cancel changes in the"
        " machine's speed. A policy's change is timed from the API request until a"
        " packet arrives at the port that it opens. The pod that starts on the other node is a peer of a"
        " local pod. ADD is timed as in [Pod network setup](#pod-network-setup),"
        f" {SCHEDULED_S:g} s after the Pod's creation, and does not wait for kube-router."
        " Memory is RSS. For weaveipam, CPU time and extra memory are those of the daemon and"
        " `routes` together, beyond what they use when idle and with enforcement disabled, respectively."
    )
    return Table(title=TITLE, text=text, columns=[*columns], rows=_rows(ROWS, columns, bars))


def _unused_table(unused: Mapping[str, Readings]) -> Table:
    columns = {name: unused.get(name, {}) for name in (OURS, KUBE_ROUTER)}
    bars: dict[str, Readings] = {OURS: {RULES: 0, WATCHES: 0, MEMORY: UNUSED_MEMORY_MAX_BYTES}}
    text = (
        "What an enabled enforcer costs each node of the smaller cluster above, before any policy exists."
        " The baseline is the same node with enforcement disabled, on which the daemon watches only the"
        " node's own pods."
    )
    return Table(title=UNUSED_TITLE, text=text, columns=[*columns], rows=_rows(UNUSED_ROWS, columns, bars))
