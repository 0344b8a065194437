"""The collector of findings."""

from __future__ import annotations

from support.alerts import FixedScan
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.findings import Problem, Reference
from weaveipam.core.protocol.requests.network import NodeNetwork
from weaveipam.daemon.check.findings import Findings, ProcessReport


def test_a_report_expires() -> None:
    """The problems of a process that has stopped disappear, and each report replaces the previous one."""
    now = 100.0
    report, taken = ProcessReport(lambda: now), Problem("netbox-taken", "10.0.0.1 is taken.")
    report.replace([Problem("netbox-failed", "NetBox is down.")], 60)
    report.replace([taken], 60, objects=3)

    now = 159.0
    assert (report.problems(), report.count()) == ((taken,), 3)
    now = 160.0
    assert (report.problems(), report.count()) == ((), 0)


async def test_acknowledged_findings_are_dropped_from_every_source() -> None:
    """An acknowledgement with a subject leaves the other findings of that kind."""
    pods, machines = (Problem("pool-overlaps", "", subject) for subject in ("pods", "machines"))
    findings = Findings(
        [lambda: [Problem("host-port-conflict", "")]],
        FixedScan(ClusterProblem("migration-pending", "")),
        lambda: ["pool-overlaps:pods", "host-port-conflict", "migration-pending"],
    )

    assert findings.complete(NodeNetwork(findings=(pods, machines))).findings == (machines,)
    assert (await findings.scan(), findings.scan_for_metrics()) == ([], ())


async def test_symptoms_still_count_in_the_metrics() -> None:
    """People see only the cause, but the symptom's alert must fire."""
    cause = ClusterProblem("daemon-missing", "")
    symptom = ClusterProblem("pod-without-network", "", causes=(Reference(cause.kind),))
    findings = Findings(cluster=FixedScan(cause, symptom))

    assert (await findings.scan(), findings.scan_for_metrics()) == ([cause], (cause, symptom))
