"""Metrics in the format of Prometheus, read by its client library."""

from __future__ import annotations

import re
import subprocess
from collections import Counter

from prometheus_client.parser import text_string_to_metric_families

from ring.address import Family, Range
from ring.ring import Peer
from support.alerts import needs_promtool
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress, Quorum
from weaveipam.core.protocol.requests.pools import PoolList, PoolUse
from weaveipam.core.protocol.requests.remote import GetReport, MemberReport, PoolCount
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.daemon import driver
from weaveipam.daemon.check.findings import Findings
from weaveipam.daemon.metrics import RESULTS, STATES, Metrics
from weaveipam.daemon.transport import transport

POOL = Pool("web", "default", (PoolRange(Family.V4, Range(0, 256), 24),))
STATUS = Status(
    peer=Peer("a", 1),
    ready=True,
    state="ready",
    why_not_ready="",
    cluster_id="00" * 8,
    members_alive=2,
    members_total=3,
    pools=(PoolUse(POOL, size=250, owned=100, used=30, cooling=5, unreachable=50, withheld=10),),
    pending=4,
    outgoing=1,
    conflicts=("one",),
    version="0.1.0",
    foreign=7,
    unprotected=3,
    lent=2,
    duplicates=1,
)

REPORT = MemberReport(
    version="0.1.0",
    state="ready",
    why_not_ready="",
    counts=(
        PoolCount("web", Family.V4, size=250, owned=100, used=30, cooling=5, free=55),
        PoolCount("web", Family.V6, size=2**64, owned=2**63, used=8, cooling=0, free=2**63 - 8),
    ),
)

QUORUM = Quorum((Peer("a", 1),), (Peer("b", 1), Peer("c", 1)), is_lost=True)
PROGRESS = DecisionProgress(0, False, (), (), False, "", (), quorum=QUORUM)


class _Daemon:
    """A node with fixed responses, and the counters of a daemon."""

    def __init__(self, answer: Response = STATUS) -> None:
        self.response = answer
        counts = dict.fromkeys((*driver.COUNTERS, *transport.COUNTERS), 0.0)
        counts |= {
            "errors.EPERM": 2,
            "packets.in.stream": 3,
            "dropped.inbox-full": 9,
            "events.member-dead": 5,
        }
        counts |= {"commit_seconds.process": 0.25, "commit_seconds.host": 1.5, "lag_s": 0.125, "pending": 7}
        self.metrics = Metrics(self.ask, lambda: counts, Findings(), lambda: None)

    async def ask(self, request: Request) -> Response:
        if isinstance(request, GetDecisionProgress) and self.response is STATUS:
            return PROGRESS
        if isinstance(request, GetReport) and self.response is STATUS:
            return REPORT
        return (
            STATUS
            if isinstance(request, GetStatus) and isinstance(self.response, PoolList)
            else self.response
        )

    async def samples(self) -> dict[str, float]:
        """The values by name and labels, as printed."""
        found: dict[str, float] = {}
        for family in text_string_to_metric_families((await self.metrics.exposition()).decode()):
            for sample in family.samples:
                labels = ",".join(f"{name}={value}" for name, value in sorted(sample.labels.items()))
                found[f"{sample.name}{{{labels}}}" if labels else sample.name] = sample.value
        return found


async def test_the_nodes_state_is_exposed() -> None:
    """Metrics for readiness, members and pools have the values of the node's status."""
    samples = await _Daemon().samples()

    expected = {
        "weaveipam_ready": 1,
        "weaveipam_state{state=ready}": 1,
        "weaveipam_state{state=forming}": 0,
        "weaveipam_members{state=alive}": 2,
        "weaveipam_members{state=other}": 1,
        "weaveipam_quorum": 0,
        "weaveipam_electors{state=reachable}": 1,
        "weaveipam_electors{state=unreachable}": 2,
        "weaveipam_conflicts": 1,
        "weaveipam_foreign_addresses{adopted=yes}": 4,
        "weaveipam_foreign_addresses{adopted=no}": 3,
        "weaveipam_lent_addresses": 2,
        "weaveipam_addresses_in_use_twice": 1,
        "weaveipam_pool_capacity_addresses{network=default,pool=web}": 250,
        "weaveipam_pool_unreachable_addresses{network=default,pool=web}": 50,
        "weaveipam_pool_owned_addresses{network=default,pool=web}": 100,
        "weaveipam_pool_addresses{network=default,pool=web,state=allocated}": 30,
        "weaveipam_pool_addresses{network=default,pool=web,state=free_local}": 55,
        "weaveipam_pool_addresses{network=default,pool=web,state=withheld}": 10,
        "weaveipam_pool_addresses{network=default,pool=web,state=cooling}": 5,
        "weaveipam_build_info{version=0.1.0}": 1,
    }
    assert expected == {name: samples[name] for name in expected}


async def test_pools_are_counted_by_family() -> None:
    """Each address of this daemon counts in one state. The capacity is that of the cluster."""
    samples = await _Daemon().samples()

    pool = "family={},network=default,pool=web"
    states = {"used": 30, "cooling": 5, "free": 55, "set_apart": 10}
    v4 = pool.format(4)
    found = {state: samples[f"weaveipam_pool_family_addresses{{{v4},state={state}}}"] for state in states}
    assert found == states
    assert samples[f"weaveipam_pool_family_capacity_addresses{{{v4}}}"] == 250
    assert samples[f"weaveipam_pool_family_capacity_addresses{{{pool.format(6)}}}"] == 2**64


async def test_the_daemons_counts_are_exposed() -> None:
    """Metrics have the counters of the driver, the transport and the reporter."""
    samples = await _Daemon().samples()

    expected = {
        "weaveipam_pending_requests": 7,
        "weaveipam_event_loop_lag_seconds": 0.125,
        "weaveipam_commit_seconds_total{durability=host}": 1.5,
        "weaveipam_gossip_packets_total{channel=stream,dir=in}": 3,
        "weaveipam_gossip_dropped_total{reason=inbox-full}": 9,
        "weaveipam_gossip_dropped_total{reason=datagram-queue-full}": 0,
        "weaveipam_network_errors_total{errno=EPERM}": 2,
        "weaveipam_events_total{event=member-dead}": 5,
        "weaveipam_overloaded_requests_total": 0,
    }
    assert expected == {name: samples[name] for name in expected}


async def test_allocating_is_timed_and_counted() -> None:
    """Each allocation counts once, by its result."""
    daemon = _Daemon()
    daemon.metrics.note_allocation(Refusal(Reason.EXHAUSTED, "no address is free"), 0.1)
    daemon.metrics.note_allocation(STATUS, 0.1)

    samples = await daemon.samples()

    assert samples["weaveipam_allocate_duration_seconds_count"] == 2
    assert samples["weaveipam_allocate_duration_seconds_bucket{le=5.0}"] == 2
    by_result = {result: samples[f"weaveipam_allocations_total{{result={result}}}"] for result in RESULTS}
    assert {result for result, count in by_result.items() if count} == {"ok", "exhausted"}


async def test_every_label_value_is_there_from_the_start() -> None:
    """All results and states start as zero, so that rates are correct from the start."""
    samples = await _Daemon().samples()

    assert all(samples[f"weaveipam_allocations_total{{result={result}}}"] == 0 for result in RESULTS)
    assert all(f"weaveipam_state{{state={state}}}" in samples for state in STATES)
    assert all(f"weaveipam_inputs_total{{type={kind}}}" in samples for kind in ("packet", "request", "wake"))


async def test_a_daemon_that_does_not_answer_is_still_scraped() -> None:
    """If the node refuses its status, the metrics have only the daemon's own counters."""
    samples = await _Daemon(Refusal(Reason.NOT_READY, "stopping")).samples()

    assert "weaveipam_ready" not in samples
    assert samples["weaveipam_pending_requests"] == 7


async def test_names_follow_the_conventions() -> None:
    """Each name is unique, and has our prefix, a help text and the suffix of its type."""
    text = (await _Daemon().metrics.exposition()).decode()

    kinds = dict(re.findall(r"^# TYPE (\S+) (\S+)$", text, re.MULTILINE))
    helps = Counter(re.findall(r"^# HELP (\S+) \S", text, re.MULTILINE))
    assert set(kinds) == set(helps)
    assert set(helps.values()) == {1}
    for name, kind in kinds.items():
        assert name.startswith("weaveipam_")
        assert name.endswith("_total") == (kind == "counter"), name
        assert not name.endswith("_count"), name


@needs_promtool
async def test_promtool_has_nothing_to_say() -> None:
    """`promtool`, the Prometheus linter, finds no problems in the metrics."""
    text = await _Daemon().metrics.exposition()

    linted = subprocess.run(  # noqa: ASYNC221 - the loop has no other tasks
        ["promtool", "check", "metrics"], input=text, capture_output=True, check=False
    )

    assert (0, b"") == (linted.returncode, linted.stderr)
