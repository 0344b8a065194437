"""
The registry of the benchmarks, or *parts*, that `make bench` runs.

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
    "podnet": Part("The whole network of a pod", podnet.measure),
    "allocating": Part("Pools and allocations", allocation_cost.measure),
    "pools": Part("Many pools in the daemon", pool_costs.measure),
    "pausing": Part("The longest pause", stalls.measure),
    "history": Part("The history", history.measure),
    "backup": Part("Backup and restore", backups.measure),
    "calling": Part("gRPC beside HTTP", grpc.measure),
    "inside": Part("Inside the daemon", daemon_internals.measure),
    "ring": Part("The ring", ring.measure),
    "rushing": Part("Many pods at once", mass_start.measure),
    "outage": Part("After a power cut", outage.measure),
    "moving": Part("Addresses that move", transfers.measure),
    "dividing": Part("Blocks of addresses", blocks.measure),
    "claiming": Part("Claims of machines", claims.measure),
    "balancing": Part("A Service gets its address", services.measure),
    "failover": Part("A Service loses its node", failover.measure),
    "watching": Part("The load on the API server", api_load.measure),
    "noting": Part("A Node changes", node_changes.measure),
    "leading": Part("A new leader of the controller", many_pools.new_leader),
    "instances": Part("Many NetworkInstances", many_pools.more_instances),
    "weavepools": Part("Many WeavePools", many_pools.more_pools),
    "exhausting": Part("A full pool", exhaustion.measure),
    "gossiping": Part("Busy gossip", gossip_load.measure),
    "flood": Part("Under a flood of datagrams", flood.measure),
    "sealing": Part("Encryption", encryption.measure),
    "footprint": Part("Memory, processor and files", footprint.measure),
}
"""All benchmarks in running order, keyed by the name that `--only` accepts."""
