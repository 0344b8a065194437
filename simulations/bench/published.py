"""The results that the manual shows: those that help to choose weaveipam, or to plan a cluster."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from simulations.bench.page import Cell, Excerpt, Page
from simulations.bench.results import Table, Taken

_CHAIN, _ONE, _RUSH, _PAUSE = "The whole chain", "One caller", "Pods at once", "Meanwhile"
_CRASH, _POOL = "Crash and return", "A new pool"


def _rows(table: str, *texts: str) -> dict[tuple[str, str], str]:
    return {(table, text): text for text in texts}


BENCHMARKS = Page(
    introduction="""\
# Benchmarks

What weaveipam costs, by itself and beside host-local, the standard CNI plugins and keepalived.
The programs that are compared take turns on the same machine, so ratios are more reliable than times.
[scale.md](scale.md) has the cost of gossip in large clusters.

`make bench` writes this page, and all other results to [benchmarks.json](benchmarks.json).
That takes about an hour, as root on an idle machine. `make bench ARGS="--only podnet"` measures one part.
""",
    headlines={
        "With a second between pods, a pod gets its whole network in {}: interface, address and routes."
        " The standard plugins take {} as long on an empty node, and {} with 250 pods.": (
            Cell(_CHAIN, "ADD, weaveipam", 0),
            *(Cell(_CHAIN, "ADD, standard plugins beside ours", pods) for pods in (0, 250)),
        ),
        "In a tight loop, the address alone takes {} (CNI ADD). host-local takes {} as long with no address"
        " in use, {} with 1,000, and {} with 10,000.": (
            Cell(_ONE, "ADD, weaveipam", 0),
            *(Cell(_ONE, "host-local takes as long as", in_use) for in_use in (0, 1_000, 10_000)),
        ),
        "When 32 pods start at the same time, weaveipam serves {} as many in a second as host-local.": (
            Cell("Many callers", "as many ADDs as host-local", 32),
        ),
        "1,000 pods that start together on 10 daemons all have an address after {}."
        " If all daemons are then killed with `kill -9`, {} addresses are lost.": (
            Cell(_RUSH, "all have", "1,000 over all"),
            Cell(_RUSH, "allocations lost", "these, after kill -9 of all daemons"),
        ),
    },
    excerpts=(
        Excerpt(
            title="The whole network of a pod",
            rows={
                **_rows(
                    _CHAIN, "ADD, weaveipam", "ADD, weaveipam with 10,000 pools", "ADD, standard plugins"
                ),
                (_CHAIN, "ADD, only the kernel's work"): "ADD, a static program with only the kernel's work",
                **_rows(_CHAIN, "DEL, weaveipam", "DEL, standard plugins"),
            },
        ),
        Excerpt(
            title="The address alone",
            text="From the start of the IPAM program to its exit, one call right after the other; medians.",
            rows=_rows(
                _ONE,
                *("ADD, weaveipam", "ADD, p99, weaveipam", "ADD, host-local"),
                *("DEL, weaveipam", "DEL, host-local"),
            ),
        ),
        Excerpt(
            title="Many pods at once",
            rows=_rows(_RUSH, "pods refused", "half have their address", "all have", "allocations lost"),
        ),
        Excerpt(
            title="A Service loses its node",
            rows=_rows("Failover", "weaveipam, mean", "keepalived, mean", "with `fast_failover`, slowest"),
        ),
        Excerpt(
            title="The longest pause",
            rows={
                (_PAUSE, "an elector is replaced, and a new name is served"): (
                    "an elector is replaced, with 10,000 names"
                ),
                (_PAUSE, "the daemon with all these names is off, and a new name is served"): (
                    "a daemon with 10,000 names is off"
                ),
                **_rows(
                    _PAUSE,
                    "it is removed, and the others keep its names",
                    "the controller counts the addresses of 9,900 pools",
                    "a scrape of the metrics, with 9,900 pools",
                    "`check --all`, with 9,900 pools",
                    "a member joins, with 9,900 pools",
                    "a list of 100,000 allocations",
                    "a pool of 10,000 ranges is created",
                ),
            },
        ),
        Excerpt(
            title="An idle daemon", rows=_rows("An idle daemon", "resident memory", "share of a processor")
        ),
        Excerpt(
            title="A daemon starts", rows=_rows("A daemon starts", "until it can allocate", "resident memory")
        ),
        Excerpt(
            title="The load on the API server",
            rows=_rows("For each node", "requests", "bytes sent", "watches at the end"),
        ),
    ),
)

SCALE = Page(
    introduction="""\
# Scale

What gossip costs, and how fast it is, in large clusters. [benchmarks.md](benchmarks.md) has real daemons.

`make bench-scale` runs the logic of the daemons in the simulator, in virtual time.
It writes this page, and all readings to [scale.json](scale.json).
It can also measure larger clusters, partitions and false deaths.
""",
    headlines={},
    excerpts=(
        Excerpt(
            title="By the size of the cluster",
            text=(
                "The network has a delay of 0.3 ms and an exponential 0.2 ms in each direction. The `preset`"
                " is `lan`. Bytes are the payload of UDP and TCP, without headers. Times are those of the"
                " slowest run, and do not include the processor's work. An empty cell was not measured."
            ),
            rows={
                ("Idle and in sync", "sent by each node"): "an idle node sends",
                ("A change of ownership", "the last node, 5 % loss (p95)"): (
                    "19 of 20 changes of owners are on all disks, with 5 % packet loss"
                ),
                (_CRASH, "until all nodes do (max)"): "a node loses its power: all know it",
                (_CRASH, "after its start, until all see it again (max)"): "it starts again: all see it",
                (
                    _CRASH,
                    "after the mass restart, until all see all (max)",
                ): "nine tenths restart: all see all",
                ("One dead node is removed", "until all its addresses can be given out (max)"): (
                    "`peer remove` of a dead node: its addresses are usable"
                ),
                ("Nine tenths are removed", "until all its addresses can be given out (max)"): (
                    "the same for nine tenths, with `--survivors`, 10 s after their loss"
                ),
                (
                    _POOL,
                    "until each node can serve it alone (max)",
                ): "a new /12: each node can serve it alone",
                (_POOL, "transfers of addresses"): "transfers of addresses for that",
            },
        ),
    ),
)


def benchmarks_page(parts: Sequence[Taken]) -> str:
    """The page, which says when, at which commit and on which machine its parts were measured."""
    names: dict[str, list[str]] = {}
    for part in parts:
        if any(table.title in BENCHMARKS.titles for table in part.tables):
            commit = f" at {part.commit}" if part.commit else ""
            share = "" if part.share == 1 else f" with `--share {part.share:g}`"
            names.setdefault(f"on {part.date}{commit}: {part.machine}", []).append(f"`{part.name}`{share}")
    origins = [f"Measured {origin} ({', '.join(each)})." for origin, each in names.items()]
    return BENCHMARKS.write((table for part in parts for table in part.tables), origins)


def scale_page(tables: Sequence[Table], commits: Collection[str]) -> str:
    """The page, which names the commits of the runs."""
    known = ", ".join(sorted(filter(None, commits)))
    return SCALE.write(tables, [f"Measured at {known}."] if known else [])
