"""
The registry of the benchmarks that `make bench` runs.

To add a benchmark, write a module with a `measure` function, and list it in `BENCHMARKS`. The keys of that
mapping also identify the stored results, so they cannot be renamed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from simulations.bench import (
    allocation_cost,
    api_load,
    api_writes,
    backups,
    beside_metallb,
    bgp,
    blocks,
    capacity,
    claims,
    cni,
    daemon_internals,
    data_path,
    durability,
    encryption,
    enforcer,
    exhaustion,
    failover,
    flood,
    footprint,
    gossip_load,
    grpc,
    history,
    large_clusters,
    many_pools,
    mass_start,
    node_changes,
    outage,
    podnet,
    pool_costs,
    queries,
    ring,
    routes,
    services,
    stalls,
    transfers,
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
    is_published: bool = False
    """Whether the manual shows the results. Other benchmarks run only if `--only` names them."""


BENCHMARKS: Mapping[str, Benchmark] = {
    "cni": Benchmark("ADD and DEL", cni.measure, is_published=True),
    "podnet": Benchmark("Pod network setup", podnet.measure, is_published=True),
    "data-path": Benchmark("Traffic between pods", data_path.measure, is_published=True),
    "enforcer": Benchmark("NetworkPolicy enforcement", enforcer.measure, is_published=True),
    "allocating": Benchmark("Cost of an allocation", allocation_cost.measure),
    "pools": Benchmark("Many pools in the daemon", pool_costs.measure),
    "pausing": Benchmark("Allocation stalls", stalls.measure, is_published=True),
    "history": Benchmark("Allocation history", history.measure),
    "queries": Benchmark("Queries", queries.measure, is_published=True),
    "backup": Benchmark("Backup and restore", backups.measure, is_published=True),
    "calling": Benchmark("gRPC compared with HTTP", grpc.measure),
    "durable": Benchmark("Durable allocations", durability.measure),
    "inside": Benchmark("Daemon internals", daemon_internals.measure),
    "ring": Benchmark("Ring operations", ring.measure),
    "rushing": Benchmark("Mass pod start", mass_start.measure, is_published=True),
    "capacity": Benchmark("Pool capacity", capacity.measure, is_published=True),
    "routes": Benchmark("Routes per node", routes.measure, is_published=True),
    "outage": Benchmark("Power failure", outage.measure),
    "moving": Benchmark("Address transfers", transfers.measure),
    "dividing": Benchmark("Pool fragmentation", blocks.measure),
    "claiming": Benchmark("Cluster API claims", claims.measure),
    "balancing": Benchmark("LoadBalancer address assignment", services.measure),
    "failover": Benchmark("LoadBalancer failover", failover.measure, is_published=True),
    "metallb": Benchmark("Beside MetalLB", beside_metallb.measure, is_published=True),
    "bgp": Benchmark("BGP beside MetalLB", bgp.measure, is_published=True),
    "watching": Benchmark("API server load", api_load.measure, is_published=True),
    "api-writes": Benchmark("Writes to the API server", api_writes.measure, is_published=True),
    "large-clusters": Benchmark("Large clusters", large_clusters.measure, is_published=True),
    "noting": Benchmark("Node updates", node_changes.measure),
    "leading": Benchmark("Controller leader change", many_pools.new_leader),
    "instances": Benchmark("Many NetworkInstances", many_pools.more_instances),
    "weavepools": Benchmark("Many WeavePools", many_pools.more_pools),
    "exhausting": Benchmark("Pool exhaustion", exhaustion.measure),
    "gossiping": Benchmark("ADD under gossip load", gossip_load.measure),
    "flood": Benchmark("ADD during a datagram flood", flood.measure),
    "sealing": Benchmark("Encryption", encryption.measure),
    "footprint": Benchmark("Resource usage", footprint.measure, is_published=True),
}
"""All benchmarks in running order, keyed by the name that `--only` accepts."""
