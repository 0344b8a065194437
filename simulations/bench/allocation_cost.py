"""
Measures how the cost of an allocation grows with the number of pools, ranges and allocations.

The benchmark calls the daemon's state machine, `Node`, directly, so sockets and disks are not included. In
the results, *live* allocations are those that already exist when the measurement starts.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from random import Random
from statistics import median
from time import perf_counter

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from simulations.bench.bench import Bench
from simulations.bench.results import Row, Table
from simulations.bench.timing import run_interleaved
from simulations.scale.members import resident_bytes
from weaveipam.config.pools import parse_pool
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.node.node import Node
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Persist, Reply
from weaveipam.core.protocol.records import Born, Identity, Leased, Owned, Record
from weaveipam.core.protocol.requests import Request
from weaveipam.core.protocol.requests.allocation import Allocate, Release, Want
from weaveipam.core.protocol.values import Allocation, Assigned, ClusterGenesis, Endpoint, Pool, RingId
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.daemon.lazy_imports import long_lived_objects

ROUNDS = 2000
MANY_POOLS = 1_000
MANY_LIVE = 1_000_000
"""The number of existing allocations in the case with many allocations."""
MANY_RANGES = 1_000
"""The number of separate ranges that the daemon owns in the case with a fragmented ring."""
GROWTH_MAX = 1.5
"""The maximum cost of an allocation in a large case, as a multiple of its cost in the smallest case."""

ME = Peer("n1", 1)


def pool(name: str, ranges: str) -> Pool:
    """Returns a pool with one range, from which every address can be allocated."""
    return parse_pool({"name": name, "ranges": ranges, "set_aside": False, "gateway": "none"})


def stored_allocations(count: int) -> Iterable[Leased]:
    """Yields the stored records of `count` pod allocations, which use the first addresses of the pool `p`."""
    for index in range(count):
        addresses = Range(0x0A00_0000 + index, 0x0A00_0001 + index)
        assigned = Assigned("p", Family.V4, addresses, 8, None)
        yield Leased(Allocation(f"cni/pods/{index:064x}/eth0", "default", (assigned,), durable=False))


def foreign_ranges(count: int) -> Iterable[Owned]:
    """Yields `count` small ranges that another daemon owns, each followed by a gap of the same size."""
    other = Peer("n2", 1)
    for index in range(count):
        start = 0x0A00_0000 + 128 * index
        yield Owned(RingId("default", Family.V4), Run(start, start + 64, Token(0, 1), other, other))


class SingleNode:
    """
    The state machine of a daemon that is the only member of its cluster, ready to allocate.

    Args:
        pools: The cluster's pools, which must include one named `p`.
        live: The number of allocations that already exist.
        owned: Additional records of range ownership to restore.
    """

    def __init__(self, pools: list[Pool], live: int, owned: Iterable[Owned] = ()) -> None:
        genesis = ClusterGenesis(bytes(16), (ME,), tuple(sorted(pools, key=lambda pool: pool.name)))
        stored: Iterable[Record] = chain((Identity(ME), Born(genesis)), owned, stored_allocations(live))
        # Shuffle the records, because real pod keys and addresses are not stored in order. Each encoded
        # record is keyed by a digest, so sorting them has that effect.
        records = sorted(map(codec.encode_record, stored))
        empty_bytes = resident_bytes()
        with long_lived_objects():
            decoded = map(codec.decode_record, records)
            self.node = Node.restore(ME, settings(), Random(1), decoded, 0.0)
        self.now = 0.0
        # Advance virtual time until the node is ready, which is when it replies to a request immediately.
        while not any(
            isinstance(effect, Reply) for effect in self.ask(Allocate("ready", wants=(Want(pools=("p",)),)))
        ):
            self.now = max(self.now + 0.01, self.node.wake_at)
            self.node.wake(self.now)
        self.memory_bytes = resident_bytes() - empty_bytes
        """The resident memory that the node and its allocations use."""

    def ask(self, request: Request) -> tuple[object, ...]:
        """Submits a request to the node, and returns the effects."""
        return self.node.request(1, request, self.now)

    def time_cycle(self) -> float:
        """Allocates and releases one address, and returns the seconds that both took."""
        began = perf_counter()
        allocate_effects = self.ask(Allocate("bench", wants=(Want(pools=("p",)),)))
        release_effects = self.ask(Release("bench"))
        took = perf_counter() - began
        assert any(isinstance(effect, Reply) for effect in allocate_effects)
        assert any(isinstance(effect, Persist) for effect in release_effects)
        self.now += 0.001
        if self.node.wake_at <= self.now:
            self.node.wake(self.now)
        return took


def settings() -> NodeSettings:
    """Returns the settings of a daemon that forms a single-node cluster."""
    return NodeSettings(
        endpoint=Endpoint("127.0.0.1", 1),
        join=(),
        seeds=(ME.name,),
        pools=(),
        gossip=GossipSettings.preset("lan"),
        allocation=AllocationSettings.preset("test"),
    )


def measure(bench: Bench) -> list[Table]:
    """Times an allocation and its release in each case, and measures the memory used per allocation."""
    others = [pool(f"q{index}", f"11.{index // 256}.{index % 256}.0/24") for index in range(MANY_POOLS - 1)]
    live = bench.scaled(MANY_LIVE)
    bench.progress(f"starting with {live:,} allocations")
    large = SingleNode([pool("p", "10.0.0.0/8")], live)
    cases = {
        "one pool, 100 live": SingleNode([pool("p", "10.0.0.0/8")], 100),
        f"{MANY_POOLS:,} pools": SingleNode([pool("p", "10.0.0.0/8"), *others], 100),
        f"{MANY_RANGES:,} ranges": SingleNode([pool("p", "10.0.0.0/15")], 0, foreign_ranges(MANY_RANGES)),
        "a pool of an IPv6 /32": SingleNode([pool("p", "fd00::/32")], 0),
        f"{live:,} live": large,
    }
    timings = run_interleaved({name: case.time_cycle for name, case in cases.items()}, bench.scaled(ROUNDS))
    medians = [median(samples) for samples in timings.values()]
    growth = [seconds / medians[0] for seconds in medians]
    rows = [
        Row(text="an allocation and its release", unit="s", values=medians),
        # The cost relative to the first column.
        Row(text="beside the first case", unit="x", values=growth, bar=GROWTH_MAX),
        Row(
            text="memory of each allocation",
            unit="B",
            values=[*[None] * (len(cases) - 1), large.memory_bytes / live],
        ),
    ]
    text = (
        "Median time in the daemon's state machine, without sockets or disk. In the case with"
        f" {MANY_RANGES:,} ranges, other daemons own the addresses between them. For comparison, Weave Net's"
        " allocator, written in Go, took 2 µs with one range and 5 ms with 1,000, on another machine."
    )
    return [Table(title="One allocation", text=text, columns=[*cases], rows=rows)]
