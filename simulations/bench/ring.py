"""
Measures how the cost of ring operations grows with the size of the ring.

The benchmark uses only the `Ring` data structure, without a node. A *run* is an entry of the ring: a range of
consecutive addresses with one owner. Each function in `OPERATIONS` prepares an operation and returns it as a
callable, so that the preparation is not timed.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from statistics import median

from ring.address import Range
from ring.changes import grant
from ring.merge import merge
from ring.ring import Peer, Ring, Run, Token
from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.bench.timing import run_interleaved, time_call

RUNS = (1_000, 10_000, 100_000)
"""The ring sizes to measure, in runs."""
EQUAL_RUNS = (1, 100, 1_000, 3_000)
"""The ring sizes, in runs, for merging two equal rings."""
RUN_ADDRESSES = 64
ROUNDS = 300
GROWTH_MAX = 3.0
"""The maximum cost of an operation in a larger ring, as a multiple of its cost in the smallest ring."""
PEERS = [Peer(f"node-{index}", 1) for index in range(100)]


def ring_of(runs_count: int) -> Ring:
    """Returns a ring with `runs_count` runs, which are assigned to the owners round-robin."""
    return Ring.of(
        Run(index * RUN_ADDRESSES, (index + 1) * RUN_ADDRESSES, Token(0, 0), peer, peer)
        for index, peer in ((index, PEERS[index % len(PEERS)]) for index in range(runs_count))
    )


def prepare_grant(ring: Ring, runs_count: int, rng: Random) -> Callable[[], object]:
    """Returns an operation that grants half of a random run to another peer, and merges the grant."""
    index = rng.randrange(runs_count)
    addresses = Range(index * RUN_ADDRESSES, index * RUN_ADDRESSES + RUN_ADDRESSES // 2)
    owner = PEERS[index % len(PEERS)]
    return lambda: merge(ring, grant(ring, addresses, owner, PEERS[(index + 1) % len(PEERS)]))


def prepare_lookups(ring: Ring, runs_count: int, rng: Random) -> Callable[[], object]:
    """Returns an operation that looks up the owners of 100 random addresses, with a warm CPU cache."""
    cold = prepare_cold_lookups(ring, runs_count, rng)
    cold()
    return cold


def prepare_cold_lookups(ring: Ring, runs_count: int, rng: Random) -> Callable[[], object]:
    """
    Returns an operation that looks up the owners of 100 random addresses, with a cold CPU cache.

    In a large ring, each lookup has to wait for main memory.
    """
    addresses = [rng.randrange(runs_count * RUN_ADDRESSES) for _ in range(100)]
    return lambda: [ring.at(address) for address in addresses]


def prepare_merge(ring: Ring, runs_count: int, rng: Random) -> Callable[[], object]:
    """Returns an operation that merges ownership changes for ten random runs."""
    delta = Ring.of(
        Run(
            index * RUN_ADDRESSES,
            (index + 1) * RUN_ADDRESSES,
            Token(0, 1),
            PEERS[index % 7],
            PEERS[index % 100],
        )
        for index in sorted(rng.sample(range(runs_count), 10))
    )
    return lambda: merge(ring, delta)


OPERATIONS = {
    "a grant": prepare_grant,
    "100 look-ups": prepare_lookups,
    "the same in cold memory": prepare_cold_lookups,
    "a merge of 10 runs": prepare_merge,
}
WITHOUT_TARGET = "the same in cold memory"
"""The operation that has no target, because it measures the machine's memory more than the search."""


def measure(bench: Bench) -> list[Table]:
    """Times each operation in rings of different sizes."""
    rng = Random(1)
    rings = {runs_count: ring_of(runs_count) for runs_count in RUNS}

    def timed(name: str, runs_count: int) -> float:
        return time_call(OPERATIONS[name](rings[runs_count], runs_count, rng))

    jobs = {(name, count): partial(timed, name, count) for name in OPERATIONS for count in RUNS}
    medians = {job: median(times) for job, times in run_interleaved(jobs, bench.scaled(ROUNDS)).items()}
    rows: list[Row] = []
    for name in OPERATIONS:
        values = [medians[name, count] for count in RUNS]
        bar = None if name == WITHOUT_TARGET else GROWTH_MAX
        growth = [value / values[0] for value in values]
        rows.append(Row(text=name, unit="s", values=values))
        rows.append(Row(text=f"{name}, beside the smallest ring", unit="x", values=growth, bar=bar))
    text = "Median time in the data structure alone, without a daemon or disk."
    return [
        Table(title="Changes of the ring", text=text, columns=RUNS, across="runs", rows=rows),
        measure_equal_merge(bench),
    ]


def measure_equal_merge(bench: Bench) -> Table:
    """Times merging a ring with an equal ring that shares no objects with it."""
    pairs = {count: (ring_of(count), ring_of(count)) for count in EQUAL_RUNS}
    jobs = {count: partial(time_call, partial(merge, *pair)) for count, pair in pairs.items()}
    values = [median(times) for times in run_interleaved(jobs, bench.scaled(ROUNDS)).values()]
    text = (
        "Daemons exchange only the differences between their rings, whereas Weave Net's peers sent the"
        " whole ring every 30 seconds. Its merge, written in Go, took 47 µs with one entry, 0.28 ms with"
        " 100, 13 ms with 1,000 and 149 ms with 3,000, on another machine."
    )
    row = Row(text="a merge of all runs", unit="s", values=values)
    return Table(title="The whole ring again", text=text, columns=EQUAL_RUNS, across="runs", rows=[row])
