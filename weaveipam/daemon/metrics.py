"""
Exports Prometheus metrics for the node's status, the daemon's counters, and allocation latency.

Allocation results and latencies are recorded as they occur, and everything else is collected at scrape time.
Labels identify pools, states, reasons and events. They never identify addresses, keys or peers, because that
would make their cardinality unbounded.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from prometheus_client import CollectorRegistry, Counter, Histogram
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.exposition import generate_latest
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from weaveipam.core.protocol.finding_kinds import KINDS, classify
from weaveipam.core.protocol.findings import OBJECT_UNSERVED, Problem
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.requests import Ask, Reason, Refusal, Response
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress, Quorum
from weaveipam.core.protocol.requests.pools import PoolUse
from weaveipam.core.protocol.requests.remote import GetReport, MemberReport, PoolCount
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.daemon.check.findings import Findings
from weaveipam.daemon.driver import Driver
from weaveipam.daemon.log import Reporter
from weaveipam.daemon.paging import in_chunks
from weaveipam.daemon.transport.transport import Transport

ALLOCATE_BUCKETS_S = (0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0)
"""Latency buckets, from faster than a local allocation to slower than one that waits for another daemon."""
POOLS_PER_CHUNK = 50
"""The number of pools whose metrics are formatted before yielding to other clients."""
RESULTS = ("ok", *sorted(Reason))
"""The values of the `result` label."""
STATES = ("forming", "joining", "syncing", "ready", "leaving", "left")
"""The values of the `state` label of `weaveipam_state`."""
_SCANNED_KINDS = [
    name
    for name, kind in KINDS.items()
    if kind.area == "kubernetes" and name not in {OBJECT_UNSERVED, "duplicate-ip", "unallocated-ip"}
]
"""The values of the `kind` label of `weaveipam_kubernetes_findings`."""

_COUNTERS: Sequence[tuple[str, str, str, Sequence[str]]] = (
    ("inputs", "Packets, requests and timers processed.", "inputs", ("type",)),
    ("batches", "Batches of inputs processed.", "batches", ()),
    ("commits", "Database commits.", "commits", ("durability",)),
    ("commit_seconds", "Time spent on database commits.", "commit_seconds", ("durability",)),
    ("overloaded_requests", "Requests rejected because the queue was full.", "refused.overloaded", ()),
    ("gossip_packets", "Gossip packets sent and received.", "packets", ("dir", "channel")),
    ("gossip_bytes", "Gossip bytes sent and received.", "bytes", ("dir", "channel")),
    ("gossip_dropped", "Gossip packets dropped.", "dropped", ("reason",)),
    ("stream_connections", "TCP connections to and from peers.", "connections", ("dir",)),
    ("stream_connections_refused", "Peer connections closed by this daemon.", "closed", ("reason",)),
    ("network_errors", "Network errors.", "errors", ("errno",)),
    ("events", "Log events.", "events", ("event",)),
)
"""The name, help text, key prefix in `collect_counters`, and label names of each counter metric."""


def collect_counters(driver: Driver, transport: Transport, reporter: Reporter) -> dict[str, float]:
    """Returns the counters of all of the daemon's components, with keys such as `packets.in.stream`."""
    seconds = {f"commit_seconds.{key.name.lower()}": spent for key, spent in driver.commit_seconds.items()}
    events = {f"events.{event}": count for event, count in reporter.counts.items()}
    gauges = {"pending": driver.pending_count, "lag_s": driver.timer_lag_s}
    return {**driver.counters, **transport.counters, **seconds, **events, **gauges}


class Metrics:
    """
    The daemon's metrics. `counts` is `collect_counters`, and `count_unannounced` may return None.

    `read_announced` returns each Service address that this node holds, with each of its Services.
    """

    def __init__(
        self,
        ask: Ask,
        counts: Callable[[], Mapping[str, float]],
        findings: Findings,
        count_unannounced: Callable[[], int | None],
        read_announced: Callable[[], Awaitable[Sequence[tuple[str, str]]]] | None = None,
    ) -> None:
        self._ask = ask
        self._counts = counts
        self._findings = findings
        self._count_unannounced = count_unannounced
        self._read_announced = read_announced
        self._registry = CollectorRegistry()
        self._allocate_seconds = Histogram(
            "weaveipam_allocate_duration_seconds",
            "Latency of allocation requests.",
            buckets=ALLOCATE_BUCKETS_S,
            registry=self._registry,
        )
        self._allocations = Counter(
            "weaveipam_allocations",
            "Allocation requests, by result.",
            ["result"],
            registry=self._registry,
        )
        for result in RESULTS:
            self._allocations.labels(result)

    def note_allocation(self, response: Response, seconds: float) -> None:
        """Records the result and the latency of an allocation request."""
        self._allocate_seconds.observe(seconds)
        self._allocations.labels(response.reason if isinstance(response, Refusal) else "ok").inc()

    async def exposition(self) -> bytes:
        """
        Returns all metrics in the Prometheus text format.

        If the node rejects the queries, the metrics that depend on its status are omitted.
        """
        status = await self._ask(GetStatus())
        report = await self._ask(GetReport(all_pools=True))
        progress = await self._ask(GetDecisionProgress())
        counts = report.counts if isinstance(report, MemberReport) else ()
        pool_lines = await _format_pool_metrics(status.pools, counts) if isinstance(status, Status) else []
        families = [*_finding_metrics(await self._findings.for_metrics(self._ask)), *self._cluster_metrics()]
        if isinstance(status, Status):
            families += _node_metrics(status)
        if isinstance(progress, DecisionProgress) and progress.quorum is not None:
            families += _quorum_metrics(progress.quorum)
        if self._read_announced:
            families.append(_announced_metric(await self._read_announced()))
        families += _counter_metrics(self._counts())
        return b"".join([generate_latest(_Families(*families, *self._registry.collect())), *pool_lines])

    def _cluster_metrics(self) -> Iterable[Metric]:
        """Yields the findings about Kubernetes, and the numbers of unserved clients."""
        if (scanned := self._findings.scan_for_metrics()) is not None:
            counts = {kind: sum(problem.kind == kind for problem in scanned) for kind in _SCANNED_KINDS}
            yield _gauges("kubernetes_findings", "Cluster-wide Kubernetes problems, by kind.", "kind", counts)
        if (unannounced := self._count_unannounced()) is not None:
            documentation = "Service addresses that have a ready endpoint but are not announced."
            yield _gauge("unannounced_addresses", documentation, unannounced)
        documentation = "Recent refusals of allocation requests that keep failing, by reason."
        yield _gauges("refused_requests", documentation, "reason", self._findings.refusals.counts())
        documentation = "Kubernetes objects that the controller on this node cannot serve."
        yield _gauge("unserved_objects", documentation, self._findings.controller.count())


async def _format_pool_metrics(uses: Sequence[PoolUse], counts: Sequence[PoolCount]) -> list[bytes]:
    """Formats the per-pool metrics in chunks, and returns their text grouped by metric family."""
    lines: dict[str, list[bytes]] = {}
    networks: dict[str, str] = {}

    def add(families: Iterable[Metric]) -> None:
        for family in families:
            help_line, type_line, samples = generate_latest(_Families(family)).split(b"\n", 2)
            lines.setdefault(family.name, [help_line, b"\n", type_line, b"\n"]).append(samples)

    async for chunk in in_chunks(uses, POOLS_PER_CHUNK):
        visible_uses = [use for use in chunk if not is_name_pool(use.pool)]
        networks.update((use.pool.name, use.pool.network) for use in visible_uses)
        add(_pool_metrics(visible_uses))
    async for count_chunk in in_chunks(counts, POOLS_PER_CHUNK):
        add(_pool_family_metrics(networks, count_chunk))
    return [text for family in lines.values() for text in family]


class _Families(Collector):
    """A collector of fixed metric families, which lets `generate_latest` format them."""

    def __init__(self, *families: Metric) -> None:
        self._families = families

    def collect(self) -> Iterable[Metric]:
        return self._families


def _counter_metrics(counts: Mapping[str, float]) -> Iterable[Metric]:
    yield _gauge("pending_requests", "Requests waiting for a response.", counts["pending"])
    yield _gauge("event_loop_lag_seconds", "How late the last timer fired.", counts["lag_s"])
    for name, documentation, prefix, labels in _COUNTERS:
        family = CounterMetricFamily(f"weaveipam_{name}", documentation, labels=labels)
        for key in sorted(counts):
            if key == prefix or (labels and key.startswith(f"{prefix}.")):
                family.add_metric(key.removeprefix(prefix).split(".")[1:], counts[key])
        yield family


def _announced_metric(announced: Iterable[tuple[str, str]]) -> Metric:
    # Prometheus would rename the labels `namespace` and `service`, because they describe the scraped pod.
    family = GaugeMetricFamily(
        "weaveipam_announced_address",
        "1 for each layer 2 Service address that this node announces.",
        labels=["address", "service_namespace", "service_name"],
    )
    for address, service in announced:
        family.add_metric([address, *service.split("/")], 1)
    return family


def _node_metrics(status: Status) -> Iterable[Metric]:
    alive, foreign = status.members_alive, status.foreign
    yield _gauge("ready", "1 if the daemon can allocate addresses.", status.ready)
    states = {state: state == status.state for state in STATES}
    yield _gauges("state", "1 for the daemon's current state.", "state", states)
    members = {"alive": alive, "other": status.members_total - alive}
    yield _gauges("members", "Cluster members, including this daemon.", "state", members)
    yield _gauge("conflicts", "Address conflicts, up to 100.", len(status.conflicts))
    yield _gauge("addresses_in_use_twice", "Duplicate IP addresses.", status.duplicates)
    adopted = {"yes": foreign - status.unprotected, "no": status.unprotected}
    help_text = "Addresses in use on this node that other daemons own, by whether the owner protects them."
    yield _gauges("foreign_addresses", help_text, "adopted", adopted)
    yield _gauge("lent_addresses", "This daemon's addresses that other nodes use.", status.lent)
    yield _gauge("unacknowledged_grants", "Address transfers not yet acknowledged.", status.outgoing)
    yield _gauge("waiting_for_space_requests", "Requests waiting for an address transfer.", status.pending)
    yield _gauges("build_info", "Always 1, labelled with the version.", "version", {status.version: 1})


def _quorum_metrics(quorum: Quorum) -> Iterable[Metric]:
    yield _gauge("quorum", "1 if this daemon can reach a quorum of the electors.", not quorum.is_lost)
    electors = {"reachable": len(quorum.reachable), "unreachable": len(quorum.unreachable)}
    yield _gauges("electors", "Electors (voting members), as this daemon sees them.", "state", electors)


def _finding_metrics(problems: Sequence[Problem]) -> Iterable[Metric]:
    kinds = [problem.kind for problem in problems]
    counts = {kind: kinds.count(kind) for kind in dict.fromkeys(kinds)}
    network = {kind: counts[kind] for kind in counts if classify(kind).area in {"network", "data", "netbox"}}
    yield _gauges("network_findings", "Network problems on this node, by kind.", "kind", network)
    documentation = "Problems that this node has found, by kind."
    family = GaugeMetricFamily("weaveipam_findings", documentation, labels=["kind", "area", "severity"])
    for kind, count in counts.items():
        family.add_metric([kind, classify(kind).area, classify(kind).severity], count)
    yield family


def _pool_metrics(uses: Sequence[PoolUse]) -> Iterable[Metric]:
    for name, documentation, counts in (
        ("capacity", "Allocatable addresses in the whole cluster.", [use.size for use in uses]),
        ("unreachable", "Addresses whose owner is unreachable.", [use.unreachable for use in uses]),
        ("owned", "Addresses that this daemon owns.", [use.owned for use in uses]),
    ):
        labels = ["pool", "network"]
        family = GaugeMetricFamily(f"weaveipam_pool_{name}_addresses", documentation, labels=labels)
        for use, count in zip(uses, counts, strict=True):
            family.add_metric([use.pool.name, use.pool.network], count)
        yield family
    help_text = "This daemon's addresses, by state."
    by_state = GaugeMetricFamily("weaveipam_pool_addresses", help_text, labels=["pool", "network", "state"])
    for use in uses:
        for state, number in (
            ("allocated", use.used),
            ("free_local", use.free),
            ("cooling", use.cooling),
            ("withheld", use.withheld),
            ("set_apart", use.reserved),
        ):
            by_state.add_metric([use.pool.name, use.pool.network, state], number)
    yield by_state


def _pool_family_metrics(networks: Mapping[str, str], counts: Iterable[PoolCount]) -> Iterable[Metric]:
    """
    Yields the address counts of each pool by IP family. `networks` maps pool names to network names.

    The counts by state cover only this daemon. Prometheus sums them for the cluster, because querying all
    members in each scrape would be far more expensive.
    """
    labels = ["pool", "network", "family"]
    documentation = "Allocatable addresses in the whole cluster, by IP family."
    capacity = GaugeMetricFamily("weaveipam_pool_family_capacity_addresses", documentation, labels=labels)
    documentation = "This daemon's addresses, by IP family and state."
    by_state = GaugeMetricFamily("weaveipam_pool_family_addresses", documentation, labels=[*labels, "state"])
    for count in counts:
        if count.pool not in networks:
            continue  # an internal pool for sticky names, or one created after the status was read
        values = [count.pool, networks[count.pool], str(int(count.family))]
        capacity.add_metric(values, count.size)
        states = {"used": count.used, "cooling": count.cooling, "free": count.free}
        states["set_apart"] = count.owned - sum(states.values())
        for state, number in states.items():
            by_state.add_metric([*values, state], number)
    yield capacity
    yield by_state


def _gauge(name: str, documentation: str, value: float) -> Metric:
    return GaugeMetricFamily(f"weaveipam_{name}", documentation, value=value)


def _gauges(name: str, documentation: str, label: str, values: Mapping[str, float]) -> Metric:
    """Returns a gauge with one sample for each value of `label`."""
    family = GaugeMetricFamily(f"weaveipam_{name}", documentation, labels=[label])
    for text, value in values.items():
        family.add_metric([text], value)
    return family
