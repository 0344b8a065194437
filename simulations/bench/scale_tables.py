"""
Summarizes the runs of `scale` as tables with one column per cluster size, and defines their targets.

A *run* is one execution of a measurement with a given cluster size and seed. It produces *readings*, which
are named values such as `half_s`. Each row of a table combines one reading from all runs of the same size,
and can have a *bar*, which is the target for that value.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import inf
from statistics import median
from typing import TypeAlias

from simulations.bench.results import FleetRun, Row, Table
from simulations.bench.timing import percentile
from simulations.scale.dissemination import LARGE, STATEMENTS, STATEMENTS_LARGE, statements

Fold: TypeAlias = Callable[[Sequence[float]], float]
"""A function that reduces many values to one, such as `median` or `max`."""


def percentile_95(values: Sequence[float]) -> float:
    """Returns the 95th percentile, using the nearest-rank method."""
    return percentile(values, 0.95)


@dataclass(frozen=True, slots=True, kw_only=True)
class Summary:
    """The definition of a table row, which aggregates one reading over all runs of a measurement."""

    text: str
    name: str
    """The name of the measurement."""
    reading: str
    """The key of the value in `FleetRun.readings`."""
    fold: Fold
    """The function that combines the values from all runs with the same cluster size."""
    unit: str
    bar: float | None = None
    """The highest acceptable value in the row's unit, or None if there is no target."""

    def value(self, runs: Sequence[FleetRun], nodes: int) -> float | None:
        """
        Returns the aggregated value for one cluster size, or None if that size has no runs.

        An event that never happened, and a missing sample, count as infinity.
        """
        values: list[float] = []
        for result in (
            run.readings[self.reading] for run in runs if (run.name, run.nodes) == (self.name, nodes)
        ):
            if isinstance(result, list):
                # A list has one sample per ownership change, except for changes that did not arrive in time.
                values += [*result, *[inf] * (statements(nodes) - len(result))]
            else:
                values.append(inf if result is None else result)
        return self.fold(values) if values else None


def _rows(name: str, *rows: tuple[str, str, Fold, str, float | None]) -> list[Summary]:
    """Builds the rows for the measurement `name` from (text, reading, fold, unit, bar) tuples."""
    return [
        Summary(text=text, name=name, reading=reading, fold=fold, unit=unit, bar=bar)
        for text, reading, fold, unit, bar in rows
    ]


_LOSSES = {"0": (0.25, 0.5), "5": (0.25, 0.5), "25": (None, 0.8)}
"""The targets in seconds for reaching 99 % of the nodes and the last node, keyed by percent packet loss."""


def _spread_rows(prefix: str, *, has_targets: bool) -> Iterator[Summary]:
    """Yields the rows about the speed and cost of spreading a change, for each rate of packet loss."""
    for loss, (most, last) in _LOSSES.items():
        yield from _rows(
            f"{prefix}-{loss}",
            (f"half of the nodes, {loss} % loss", "half_s", median, "s", None),
            (f"99 %, {loss} % loss (p95)", "most_s", percentile_95, "s", most if has_targets else None),
            (
                f"the last node, {loss} % loss (p95)",
                "last_s",
                percentile_95,
                "s",
                last if has_targets else None,
            ),
        )
    for loss in _LOSSES:
        yield from _rows(
            f"{prefix}-{loss}",
            (f"datagrams sent by each node, {loss} % loss", "copies", median, "", None),
            ("their bytes", "copy_bytes", median, "B", None),
            ("bytes sent on connections", "streamed_bytes", median, "B", None),
        )


def _removal_rows(name: str, usable_bar_s: float | None) -> list[Summary]:
    return _rows(
        name,
        ("until the command is done (max)", "removed_s", max, "s", None),
        ("until all its addresses can be given out (max)", "usable_s", max, "s", usable_bar_s),
        ("ballots (max)", "ballots", max, "", None),
        ("packets sent by each node", "packets", median, "", None),
        ("packets sent by the proposer", "packets_max", max, "", None),
        ("bytes sent by each node", "sent_bytes", median, "B", None),
        ("bytes sent by the proposer", "sent_bytes_max", max, "B", None),
        ("bytes received by it", "received_bytes_max", max, "B", None),
    )


_IDLE: Sequence[tuple[str, str, Fold, str, float | None]] = (
    # 256 B/s for failure detection, and 64 B/s for comparing the records with seven electors.
    ("sent by each node", "sent_bytes_per_s", median, "B/s", 320.0),
    ("sent by the busiest node", "sent_bytes_per_s_max", median, "B/s", None),
    ("received by each node", "received_bytes_per_s", median, "B/s", None),
    ("packets sent by each node", "packets_per_s", median, "/s", None),
)
_DEATHS: Sequence[tuple[str, str, Fold, str, float | None]] = (
    ("virtual seconds", "seconds", median, "s", None),
    ("nodes that were declared dead by mistake", "false_deaths", max, "", 0.0),
    ("nodes that believed it, in total", "believed", max, "", None),
    ("suspicions that each node heard of", "suspicions_per_node", median, "", None),
    ("sent by each node", "sent_bytes_per_s", median, "B/s", None),
)

TABLES: Mapping[str, tuple[str, Sequence[Summary]]] = {
    "A change of ownership": (
        (
            f"Time until the nodes have stored an ownership change. Each run has {STATEMENTS} consecutive"
            f" changes by random nodes, or {STATEMENTS_LARGE} with {LARGE:,} or more nodes."
        ),
        [*_spread_rows("spread", has_targets=True)],
    ),
    "The same with memberlist's parameters": (
        (
            "For comparison, the same code with the parameters of HashiCorp's memberlist: a tick of 200 ms,"
            " a fan-out of 3, `4 * ceil(log10(n + 1))` transmissions, a full exchange every 30 s (less"
            " often in large clusters), and no fingerprints."
        ),
        [
            *_spread_rows("memberlist", has_targets=False),
            *_rows("memberlist-idle", ("sent by each idle node", "sent_bytes_per_s", median, "B/s", None)),
        ],
    ),
    "A lost change": (
        (
            "One node misses all packets that carry a change. The table shows the time until that node has"
            " the change, and the bytes that it sends and receives in addition to its idle traffic."
        ),
        _rows(
            "missed",
            ("repaired (p95)", "repaired_s", percentile_95, "s", 1.5),
            ("bytes until then", "repaired_bytes", median, "B", 1e3),
            ("bytes until two seconds later", "after_bytes", median, "B", None),
        ),
    ),
    "Idle and in sync": ("The traffic of an idle cluster.", _rows("idle", *_IDLE)),
    "Crash and return": (
        (
            "One node loses power, and restarts once all others have detected the failure. In a separate"
            " run, 90 % of the nodes lose power together, and restart five seconds later."
        ),
        [
            *_rows(
                "crash",
                ("until the first node declares it dead", "first_s", median, "s", None),
                ("until all nodes do (max)", "dead_to_all_s", max, "s", 15.0),
                ("other nodes declared dead by mistake", "false_deaths", max, "", 0.0),
                ("after its start, until all see it again (max)", "alive_to_all_s", max, "s", 5.0),
            ),
            *_rows(
                "mass-restart",
                ("after the mass restart, until all see all (max)", "all_see_all_s", max, "s", 15.0),
                ("sent by each node for it", "sent_bytes_per_node", median, "B", None),
            ),
        ],
    ),
    "One dead node is removed": (
        (
            "`weaveipam peer remove` for one node that all others consider dead, until they all know the"
            " decision. Traffic includes everything that is sent during that time. The proposer is the node"
            " that received the command."
        ),
        _removal_rows("reclaim", 10.0),
    ),
    "Nine tenths are removed": (
        (
            "A single `weaveipam peer remove --survivors` for all failed nodes, ten seconds after they"
            " failed together. Nearly all of the time is spent until the few survivors consider each of"
            " them dead."
        ),
        _removal_rows("reclaim-900", 20.0),
    ),
    "A new pool": (
        "One node creates a /12.",
        _rows(
            "new-pool",
            ("until each node can serve it alone (max)", "serves_s", max, "s", 10.0),
            ("transfers of addresses", "grants", max, "", 0.0),
        ),
    ),
    "False deaths at 10 % loss": (
        "No node fails, but 10 % of the packets are lost.",
        _rows("lossy", *_DEATHS),
    ),
    "False deaths with slow nodes": (
        "No node fails, but 30 % of the nodes receive a tenth of their packets 0.5 to 5 s late.",
        _rows("slowed", *_DEATHS),
    ),
    "A split that heals": (
        (
            "The cluster is partitioned into halves, and a tenth of the nodes on each side publish an"
            " ownership change during the partition."
        ),
        _rows(
            "split",
            ("virtual seconds in halves", "seconds", median, "s", None),
            ("after it heals, until all agree about owners", "equal_s", max, "s", 5.0),
            ("sent by each node until then", "sent_bytes_per_node", median, "B", 200e3),
            ("sent by the busiest node until then", "sent_bytes_max", max, "B", None),
            ("until all see all", "all_see_all_s", max, "s", None),
            ("sent by each node until then", "sent_bytes_per_node_until_seen", median, "B", None),
        ),
    ),
    "A new node": (
        "A node joins a cluster with 100,000 address ranges.",
        _rows(
            "newcomer",
            ("until it knows all owners", "equal_s", max, "s", 2.0),
            ("until it can allocate", "ready_s", max, "s", None),
            ("received until it knows all", "received_bytes", median, "B", 2e6),
            ("received in five seconds more", "received_bytes_after_5_s", median, "B", None),
            ("sent by it", "sent_bytes", median, "B", None),
        ),
    ),
    "All join at once": (
        (
            "All nodes but three join at the same time, and each immediately receives a request for an"
            " address. A grant is one transfer of addresses between two nodes."
        ),
        _rows(
            "mass-join",
            ("new nodes with an address", "served", median, "", None),
            ("requests refused", "refused", max, "", 0.0),
            ("until half of them have it", "half_s", median, "s", None),
            ("until all have it", "all_s", max, "s", 8.0),
            ("grants for each new node until then", "grants_per_node", median, "", None),
            ("sent by each node until then", "sent_bytes_per_node", median, "B", None),
            ("datagrams", "datagrams_per_node", median, "", None),
            ("address ranges in the ring then", "runs", median, "", None),
            ("seconds without requests after that", "seconds", median, "s", None),
            ("address ranges in the ring at their end", "runs_after_quiet", max, "", None),
            ("grants for each new node meanwhile", "grants_per_node_in_quiet", median, "", None),
            ("sent by each node meanwhile", "sent_bytes_per_node_in_quiet", median, "B", None),
        ),
    ),
    "One real daemon": (
        (
            "A real daemon joins the simulated cluster through loopback sockets. It is idle at first, and"
            " then receives a thousand datagrams per second."
        ),
        _rows(
            "daemon",
            ("members that it sees", "members", median, "", None),
            ("CPU while idle", "cpu_share", median, "%", 0.01),
            ("resident memory", "rss_bytes", median, "B", 80 * 2**20),
            ("CPU for each further datagram and its answer", "datagram_s", median, "s", None),
            ("delay of the simulated nodes, at most", "lag_s", median, "s", None),
        ),
    ),
    "What simulating costs": (
        "The cost of the simulator itself, which runs all idle nodes in one process.",
        _rows(
            "idle",
            ("CPU for each virtual second", "cpu_s_per_s", median, "s", None),
            ("resident memory", "rss_bytes", median, "B", None),
            ("resident memory for each pair of nodes", "rss_bytes_per_pair", median, "B", None),
        ),
    ),
}
"""The description and the row definitions of each table, keyed by its title."""


def scale_tables(runs: Sequence[FleetRun]) -> Iterator[Table]:
    """Yields the tables for which at least one of these runs has results."""
    sizes, names = sorted({run.nodes for run in runs}), {run.name for run in runs}
    for title, (text, summaries) in TABLES.items():
        rows = [
            Row(
                text=summary.text,
                unit=summary.unit,
                values=[summary.value(runs, nodes) for nodes in sizes],
                bar=summary.bar,
            )
            for summary in summaries
            if summary.name in names
        ]
        if rows:
            yield Table(title=title, text=text, columns=sizes, across="nodes", rows=rows)
