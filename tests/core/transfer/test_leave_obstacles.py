"""The obstacles to a leave, as messages for operators."""

from __future__ import annotations

from ring.address import Family, Range
from ring.ring import Peer
from weaveipam.core.protocol.values import Allocation, Assigned, ClusterGenesis, Pool, PoolRange, RingId
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.core.transfer.leave_obstacles import (
    SHOWN_MAX,
    explain_blocked_finish,
    explain_blocked_start,
    explain_blocked_transfer,
    obstacles,
    owned,
)

RING = RingId("default", Family.V4)
ME, OTHER = Peer("me", 1), Peer("other", 1)
POOL = Pool("blue", "default", (PoolRange(Family.V4, Range(0, 64), 26),))


class World:
    """A node that owns half of a pool."""

    def __init__(self) -> None:
        self.local = LocalState(ME, AllocationSettings())
        self.local.join_cluster(ClusterGenesis(bytes(16), (ME, OTHER), (POOL,)))
        ((_, self.mine),) = owned(self.local)

    def allocate(self, key: str, address: int, *, durable: bool) -> None:
        """Allocate an address to a key here."""
        assigned = Assigned("blue", Family.V4, Range(address, address + 1), 26, None)
        self.local.receive_allocation(Allocation(key, "default", (assigned,), durable))


def test_a_daemon_without_pods_can_leave() -> None:
    """A daemon can leave if its only addresses in use belong to durable allocations."""
    world = World()
    world.allocate("claim", world.mine.start, durable=True)

    assert ["", "", ""] == [
        why(world.local) for why in (explain_blocked_start, explain_blocked_transfer, explain_blocked_finish)
    ]
    assert [] == obstacles(world.local)


def test_pods_prevent_a_leave() -> None:
    """Pods prevent a leave, and the refusal lists them with their addresses, up to a limit."""
    world = World()
    for number in range(SHOWN_MAX + 2):
        world.allocate(f"pod{number}", world.mine.start + number, durable=False)

    assert "can release the allocations of pod" in explain_blocked_start(world.local)
    assert " and 2 more; drain this node first" in explain_blocked_start(world.local)
    assert SHOWN_MAX + 2 == len(obstacles(world.local))


def test_foreign_addresses_prevent_a_leave() -> None:
    """A key with a foreign address prevents a leave until it is released, whether or not it is durable."""
    world = World()
    theirs = next(run.start for run in world.local.rings[RING] if run.owner == OTHER)
    world.allocate("claim", theirs, durable=True)

    for why in (explain_blocked_start, explain_blocked_transfer, explain_blocked_finish):
        assert "another daemon owns: claim (" in why(world.local)
