"""
Measures how many routes a node needs after weeks of drains, node replacements and autoscaling.

The clusters are simulated, so the results depend only on the code and the seed. See `simulations.scale.aging`
for the workload.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from statistics import mean
from typing import NamedTuple

from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.scale import aging
from simulations.scale.aging import AgingCluster, History, NodeChurn
from simulations.scale.elastic_cluster import COOLDOWN_S, PROBE_INTERVAL_S

SEED = 1
AVERAGED_DAYS_MAX = 7
"""The readings are averaged over the second half of the days, but over no more than these."""


class Case(NamedTuple):
    """One history, with its full duration and its target."""

    history: History
    days: int
    routes_max: float
    """The target for the mean number of routes per node."""


CASES = (
    Case(History(NodeChurn.ROLLING, 16, "10.32.0.0/19", 0.10), 28, 2.5),
    Case(History(NodeChurn.ROLLING, 16, "10.32.0.0/20", 0.25), 28, 3.5),
    Case(History(NodeChurn.ROLLING, 16, "10.32.0.0/21", 0.50), 28, 10),
    Case(History(NodeChurn.AUTOSCALER, 16, "10.32.0.0/19", 0.10), 28, 2.5),
    Case(History(NodeChurn.AUTOSCALER, 16, "10.32.0.0/20", 0.25), 28, 5),
    Case(History(NodeChurn.AUTOSCALER, 16, "10.32.0.0/21", 0.50), 28, 20),
)
LARGE_CASE = Case(History(NodeChurn.ROLLING, 100, "10.32.0.0/17", 0.25), 14, 3.5)
"""A benchmark of its own, because it takes longer than all other cases together."""

TITLE, LARGE_TITLE = "Routes per node", "Routes in a larger cluster"
COLUMNS = ("Days", "Routes", "Static split", "Peak", "Worst node", "Ranges", "Rejected pods")
TEXT = (
    "The CIDRs that a node exports after days of drains and node changes, from one run of the daemons' logic"
    " in virtual time. A rolling replacement replaces every node once in"
    f" {aging.NODE_LIFE_DAYS} days. The autoscaler drains and deletes half of the nodes each night, and adds"
    f" new ones in the morning. Each node has {aging.DAEMON_SET_PODS} DaemonSet pods, which survive a drain."
    f" Of the other pods, {100 * (1 - aging.LONG_LIVED_SHARE):.0f} % are replaced daily, and the rest live"
    f" for {aging.LONG_LIFE_DAYS} days on average. A node runs {aging.JOBS} short jobs for each replaced pod."
    f" To save CPU time, idle hours are skipped, the cooldown is {COOLDOWN_S:g} s, the probe interval is"
    f" {PROBE_INTERVAL_S:g} s, and gossip is repeated less often than by default.\n\n"
    "*Days* is the length of the run. *Routes* is the mean per node at the end of a day, averaged over the"
    f" second half of the run or its last {AVERAGED_DAYS_MAX} days, whichever is shorter. *Ranges* counts"
    " contiguous address ranges in the same way. A static split gives each node one subnet, and so one route"
    " by definition. *Peak* is the highest total during any drain or at the end of any day, divided by the"
    " number of nodes. *Worst node* is the most routes of one node at the end of any day."
)


def measure(bench: Bench, cases: Sequence[Case] = CASES) -> list[Table]:
    """Ages one cluster for each case. `bench.share` scales the number of days."""
    rows = [_measure_case(bench, case) for case in cases]
    return [Table(title=TITLE, text=TEXT, columns=COLUMNS, rows=rows, across="History")]


def measure_large(bench: Bench) -> list[Table]:
    """Ages the cluster of `LARGE_CASE`."""
    return [replace(table, title=LARGE_TITLE) for table in measure(bench, [LARGE_CASE])]


def describe(history: History) -> str:
    """Returns the text of a history's row."""
    churn = history.churn.value.capitalize()
    return f"{churn}, {history.nodes} nodes, pool {100 * history.utilization:.0f} % full"


def _measure_case(bench: Bench, case: Case) -> Row:
    text, aged = describe(case.history), AgingCluster(case.history, SEED)
    days = []
    for number in range(1, bench.scaled(case.days) + 1):
        days.append(aged.run_day())
        bench.progress(f"{text}: {days[-1].routes:.1f} routes per node on day {number}")
    last = days[max(len(days) // 2, len(days) - AVERAGED_DAYS_MAX) :]
    values = [
        len(days),
        mean(day.routes for day in last),
        1,
        max(day.routes_peak for day in days),
        max(day.routes_max for day in days),
        mean(day.ranges for day in last),
        aged.cluster.rejected_count,
    ]
    targets = {"Routes": case.routes_max, "Rejected pods": 0}
    return Row(text=text, unit="", values=values, bar=[targets.get(column) for column in COLUMNS])
