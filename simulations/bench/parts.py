"""
The registry of the benchmarks that `make bench` runs.

To add a benchmark, write a module with a `measure` function, and list it in `PARTS`. The keys of `PARTS` also
identify the stored results, so they cannot be renamed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from simulations.bench import (
    allocation_cost,
    api_load,
    backups,
    blocks,
    claims,
    cni,
    daemon_internals,
    encryption,
    exhaustion,
    failover,
    flood,
    footprint,
    gossip_load,
    grpc,
    history,
    many_pools,
    mass_start,
    node_changes,
    outage,
    podnet,
    pool_costs,
    ring,
    services,
    stalls,
    transfers,
)
from simulations.bench.bench import Bench
from simulations.bench.results import Table

Measure: TypeAlias = Callable[[Bench], Sequence[Table]]
"""A function that runs a benchmark, typically for a minute or two, and returns its tables."""


@dataclass(frozen=True, slots=True)
class Part:
    """One benchmark."""

    title: str
    """A few words that describe what the benchmark measures."""
    measure: Measure


PARTS: Mapping[str, Part] = {
    "cni": Part("ADD and DEL", cni.measure),
    "podnet": Part("Pod network setup", podnet.measure),
    "allocating": Part("Cost of an allocation", allocation_cost.measure),
    "pools": Part("Many pools in the daemon", pool_costs.measure),
    "pausing": Part("Allocation stalls", stalls.measure),
    "history": Part("Allocation history", history.measure),
    "backup": Part("Backup and restore", backups.measure),
    "calling": Part("gRPC compared with HTTP", grpc.measure),
    "inside": Part("Daemon internals", daemon_internals.measure),
    "ring": Part("Ring operations", ring.measure),
    "rushing": Part("Mass pod start", mass_start.measure),
    "outage": Part("Power failure", outage.measure),
    "moving": Part("Address transfers", transfers.measure),
    "dividing": Part("Pool fragmentation", blocks.measure),
    "claiming": Part("Cluster API claims", claims.measure),
    "balancing": Part("LoadBalancer address assignment", services.measure),
    "failover": Part("LoadBalancer failover", failover.measure),
    "watching": Part("API server load", api_load.measure),
    "noting": Part("Node updates", node_changes.measure),
    "leading": Part("Controller leader change", many_pools.new_leader),
    "instances": Part("Many NetworkInstances", many_pools.more_instances),
    "weavepools": Part("Many WeavePools", many_pools.more_pools),
    "exhausting": Part("Pool exhaustion", exhaustion.measure),
    "gossiping": Part("ADD under gossip load", gossip_load.measure),
    "flood": Part("ADD during a datagram flood", flood.measure),
    "sealing": Part("Encryption", encryption.measure),
    "footprint": Part("Resource usage", footprint.measure),
}
"""All benchmarks in running order, keyed by the name that `--only` accepts."""
