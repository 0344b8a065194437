"""
Defines the manual's benchmark and scale pages.

The pages show only the results that help to choose weaveipam or to plan a cluster. They refer to stored
results by table title and row text, so those strings must match what the benchmarks record.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from simulations.bench.page import Cell, Excerpt, Page
from simulations.bench.results import BenchmarkRun, FleetRun, Table

# The titles of the stored tables that several entries below refer to.
_POD_NETWORK, _ONE_CALLER, _MASS_START = "The whole chain", "One caller", "Pods at once"
_CRASH, _NEW_POOL = "Crash and return", "A new pool"


def _rows(table: str, *texts: str) -> dict[tuple[str, str], str]:
    return {(table, text): text for text in texts}


def _large_rows(table: str, processes: Sequence[str], readings: Sequence[str]) -> dict[tuple[str, str], str]:
    """Returns the rows of the large clusters' benchmark for these processes, grouped by reading."""
    return {
        (table, f"{process}: {reading}"): f"{reading[0].upper()}{reading[1:]}: {process}"
        for reading in readings
        for process in processes
    }


BENCHMARKS_PAGE = Page(
    introduction="""\
# Benchmarks

This page shows weaveipam's latency and resource usage, and compares it with host-local, the standard CNI
plugins, Flannel, kube-router, keepalived and MetalLB. The programs take turns on one machine, so ratios are
more reliable than absolute times. For the cost of gossip in large clusters, see [Scale](scale.md).

`make bench` generates this page, and writes all results to [benchmarks.json](benchmarks.json).
It needs root, an idle machine and about three hours. `make bench ARGS="--only podnet"` measures one part.

The parts are not always measured together, so compare absolute times only between tables from the same
[machine](#machines). The published comparisons used Flannel v0.28.9, kube-router v2.11.1 and MetalLB v0.16.1.
""",
    headlines={
        "With 32 concurrent callers, weaveipam has {} the throughput of host-local.": (
            Cell("Many callers", "as many ADDs as host-local", 32),
        ),
        "1,000 pods that start together on 10 daemons all have an address after {}."
        " If all daemons are then killed with `kill -9`, {} addresses are lost.": (
            Cell(_MASS_START, "all have", "1,000 over all"),
            Cell(_MASS_START, "allocations lost", "these, after kill -9 of all daemons"),
        ),
        "After a power failure, clients reach a Service again after {} with two nodes."
        " MetalLB took {} to move its addresses, in a separate run on three nodes.": (
            Cell("Failover", "weaveipam, mean", "2 nodes"),
            Cell("Beside MetalLB", "A power failure, until the last address has moved", "MetalLB"),
        ),
    },
    excerpts=(
        Excerpt(
            title="Pod network setup",
            text=(
                "Median time to set up (ADD) or tear down (DEL) a pod's interface, IPv4 address and routes,"
                " at one pod per second and without host ports. weaveipam uses the configuration of the"
                " default Kubernetes install. The time of the standard plugins is the sum of `ptp`,"
                " host-local and `portmap`."
            ),
            across="Pods on the node",
            rows={
                **_rows(
                    _POD_NETWORK,
                    "ADD, weaveipam",
                    "ADD, weaveipam with 10,000 pools",
                    "ADD, standard plugins",
                ),
                (_POD_NETWORK, "ADD, only the kernel's work"): "ADD, lower bound (only the kernel's work)",
                **_rows(_POD_NETWORK, "DEL, weaveipam", "DEL, standard plugins"),
            },
        ),
        Excerpt(
            title="Address allocation",
            text="Median time from the start of the IPAM plugin to its exit, with calls in a tight loop.",
            across="Addresses in use",
            rows=_rows(
                _ONE_CALLER,
                *("ADD, weaveipam", "ADD, p99, weaveipam", "ADD, host-local"),
                *("DEL, weaveipam", "DEL, host-local"),
            ),
        ),
        Excerpt(
            title="Mass pod start",
            text=(
                "Time from the start of a burst until a pod has its address, with up to {1} concurrent"
                " requests. The {0} daemons start at the same time, and share the CPUs of one machine."
            ),
            columns={
                "100 on one": "100 pods on one daemon",
                "1,000 over all": "1,000 pods on all daemons",
                "these, after kill -9 of all daemons": "The same pods after `kill -9` of all daemons",
            },
            rows={
                (_MASS_START, "pods refused"): "Rejected pods",
                (_MASS_START, "half have their address"): "Median",
                (_MASS_START, "all have"): "Maximum",
                (_MASS_START, "allocations lost"): "Lost allocations",
            },
        ),
        Excerpt(
            title="Pool capacity",
            rows=_rows(
                "Pool capacity",
                *("Pods on an isolated node", "Pods under uneven load", "Pool usage under uneven load"),
            ),
        ),
        Excerpt(
            title="Routes per node",
            rows=_rows(
                "Routes per node",
                *(f"Rolling replacement, 16 nodes, pool {percent} % full" for percent in (10, 25, 50)),
                *(f"Autoscaler, 16 nodes, pool {percent} % full" for percent in (10, 25, 50)),
            ),
        ),
        Excerpt(
            title="Routes in a larger cluster",
            text="The same measurement as for [routes per node](#routes-per-node), with more nodes.",
            rows=_rows("Routes in a larger cluster", "Rolling replacement, 100 nodes, pool 25 % full"),
        ),
        Excerpt(
            title="Traffic between pods",
            rows={
                ("Traffic between pods", text): text.capitalize()
                for text in ("throughput", "round trip", "new connections")
            },
        ),
        Excerpt(
            title="NetworkPolicy enforcement",
            rows=_rows(
                "NetworkPolicy enforcement",
                *("Loss of throughput", "Increase of the round-trip time", "Increase of the time to connect"),
                *("From a policy's change to its effect", "CPU time for a pod's start on another node"),
                *(
                    "ADD of an isolated pod",
                    "ADD of a policy's first pod on the node",
                    "ADD, standard plugins",
                ),
                *("Extra memory", "Peak memory of the daemon", "Peak memory of `routes`"),
            ),
        ),
        Excerpt(
            title="A cluster without NetworkPolicies",
            rows=_rows(
                "A cluster without NetworkPolicies",
                *("Extra firewall rules", "Extra watches of pods", "Extra memory"),
                *("Loss of throughput", "Increase of the round-trip time"),
            ),
        ),
        Excerpt(
            title="Compared with MetalLB",
            rows=_rows(
                "Beside MetalLB",
                "New install, until the first announcement",
                *("A new Service, until its announcement", "A new Service, CPU time of all nodes"),
                "10 Services together, until the first announcement",
                "10 Services together, from the first to the last",
                "10 Services together, CPU time of all nodes for each",
                "A change among 3 endpoints of another Service, CPU time of a node",
                "A change among 100 endpoints of another Service, CPU time of a node",
                *("500 Services at once", "500 Services at once, API writes"),
                "A new Service, with 500 existing, until its announcement",
                "A new Service, with 500 existing, CPU time of all nodes",
                "30 Services after a rolling drain, share of the busiest node",
                "30 Services after a rolling drain, until they have spread",
                *("An idle node, memory", "An idle node, CPU"),
                *("The controller, memory", "Its standby, memory", "Idle API reads per minute"),
            ),
        ),
        Excerpt(
            title="BGP compared with MetalLB",
            rows=_rows(
                "BGP beside MetalLB",
                *("A new Service, until all its routes", "A moved endpoint, until only its new route"),
                *("Failed connections in a rollout", "Failed connections in a drain"),
                *("500 Services at once", "500 Services at once, writes of FRRConfigurations"),
            ),
        ),
        Excerpt(
            title="LoadBalancer failover",
            text=(
                "Time from a simulated power failure of the announcing node until a client on the segment"
                " can connect over both IPv4 and IPv6. The client retries every {0} s, and hosts are network"
                " namespaces. keepalived runs on the same hosts at the same time, and both use their default"
                " timings. There are {1} rounds, and {2} with `fast_failover`."
            ),
            rows={
                **_rows("Failover", "weaveipam, mean", "keepalived, mean"),
                ("Failover", "in `local` mode, mean"): "weaveipam in `local` mode, mean",
                ("Failover", "with `fast_failover`, slowest"): "weaveipam with `fast_failover`, maximum",
            },
        ),
        Excerpt(
            title="Large clusters",
            text=(
                "Two nodes run the real daemon and `routes` process, with the default pod network and"
                " encryption, and one of them also runs the controller. The other nodes are mock members,"
                " whose gossip one process answers. All nodes are on one layer 2 segment, and each owns"
                " three address ranges, which is the [measured number](#routes-in-a-larger-cluster) for"
                " 100 nodes, rounded up. A real API server has a Node and a daemon pod for each node, and an"
                " EndpointSlice for each Service, but no other pods. CPU usage is a share of one core, and is"
                " averaged over {0} s while idle, which can miss [the controller's"
                " polls](limits.md#size-the-containers) in the two largest clusters. At most one change is"
                " made per second: an endpoint changes, an address is transferred, a Service is created, or a"
                " node joins or fails."
            ),
            rows=_large_rows(
                "Large clusters",
                ("daemon", "routes", "controller", "the controller's daemon"),
                ("memory, idle", "peak memory", "CPU usage, idle", "CPU usage during the changes"),
            ),
        ),
        Excerpt(
            title="Writes to one object",
            rows=_rows(
                "Writes to one object",
                *("Idle", "Rolling update", "All daemons start on new nodes"),
                *("A range is added to a Service pool", "A range is removed from a Service pool"),
            ),
        ),
        Excerpt(
            title="Queries among many keys and pools",
            rows=_rows(
                "Queries about one thing",
                "`lookup shop/web-1`",
                "`history shop/web-1`",
                "`describe pod shop/web-1`",
                "`describe pool p1`",
                "`describe node bench`",
                "`pool show p1`",
                "`allocations --namespace shop`",
                "`status`",
                "completion of a key",
                "`Client.pool`",
                "`GET /v1/cluster/allocations?search=shop/web`",
                "peak memory of `allocations -o json`",
            ),
        ),
        Excerpt(
            title="Commands for all keys",
            rows=_rows(
                "Commands for all keys", "duration", "peak memory of the command", "peak memory of a daemon"
            ),
        ),
        Excerpt(
            title="Daemon startup",
            text=(
                "Median time from the start of the process until the daemon of a single-node cluster can"
                " allocate. It includes [six seconds](config.md#after-a-restart) in which such a daemon"
                " listens for other members, and the work of responding to a probe every {0} ms."
            ),
            columns={
                "new": "First start",
                "again": "Restart",
                "with 100,000 allocations": "Restart with 100,000 allocations",
                "with 1,000,000 allocations": "Restart with 1,000,000 allocations",
            },
            rows={
                ("A daemon starts", "until it can allocate"): "Time until ready",
                ("A daemon starts", "resident memory"): "Resident memory",
            },
        ),
    ),
)

SCALE_PAGE = Page(
    introduction="""\
# Scale

This page shows the bandwidth and convergence time of gossip in large clusters.
For measurements of real daemons, see [Benchmarks](benchmarks.md).

`make bench-scale` runs the daemons' logic in the simulator, in virtual time.
It generates this page, and writes all results to [scale.json](scale.json).
It can also measure larger clusters, network partitions and false failure detections.
""",
    headlines={},
    excerpts=(
        Excerpt(
            title="Results by cluster size",
            text=(
                "The one-way network latency is 0.3 ms, plus exponentially distributed jitter with a mean of"
                " 0.2 ms, and the `preset` is `lan`. Traffic is UDP and TCP payload. Times are those of the"
                " slowest run, and exclude CPU time. Detecting a failure takes about as long at every size,"
                " but varies with the time until a random peer probes the node. The largest cluster has the"
                " fewest runs, so its slowest run can be the quickest in the row. A simulated disk"
                " occasionally stalls for seconds, and one such node can determine a large cluster's result."
                " Idle traffic is measured with encryption, in a cluster"
                " that has finished forming. Empty cells were not measured.\n\n"
                "Failure detection accounts for 240 to 250 B/s of the idle traffic. With the rest, each node"
                " [compares its records](../design/safety.md#why-owners-and-electors-agree) with those of the"
                " electors. That repairs a replica which a crash or a delayed packet has left outdated, so"
                " that a later disk failure neither loses a durable allocation nor revives a released one."
                " Responding costs each elector about 2 kB/s at 1,000 nodes."
            ),
            across="Nodes",
            rows={
                ("Idle and in sync", "sent by each node"): "Outgoing traffic of an idle node",
                ("A change of ownership", "the last node, 5 % loss (p95)"): (
                    "All nodes have stored an ownership change, with 5 % packet loss (p95)"
                ),
                (_CRASH, "until all nodes do (max)"): "All nodes detect a power failure",
                (_CRASH, "after its start, until all see it again (max)"): "All nodes see the restarted node",
                (
                    _CRASH,
                    "after the mass restart, until all see all (max)",
                ): "Membership converges after 90 % of the nodes restart",
                ("One dead node is removed", "until all its addresses can be given out (max)"): (
                    "`peer remove` reclaims the addresses of a dead node"
                ),
                ("Nine tenths are removed", "until all its addresses can be given out (max)"): (
                    "`peer remove --survivors` reclaims those of 90 % of the nodes, 10 s after they fail"
                ),
                (
                    _NEW_POOL,
                    "until each node can serve it alone (max)",
                ): "Every node can allocate locally from a new /12",
                (_NEW_POOL, "transfers of addresses"): "Address transfers needed to divide that /12",
            },
        ),
    ),
)


def benchmarks_page(runs: Sequence[BenchmarkRun]) -> str:
    """Returns the page of benchmarks, which states the release, commit, machine and date of each table."""
    machines = [*dict.fromkeys(run.machine for run in runs)]
    origins = {
        table.title: _origin(run, machines.index(run.machine) + 1) for run in runs for table in run.tables
    }
    page = BENCHMARKS_PAGE.write((table for run in runs for table in run.tables), origins)
    legend = "".join(f"{number}. {machine}\n" for number, machine in enumerate(machines, start=1))
    return f"{page}\n## Machines\n\n{legend}"


def _origin(run: BenchmarkRun, machine_number: int) -> str:
    options = f"--only {run.name}"
    if run.share != 1:
        options += f" --share {run.share:g}"
    return f"{_describe_code(run)}, machine {machine_number}, {run.date}, `{options}`."


def _describe_code(run: BenchmarkRun | FleetRun) -> str:
    """Returns the release and the commit that a run measured, as far as they are known."""
    return " ".join(filter(None, ["weaveipam", run.release, run.commit and f"(commit {run.commit})"]))


def scale_page(tables: Sequence[Table], runs: Iterable[FleetRun]) -> str:
    """Returns the scale page, which states the releases and commits that the runs measured."""
    origin = (
        f"Measured with {' and '.join(sorted(set(map(_describe_code, runs))))}."
        " The figures do not depend on the machine, because time is simulated."
    )
    return SCALE_PAGE.write(tables, {table.title: origin for table in tables})
