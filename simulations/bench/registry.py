"""
The registry of the benchmarks that `make bench` runs.

To add a benchmark, write a module with a `measure` function, list it in `BENCHMARKS`, and add its table to
`published`. The keys of that mapping also identify the stored results.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from simulations.bench import (
    api_writes,
    beside_metallb,
    bgp,
    capacity,
    cni,
    data_path,
    enforcer,
    failover,
    footprint,
    large_clusters,
    mass_start,
    podnet,
    queries,
    routes,
)
from simulations.bench.bench import Bench
from simulations.bench.results import Table

Measure: TypeAlias = Callable[[Bench], Sequence[Table]]
"""A function that runs a benchmark, typically for a minute or two, and returns its tables."""


@dataclass(frozen=True, slots=True)
class Benchmark:
    """One benchmark."""

    title: str
    """A few words that describe what the benchmark measures."""
    measure: Measure


BENCHMARKS: Mapping[str, Benchmark] = {
    "cni": Benchmark("ADD and DEL", cni.measure),
    "podnet": Benchmark("Pod network setup", podnet.measure),
    "data-path": Benchmark("Traffic between pods", data_path.measure),
    "enforcer": Benchmark("NetworkPolicy enforcement", enforcer.measure),
    "queries": Benchmark("Queries", queries.measure),
    "mass-start": Benchmark("Mass pod start", mass_start.measure),
    "capacity": Benchmark("Pool capacity", capacity.measure),
    "routes": Benchmark("Routes per node", routes.measure),
    "routes-large": Benchmark("Routes in a larger cluster", routes.measure_large),
    "failover": Benchmark("LoadBalancer failover", failover.measure),
    "metallb": Benchmark("Beside MetalLB", beside_metallb.measure),
    "bgp": Benchmark("BGP beside MetalLB", bgp.measure),
    "api-writes": Benchmark("Writes to the API server", api_writes.measure),
    "large-clusters": Benchmark("Large clusters", large_clusters.measure),
    "footprint": Benchmark("Daemon startup", footprint.measure),
}
"""All benchmarks in running order, keyed by the name that `--only` accepts."""
