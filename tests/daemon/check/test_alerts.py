"""
Each critical kind of finding raises the alert that the catalogue lists for it.

The kinds that the core detects come from real faults in virtual time. The others enter the collector where
their detectors would report them. Both then pass through the real metrics and the shipped rules.
"""

from __future__ import annotations

import asyncio
import itertools
import tomllib
from collections.abc import Callable

import pytest

from support.alerts import FixedScan, firing, needs_promtool
from support.cluster import Cluster, pool
from tools.findings_reference import MEANINGS
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.finding_kinds import KINDS
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.messages.transfer import SpaceRequest
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.requests.conflicts import GetCheck, ReportPodMismatches, UnallocatedPod
from weaveipam.core.protocol.requests.membership import RemovePeers
from weaveipam.core.protocol.requests.network import NodeNetwork, ReportNetwork
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.protocol.values import Assigned, Endpoint
from weaveipam.daemon.check.findings import Findings
from weaveipam.daemon.check.refusals import RefusalTracker
from weaveipam.daemon.metrics import Metrics
from weaveipam.system.tasks import FAILURES_MAX, Supervisor, record_failure, supervising

pytestmark = [pytest.mark.slow, pytest.mark.computes]

POOL = pool("p", "10.0.0.0/28")


class Site:
    """Three daemons. Only daemon `a` has sources of findings besides its node."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        self.cluster.form("abc", POOL)
        self.cluster.run(2)
        self.findings = Findings()
        self.unannounced = 0

    def scrape(self) -> list[str]:
        """The metrics of the running daemons."""
        self.cluster.answer("a", ReportNetwork(self.findings.complete(NodeNetwork())))
        return [self._scrape(name) for name, host in self.cluster.hosts.items() if host.node is not None]

    def _scrape(self, name: str) -> str:
        async def ask(request: Request) -> Response:
            response: Response = self.cluster.answer(name, request)
            return response

        findings = self.findings if name == "a" else Findings()
        metrics = Metrics(ask, lambda: {"pending": 0, "lag_s": 0}, findings, lambda: self.unannounced)
        return asyncio.run(metrics.exposition()).decode()

    def expect(self, name: str, kind: str) -> None:
        """Check that a fault has had its intended effect."""
        assert kind in {problem.kind for problem in self.cluster.answer(name, GetCheck()).problems}


def stop(site: Site, names: str, kind: str) -> None:
    """Some daemons are down."""
    for name in names:
        site.cluster.crash(name)
    site.cluster.run(30)
    site.expect("a", kind)


def fill_pool(site: Site) -> None:
    """All addresses are in use."""
    for number in range(16):
        site.cluster.answer("a", Allocate(f"k{number}"))


def refuse_requests(site: Site) -> None:
    """A client keeps asking for an unknown pool."""
    clock = itertools.chain((0, 20), itertools.repeat(40))
    site.findings.refusals = RefusalTracker(lambda: next(clock))
    request = Allocate("k", wants=(Want(pools=("unknown",)),))
    for _ in range(3):
        site.findings.refusals.note_response(request, site.cluster.answer("a", request))


def remove_running_node(cluster: Cluster) -> Assigned:
    """Daemon `c` is removed while its pod runs. Returns the pod's address."""
    (address,) = cluster.allocate("c", "pod").addresses
    cluster.crash("c")
    cluster.run(10)
    cluster.answer("a", RemovePeers(("c",)))
    cluster.run(10)
    return address


def use_twice(site: Site) -> None:
    """A removed node returns after its pod's address was allocated again."""
    address = remove_running_node(site.cluster)
    site.cluster.allocate(
        "a", "", Allocate("new", wants=(Want(family=address.family, within=(address.range,)),))
    )
    site.cluster.start("c")
    site.cluster.run(10)
    site.expect("c", "in-use-twice")


def lose_reclaims(site: Site) -> None:
    """A removed node returns, and cannot get its pod's address back."""
    remove_running_node(site.cluster)
    site.cluster.lose(SpaceRequest)
    site.cluster.start("c")
    site.cluster.run(10)
    site.expect("c", "foreign-unadopted")


def meet_other_cluster(site: Site) -> None:
    """A daemon gets the packets of another cluster."""
    other = Cluster()
    other.form("xy", POOL)
    other.run(3)
    for _, send in other.sent:
        site.cluster.running("a").receive(send.packet, Endpoint("far", 1), site.cluster.now)
    site.expect("a", "foreign-cluster")


def split_decisions(site: Site) -> None:
    """An elector's disk is rolled back, so it votes for two different changes."""
    cluster = site.cluster
    snapshot = dict(cluster.hosts["b"].disk)
    cluster.crash("c")
    cluster.answer("a", ChangePool("red", None, pool("red", "10.1.0.0/28")))
    cluster.crash("a")
    cluster.crash("b")
    cluster.hosts["b"].disk = snapshot
    cluster.start("b")
    cluster.start("c")
    cluster.run(60)
    cluster.answer("b", ChangePool("green", None, pool("green", "10.2.0.0/28")))
    cluster.start("a")
    cluster.run(30)


def run_unallocated_pod(site: Site, holder: str = "") -> None:
    """A node has compared its pods with its allocations."""
    site.cluster.answer("a", ReportPodMismatches((), (UnallocatedPod("shop/web", "10.0.0.9", holder),)))


def failing_task() -> Supervisor:
    """A supervisor whose task has failed several times in a row."""

    async def fail() -> Supervisor:
        with supervising(lambda _: None) as supervisor:
            for _ in range(FAILURES_MAX):
                record_failure("election", KeyError("a bug"))
        return supervisor

    return asyncio.run(fail())


FAULTS: dict[str, Callable[[Site], object]] = {
    "not-ready": lambda site: site.cluster.add("d", join="nowhere"),
    "no-answer": lambda site: stop(site, "c", "owner-away"),
    "owner-away": lambda site: stop(site, "c", "owner-away"),
    "no-quorum": lambda site: stop(site, "bc", "no-quorum"),
    "pool-full": fill_pool,
    "requests-refused": refuse_requests,
    "in-use-twice": use_twice,
    "foreign-unadopted": lose_reclaims,
    "foreign-cluster": meet_other_cluster,
    "decisions-split": split_decisions,
    "pod-unallocated": run_unallocated_pod,
    "unallocated-ip": run_unallocated_pod,
    "duplicate-ip": lambda site: run_unallocated_pod(site, "other"),
    "task-failing": lambda site: setattr(site, "findings", Findings([failing_task().problems])),
    "object-unserved": lambda site: site.findings.controller.replace(
        [Problem("object-unserved", "")], 1e6, 1
    ),
    "service-unannounced": lambda site: setattr(site, "unannounced", 1),
}


def scrape_with(*kinds: str) -> list[str]:
    """The metrics of a cluster that has some kinds of findings."""
    site = Site()
    others = [ClusterProblem(kind, "") for kind in kinds if kind not in FAULTS]
    assert all(KINDS[it.kind].area != "cluster" for it in others), "this kind needs a real fault"
    scanned = [it for it in others if KINDS[it.kind].area == "kubernetes"]
    site.findings = Findings([lambda: [it for it in others if it not in scanned]], FixedScan(*scanned))
    for kind in FAULTS.keys() & kinds:
        FAULTS[kind](site)
    return site.scrape()


@needs_promtool
def test_each_critical_kind_raises_its_alert() -> None:
    """The listed alert fires. If it is only a warning, no other alert pages."""
    listed = {name: kind.alert for name, kind in KINDS.items() if kind.alert}
    alerts = firing({name: scrape_with(name) for name in listed})

    assert {} == {name: alerts[name] for name, alert in listed.items() if alert not in alerts[name]}
    warnings = [name for name, alert in listed.items() if alerts[name][alert] == "warning"]
    assert [] == [name for name in warnings if "critical" in alerts[name].values()]


def test_a_critical_kind_without_an_alert_says_why() -> None:
    """The manual gives the reason."""
    meanings = tomllib.loads(MEANINGS.read_text())
    for name, kind in KINDS.items():
        assert kind.severity != "critical" or kind.alert or "no alert, because" in meanings[name]


@needs_promtool
def test_warnings_do_not_page() -> None:
    """A healthy cluster raises no alert, and all warnings together page nobody."""
    warnings = [
        name for name, kind in KINDS.items() if kind.severity != "critical" and kind.area != "cluster"
    ]
    alerts = firing({"healthy": scrape_with(), "warned": scrape_with(*warnings)})

    assert (alerts["healthy"], set(alerts["warned"].values())) == ({}, {"warning"})


@needs_promtool
def test_a_rolling_reboot_raises_no_alert() -> None:
    """No state of the rollout raises an alert, even if it lasts for nine minutes."""
    site, states = Site(), {}
    for name in "bc":
        site.cluster.allocate(name, "pod")
        stop(site, name, "owner-away")
        states[f"{name} is down"] = site.scrape()
        site.cluster.start(name)
        states[f"{name} starts"] = site.scrape()
        site.cluster.run(5)

    assert firing(states, minutes=9) == {state: {} for state in states}
