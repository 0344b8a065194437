"""
Measures how the number and size of pools affect real daemons.

There are three measurements:

- `measure_growth` compares the cost of pool operations in a *new* cluster, which has two pools, and in a
  *full* one, which is close to the limits on pools and networks.
- `measure_fill` measures the cost per prefix of `weaveipam fill`.
- `measure_pauses` measures how long a change to a very large pool delays unrelated allocations.

An *aggregate* is a pool that contains other pools, which are *nested* in it. A *network instance* is a Nephio
resource that needs one network and three pools. In the results, "beside X" means "as a multiple of X".
"""

from __future__ import annotations

import math
import re
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

from ring.address import Family, Range, format_range
from ring.changes import divide
from simulations.bench.bench import Bench
from simulations.bench.daemons import RANGE, cluster_daemons, single_daemon, start, start_all
from simulations.bench.results import Row, Table
from simulations.bench.timing import time_call
from simulations.testbeds.hosts.processes import Daemon, http_request
from weaveipam.config.pools import parse_pool
from weaveipam.core.decisions.pool_change import NETWORKS_MAX, POOLS_MAX
from weaveipam.core.protocol.decisions import with_changes
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import ConfigRecord, Identity, Owned, Record
from weaveipam.core.state.extent import added_ranges
from weaveipam.daemon.storage.store import STORE_NAME, Store

MEMBERS = (1, 3)
"""The cluster sizes to measure."""
BATCH = 20
"""The number of operations of one kind that are measured together."""
ROUNDS = 3
IDLE_S = 10
SETTLE_S = 12
"""Seconds to wait until restarted daemons have finished their startup work."""
GROWTH_MAX = 2.0
"""The maximum cost in a large case, as a multiple of the cost in the smallest case."""
PREFIXES = (30, 300, 1_500)
"""The numbers of prefixes in the input of `weaveipam fill`."""
RANGES = (100, 300, 1_000, 10_000)
"""The numbers of ranges in the large pools."""
PAUSE_S_MAX = 0.1
"""The most seconds by which a change may delay an allocation."""
AFTER_S = 1.5
"""Seconds for which the measurement continues after a change, while the daemon merges its new ranges."""
_TOP_LEVEL_START, _AGGREGATE_START = 0x2000_0000, 0x4000_0000
"""The first address used for top-level pools, and the first address of the aggregate."""
_SENT = re.compile(r'^weaveipam_gossip_bytes_total\{(?=[^}]*dir="out")[^}]*\} (\S+)$', re.MULTILINE)


class Cost(NamedTuple):
    """The resources that all daemons of a cluster have used together."""

    cpu_s: float
    written_bytes: float


def measure(bench: Bench) -> list[Table]:
    """Measures pool operations for each cluster size, then `fill`, and then changes to large pools."""
    return [
        *(measure_growth(bench, members) for members in MEMBERS),
        measure_fill(bench),
        measure_pauses(bench),
    ]


# Pool operations in a new cluster and in a full one


def _block(first: int, number: int) -> str:
    """Returns the /24 with this number, counting from the address `first`."""
    return format_range(Family.V4, Range(first + (number << 8), first + (number + 1 << 8)))


def _top_level_pool(number: int) -> dict[str, Any]:
    return {"name": f"p{number}", "ranges": _block(_TOP_LEVEL_START, 2 * number)}


def _nested_pool(number: int) -> dict[str, Any]:
    table = {"name": f"n{number}", "ranges": _block(_AGGREGATE_START, 2 * number), "kind": "network"}
    return table | {"manual": True, "order": "sequential"}


def _instance_pools(number: int) -> Iterator[dict[str, Any]]:
    """Yields the definitions of the three pools that a network instance with one aggregate needs."""
    for index, ranges in enumerate(("100::/64", "100:0:0:1::/64", "10.0.0.0/8")):
        table = {"name": f"i{number}-{index}", "network": f"i{number}", "ranges": ranges, "gateway": "none"}
        yield (
            table | {"manual": True} | ({"kind": "aggregate", "order": "sequential"} if "." in ranges else {})
        )


def _create(daemon: Daemon, number: int) -> None:
    daemon.ask("POST", "/v1/pools", _top_level_pool(number))


def _change(daemon: Daemon, number: int) -> None:
    # Replace the block's final "0/24" with "9", to exclude a single address.
    daemon.ask(
        "PATCH", f"/v1/pools/p{number}", {"exclude": [_block(_TOP_LEVEL_START, 2 * number)[:-4] + "9"]}
    )


def _allocate(daemon: Daemon, number: int) -> None:
    daemon.ask("POST", "/v1/allocations", {"key": "k", "pool": f"p{number}", "durable": False})
    daemon.ask("DELETE", "/v1/allocations/k")


def _delete(daemon: Daemon, number: int) -> None:
    daemon.ask("DELETE", f"/v1/pools/p{number}")


def _create_nested(daemon: Daemon, number: int) -> None:
    daemon.ask("POST", "/v1/pools", _nested_pool(number))


def _create_network(daemon: Daemon, number: int) -> None:
    daemon.ask("POST", "/v1/networks", {"name": f"i{number}"})
    for table in _instance_pools(number):
        daemon.ask("POST", "/v1/pools", table)


OPERATIONS: Mapping[str, Callable[[Daemon, int], None]] = {
    "create a pool": _create,
    "change it": _change,
    "allocate and release": _allocate,
    "delete it": _delete,
    "create a prefix in an aggregate": _create_nested,
    "create a network with three pools": _create_network,
}


@contextmanager
def running_cluster(directory: Path, members: int) -> Iterator[list[Daemon]]:
    """Runs a cluster that has a pod pool and an aggregate, and yields its daemons once they are ready."""
    with ExitStack() as stack:
        daemons = [stack.enter_context(daemon) for daemon in cluster_daemons(directory, members, RANGE)]
        start_all(daemons)
        daemons[0].ask(
            "POST",
            "/v1/pools",
            {"name": "top", "ranges": "64.0.0.0/8", "kind": "aggregate", "order": "sequential"},
        )
        yield daemons


def restart_with_many_pools(daemons: Sequence[Daemon], share: float) -> float:
    """
    Restarts a cluster with many additional pools and networks, and returns the seconds until it is ready.

    With a `share` of 1, the cluster reaches the limits on pools and networks, except for the room that one
    round of `measure_growth` needs. The pools are written directly into the stores, because 11,000 decisions
    would take minutes. Each member owns a part of each pool.
    """
    networks = range(BATCH, BATCH + round((NETWORKS_MAX - BATCH) * share))
    # Each network has three pools, a round needs up to `2 * BATCH` more, and the cluster already has two. The
    # remaining room is divided equally between top-level pools and nested pools.
    others = range(BATCH, BATCH + round((POOLS_MAX - 3 * NETWORKS_MAX - 2 * BATCH - 2) * share) // 2)
    top_level = [*map(parse_pool, map(_top_level_pool, others))]
    top_level += [parse_pool(table) for number in networks for table in _instance_pools(number)]
    pools = (*top_level, *map(parse_pool, map(_nested_pool, others)))
    for daemon in daemons:
        daemon.terminate()
    opened = [Store.open(daemon.plan.directory / "data" / STORE_NAME) for daemon in daemons]
    records = [record for database in opened for record in database.records]
    members = [record.peer for record in records if isinstance(record, Identity)]
    config = max(
        (item.config for item in records if isinstance(item, ConfigRecord)), key=lambda item: item.number
    )
    config = replace(config, pools=with_changes(config.pools, pools, ()))
    put: list[Record] = [ConfigRecord(replace(config, networks=tuple(sorted(f"i{n}" for n in networks))))]
    # Divide the pools one by one. Otherwise adjacent pools would be divided as a single range, and the
    # members would spend minutes requesting their shares.
    for span in (span for pool in top_level for span in added_ranges((), [pool])):
        put += [Owned(span.ring, run) for addresses in span.ranges for run in divide(addresses, members)]
    for database in opened:
        database.store.write([Persist(tuple(put), (), Durability.HOST)])
        database.store.close()
    return start_all(daemons)


def _cpu_s(daemon: Daemon) -> float:
    """
    Returns the daemon's CPU time in seconds, like `Daemon.cpu_s` but with full precision.

    The clock ID follows Linux's MAKE_PROCESS_CPUCLOCK, as in clock_getcpuclockid(3).
    """
    assert daemon.pid is not None
    return time.clock_gettime(~daemon.pid << 3 | 2)


def _written_bytes(daemon: Daemon) -> int:
    fields = Path(f"/proc/{daemon.pid}/io").read_text().split()
    return int(fields[fields.index("wchar:") + 1])


def _sent_bytes(daemons: Sequence[Daemon]) -> float:
    texts = (daemon.ask("GET", "/metrics") for daemon in daemons if len(daemons) > 1)
    return sum(float(value) for text in texts for value in _SENT.findall(text))


def _measure_cost(daemons: Sequence[Daemon], work: Callable[[], object], count: float) -> Cost:
    """Calls `work`, and returns the resources that the daemons used meanwhile, divided by `count`."""
    cpu_s, written = sum(map(_cpu_s, daemons)), sum(map(_written_bytes, daemons))
    work()
    cpu_s, written = sum(map(_cpu_s, daemons)) - cpu_s, sum(map(_written_bytes, daemons)) - written
    return Cost(cpu_s / count, written / count)


def _run_batch(daemon: Daemon, work: Callable[[Daemon, int], None], first: int) -> None:
    for number in range(first, first + BATCH):
        work(daemon, number)


def _clean_up(daemon: Daemon, first: int) -> None:
    """Deletes the pools and networks that a round has left, so that all rounds start alike."""
    for number in range(first, first + BATCH):
        for name in (f"n{number}", *(f"i{number}-{index}" for index in range(3))):
            daemon.ask("DELETE", f"/v1/pools/{name}")
        daemon.ask("DELETE", f"/v1/networks/i{number}")


def measure_growth(bench: Bench, members: int) -> Table:
    """Measures the same operations in a new cluster and in a full one, alternating between the two."""
    rounds = bench.scaled(ROUNDS)
    with (
        running_cluster(bench.directory / f"new{members}", members) as new,
        running_cluster(bench.directory / f"full{members}", members) as full,
    ):
        restart_s = restart_with_many_pools(full, min(1.0, bench.share))
        time.sleep(bench.scaled(SETTLE_S))
        idle = [
            _measure_cost(cluster, partial(time.sleep, bench.scaled(IDLE_S)), bench.scaled(IDLE_S))
            for cluster in (new, full)
        ]
        sent = [_sent_bytes(cluster) for cluster in (new, full)]
        costs: dict[str, tuple[list[Cost], list[Cost]]] = {text: ([], []) for text in OPERATIONS}
        for _ in range(rounds):
            for text, work in OPERATIONS.items():
                for daemons, samples in zip((new, full), costs[text], strict=True):
                    samples.append(_measure_cost(daemons, partial(_run_batch, daemons[0], work, 0), BATCH))
            for daemons in (new, full):
                _clean_up(daemons[0], 0)
        sent = [
            (_sent_bytes(cluster) - before) / rounds
            for cluster, before in zip((new, full), sent, strict=True)
        ]
    rows = [row for text in OPERATIONS for row in _rows(text, *costs[text])]
    # For the idle cluster, keep only the two rows about CPU time.
    rows += _rows("an idle second", idle[:1], idle[1:])[:2]
    rows += _comparison_rows("all changes of a round", "bytes gossiped", "B", *sent) if members > 1 else ()
    rows.append(
        Row(text="a start of all daemons, until they can allocate", unit="s", values=[None, restart_s])
    )
    text = (
        f"A new cluster is compared with one that has nearly {POOLS_MAX:,} pools and {NETWORKS_MAX:,}"
        " networks. A third of those pools belong to one aggregate. One client sends requests over HTTP."
        " The values are summed over all daemons, and are medians of the rounds. Bytes written include logs"
        f" and responses. The idle measurement begins {SETTLE_S} s after a restart of the full cluster."
    )
    title = "One daemon" if members == 1 else f"{members} daemons"
    return Table(title=title, text=text, columns=["new", "full"], rows=rows)


def _rows(text: str, new: Sequence[Cost], full: Sequence[Cost]) -> list[Row]:
    """Returns three rows for an operation: its CPU time, and the ratios for CPU time and bytes written."""
    cpu_s = (median(cost.cpu_s for cost in costs) for costs in (new, full))
    written = (median(cost.written_bytes for cost in costs) for costs in (new, full))
    return [
        *_comparison_rows(text, "processor time", "s", *cpu_s),
        *_comparison_rows(text, "bytes written", "B", *written)[1:],
    ]


def _comparison_rows(text: str, reading: str, unit: str, new: float, full: float) -> list[Row]:
    """Returns a row with the values of both clusters, and a row with their ratio."""
    ratio = [1.0, full / new] if new else [None, None]
    return [
        Row(text=f"{text}: {reading}", unit=unit, values=[new, full]),
        Row(text=f"{text}: {reading}, beside new", unit="x", values=ratio, bar=GROWTH_MAX),
    ]


# The `fill` command


def _instance_yaml(count: int) -> str:
    """Returns the YAML for a network instance with `count` prefixes, alternately static and claimed."""
    head = "apiVersion: ipam.resource.nephio.org/v1alpha1\nkind: {}\nmetadata: {{name: {}}}\nspec: {}\n"
    documents = [head.format("NetworkInstance", "vpc", "{prefixes: [{prefix: 64.0.0.0/8}]}")]
    for number in range(count):
        kind, spec = "IPPrefix", f"kind: network, prefix: {_block(_AGGREGATE_START, number // 2)}"
        if number % 2:
            kind, spec = "IPClaim", "kind: network, createPrefix: true, prefixLength: 26"
        documents.append(head.format(kind, f"p{number}", f"{{networkInstance: {{name: vpc}}, {spec}}}"))
    return "---\n".join(documents)


def _children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure_fill(bench: Bench, counts: Sequence[int] = PREFIXES) -> Table:
    """Measures `weaveipam fill` for each number of prefixes in `counts`, each time with a new daemon."""
    daemon_s, own_s = [], []
    # The run without prefixes measures the fixed cost of the command.
    for count in (0, *counts):
        file = bench.directory / f"plan{count}.yaml"
        file.write_text(_instance_yaml(count and bench.scaled(count)))
        with single_daemon(bench.directory, f"fill{count}") as daemon:
            start(daemon)
            command = [sys.executable, "-m", "weaveipam", "fill", "--socket", str(daemon.socket), str(file)]
            before = _children_cpu_s()
            run = partial(subprocess.run, command, check=True, stdout=subprocess.DEVNULL)
            daemon_s.append(_measure_cost([daemon], run, 1).cpu_s)
            own_s.append(_children_cpu_s() - before)
    rows: list[Row] = []
    for process, (empty_s, *totals) in (("the daemon", daemon_s), ("`fill`", own_s)):
        per_prefix = [total_s / bench.scaled(count) for total_s, count in zip(totals, counts, strict=True)]
        net = [
            max(total_s - empty_s, 0) / bench.scaled(count)
            for total_s, count in zip(totals, counts, strict=True)
        ]
        rows.append(Row(text=f"{process}, for each prefix", unit="s", values=per_prefix))
        rows.append(Row(text=f"{process}, without the cost of an empty instance", unit="s", values=net))
        ratios = [value / per_prefix[0] for value in per_prefix]
        rows.append(Row(text=f"{process}, beside {counts[0]}", unit="x", values=ratios, bar=GROWTH_MAX))
    text = "CPU time. Half of the prefixes are static, and the others are claims for a prefix length."
    return Table(title="fill", text=text, columns=counts, across="prefixes", rows=rows)


# Changes to large pools


def _longest_pause_s(
    daemon: Daemon, method: str, target: str, body: Mapping[str, Any] | None = None
) -> float:
    """Sends a request, and returns the longest allocation latency during it and for `AFTER_S` afterwards."""
    body = {"key": "waiting", "pool": daemon.name, "durable": False}
    allocate = partial(daemon.ask, "POST", "/v1/allocations", body)
    longest_s, until = 0.0, math.inf
    with ThreadPoolExecutor(1) as executor:
        change = executor.submit(http_request, daemon.socket, method, f"{target}?wait=100", body, 120.0)
        while time.monotonic() < until:
            longest_s = max(longest_s, time_call(allocate))
            time.sleep(0.002)
            until = min(until, time.monotonic() + AFTER_S) if change.done() else until
        change.result()
    return longest_s


def measure_pauses(bench: Bench, counts: Sequence[int] = RANGES) -> Table:
    """Measures how long allocations from another pool are delayed while a large pool changes."""
    pauses_s: dict[str, list[float]] = {}
    with single_daemon(bench.directory, "pauses") as daemon:
        start(daemon)
        for count in map(bench.scaled, counts):
            blocks = [_block(_TOP_LEVEL_START, 2 * number) for number in range(count + 1)]
            holes = [block.partition("/")[0] for block in blocks[1:]]
            steps: Mapping[str, tuple[Any, ...]] = {
                "create a pool of so many ranges": ("POST", "/v1/pools", {"name": "r", "ranges": blocks[1:]}),
                "add a range to it": ("PATCH", "/v1/pools/r", {"ranges": blocks}),
                "disable it": ("POST", "/v1/pools/r/disable"),
                "delete it": ("DELETE", "/v1/pools/r"),
                "create a /3 with so many exclusions": (
                    "POST",
                    "/v1/pools",
                    {"name": "x", "ranges": "32.0.0.0/3", "exclude": holes},
                ),
                "delete that": ("DELETE", "/v1/pools/x"),
            }
            for text, request in steps.items():
                pauses_s.setdefault(text, []).append(_longest_pause_s(daemon, *request))
    rows = [Row(text=text, unit="s", values=values, bar=PAUSE_S_MAX) for text, values in pauses_s.items()]
    text = "The maximum latency of an allocation from another pool during the change, on one daemon."
    return Table(title="A large change", text=text, columns=counts, across="ranges", rows=rows)
