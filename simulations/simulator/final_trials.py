"""
The trials at the end of a random run: operations that the cluster must complete within a deadline.

While random faults are active, almost any request may legitimately fail, so those faults cannot reveal a
cluster that is safe but stuck. The trials run after the faults and the clients have stopped, when nothing can
excuse a failure.

A trial runs only if the run had the corresponding fault. It drives the cluster through its `SimulatedStage`,
as a scenario does, and returns early if the cluster is too small or otherwise unsuitable. The checkers
evaluate the responses.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random

from ring.address import Family
from simulations.checkers.progress import decision_s
from simulations.simulator.facts import QuorumConnected, QuorumReachable
from simulations.simulator.faults import scaling
from simulations.simulator.faults.outages import ZONES
from simulations.simulator.faults.pool_changes import new_pool
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.workloads.clients import ClientBehaviour
from simulations.simulator.workloads.cluster_keys import NameClients
from simulations.simulator.workloads.gateways import gateways_of
from simulations.simulator.workloads.policies import RequestOptions
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.network import Quality
from weaveipam.core.protocol.requests import Response
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Want
from weaveipam.core.protocol.requests.pools import ChangePool, PoolChanged
from weaveipam.core.state.settings import AllocationSettings

LAST_RANGES = ("10.60.0.0/26", "10.60.1.0/26")
"""The ranges of the pool that `grow_with_quorum` creates and then widens."""
GATEWAY_S = 10.0
"""Seconds within which a daemon of a settled cluster reserves a gateway."""
SPREAD_S = 0.5
"""Seconds within which a decision reaches all connected members."""
REPLICATION_S = 10.0
"""Seconds within which a connected daemon replicates its records."""
REMOVAL_S = 120.0
"""Seconds within which a removal must complete."""
ROUND_TRIPS_S = {"test": (0.1, 0.4), "lan": (0.4, 1.0, 2.0)}
"""The round-trip times to try, by preset. With longer ones, daemons would rightly declare each other dead."""
SMALL_PAGE_TRIPS = 60
"""
The additional round trips of a ballot in runs with tiny pages of name records. Each page takes a round trip,
and a ballot can fetch a dozen pages from each elector in each of its rounds.
"""
BUSY_S = 1.5
"""Seconds for which a daemon is paused, so that it misses the creation of a pool."""
NOTICE_CHECKS = 3
"""The time that electors get to adapt to zones or an announced scale-down, in units of `member_check_s`."""


def reserve_gateways(stage: SimulatedStage, rng: Random) -> None:
    """Specifies a new gateway in each pool at one daemon, which must reserve it unless a key has it."""
    world = stage.world
    if stage.fault_state.gone or world.has_lost_records or world.departed or not world.running():
        return  # the gateway's owner may never respond
    for pool in stage.clients.client_pools():
        gateways = gateways_of(pool, rng.random())
        options = RequestOptions(pool.network, (Want(pools=(pool.name,)),), gateways=gateways)
        client = stage.clients.add_with_options(rng.choice(world.running()), options)
        stage.run(GATEWAY_S)
        if client.size and gateways.named:
            is_taken = any(
                _has_address(machine, pool.network, *gateways.named[0]) for machine in world.running()
            )
            stage.claim(f"the gateway of pool {pool.name} is reserved", is_taken)


def _has_address(machine: Machine, network: str, family: Family, address: int) -> bool:
    """Returns whether a daemon has allocated an address, or cannot be asked at the moment."""
    listing = machine.show(GetAllocations()) if machine.idle else None
    if not isinstance(listing, Allocations):
        return True
    ranges = (part for allocation in listing.allocations for part in allocation.ranges)
    return any(ring == (network, family) and address in addresses for ring, addresses in ranges)


def grow_with_quorum(stage: SimulatedStage, rng: Random) -> None:
    """
    Checks that a quorum can create a pool, admit a member and serve a name while other members are down.

    The trial then removes the new member together with all lost members, and requests the name again.
    """
    world = stage.world
    names = [machine.name for machine in world.running()]
    stage.expect_majority()
    for count in range(len(LAST_RANGES)):
        stage.set_pool("last", LAST_RANGES[: count + 1], rng.choice(names))
        stage.run(SPREAD_S)
    (new,) = stage.join(1)
    for at in (new, rng.choice(names), new):
        stage.use_name("last", at, "last")
    world.emit(QuorumConnected(world.now, begins=False))
    stage.fault_state.count("served-by-majority")
    stage.fault_state.never_removed.clear()
    stage.lose(new)
    lost = sorted(stage.fault_state.gone - stage.fault_state.removed)
    stage.claim("all lost daemons can be removed", stage.remove(lost, rng.choice(names), REMOVAL_S))
    stage.use_name("last", rng.choice(names), "last")
    stage.recall_names()


def use_new_pool(stage: SimulatedStage, rng: Random) -> None:
    """Creates a pool on one daemon while another is paused, and immediately uses it on the paused daemon."""
    world = stage.world
    if len(world.running()) < len(ZONES):
        return
    stage.run(BUSY_S)  # let the cluster's pending requests finish, because the pause would make them late
    first, paused_machine = rng.sample(world.running(), 2)
    waiting = [True]

    def use(response: Response | None) -> None:
        if isinstance(response, PoolChanged):
            stage.fault_state.count("used-new-pool")
            stage.clients.add_with_options(paused_machine, RequestOptions(wants=(Want(pools=("fresh",)),)))
        waiting.clear()

    _expect_reachable(stage, 0.0)
    paused_machine.pause()
    world.timeline.after(BUSY_S, paused_machine.resume)
    stage.fault_state.change_pool(first, new_pool(world, "fresh", "10.61.0.0/28"), use)
    stage.wait(lambda: not waiting and not paused_machine.paused, decision_s(0.0))
    stage.run(BUSY_S)
    world.emit(QuorumReachable(world.now, begins=False))


def delete_unknown_pool(stage: SimulatedStage, rng: Random) -> None:
    """
    Creates a pool while one daemon is isolated, and then asks the isolated daemon to delete the pool.

    That daemon does not know the pool, but must not conclude that it is already deleted.
    """
    world, state = stage.world, stage.fault_state
    if len(world.running()) < len(ZONES):
        return
    stage.run(BUSY_S)  # let the cluster's pending requests finish before the partition starts
    outdated, *others = rng.sample(world.running(), len(world.running()))
    names, changes_before = [machine.name for machine in others], state.changes_in_progress
    world.network.cut([outdated.name], names)
    world.network.cut(names, [outdated.name])
    for machine, change in (
        (others[0], new_pool(world, "missed", "10.66.0.0/28")),
        (outdated, ChangePool("missed", None, None, wait_s=BUSY_S)),
    ):
        state.change_pool(machine, change)
        stage.wait(lambda: state.changes_in_progress <= changes_before, 2 * decision_s(0.0))
    stage.settle()


def propose_concurrently(stage: SimulatedStage, rng: Random) -> None:
    """Makes all daemons propose a decision concurrently, on a network with long round trips."""
    round_trip_s = rng.choice(ROUND_TRIPS_S[stage.world.layout.preset])
    stage.world.network.quality = Quality(delay_s=round_trip_s / 2)
    _propose_everywhere(stage, "rival", 62, round_trip_s)
    stage.world.network.quality = Quality()
    stage.fault_state.count("competed")
    stage.settle()


def lose_zone(stage: SimulatedStage, rng: Random) -> None:
    """Powers off one zone and checks that the others can make decisions, if the zones are of similar size."""
    world = stage.world
    zones = [[host for host in world.running() if world.zones.get(host.name) == zone] for zone in ZONES]
    sizes = [len(zone) for zone in zones]
    if sum(sizes) < len(world.running()) or max(sizes) - min(sizes) > 1 or not min(sizes):
        return
    stage.run(NOTICE_CHECKS * world.allocation.member_check_s)
    victims = [machine.name for machine in rng.choice(zones)]
    stage.power_cut(*victims)
    _propose_everywhere(stage, "zone", 63, 0.0)
    stage.fault_state.count("served-without-zone")
    stage.settle()


def shrink_and_grow(stage: SimulatedStage, rng: Random) -> None:
    """Announces a scale-down to a random size. The survivors must then make decisions and admit a member."""
    world = stage.world
    running = world.running()
    if len(running) < 2:  # noqa: PLR2004 - one goes, and one stays
        return
    departing = rng.sample(running, rng.randint(1, len(running) - 1))
    scaling.announce(stage.fault_state, departing, rng.choice(scaling.ANNOUNCEMENTS))
    stage.run(NOTICE_CHECKS * world.allocation.member_check_s)
    stage.lose(*(machine.name for machine in departing))
    _propose_everywhere(stage, "small", 64, 0.0)
    # Restore the default `sync_wait`. Runs with snapshots use a much longer one, with which the new daemon
    # would wait until gossip has detected the lost members.
    default_s = AllocationSettings.preset(world.layout.preset).sync_wait_s
    world.allocation = replace(world.allocation, sync_wait_s=default_s)
    (new,) = stage.join(1)
    is_admitted = stage.wait(lambda: bool(world.machines[new].reports["admitted"]), decision_s(0.0))
    stage.claim("a new daemon is admitted after an announced scale-down", is_admitted)
    stage.fault_state.count("served-after-scale-down")


def lose_disk(stage: SimulatedStage, rng: Random) -> None:
    """Creates each kind of durable record on one daemon, and loses its host right after the last response."""
    world, state = stage.world, stage.fault_state
    if len(world.running()) < 2 or state.gone - state.removed or world.has_lost_records:  # noqa: PLR2004 - one stays
        return
    lost, other = rng.sample(world.running(), 2)
    stage.expect_healthy_disks()
    stage.set_pool("records", ["10.65.0.0/27"], other.name)
    stage.run(SPREAD_S)
    stage.clients.add(lost, ClientBehaviour(durable=1.0), "records")
    stage.use_name("record", lost.name, "records")
    stage.run(REPLICATION_S)
    stage.observer.observe(replicated=True)
    has_address = NameClients(stage.clients, rng).request_durable_key("record", lost, "records")
    stage.claim("a durable cluster-wide key is allocated", stage.wait(has_address, REPLICATION_S, 0.001))
    stage.lose(lost.name)
    stage.claim("the lost daemon can be removed", stage.remove([lost.name], other.name, REMOVAL_S))
    stage.settle()
    stage.observer.observe(replicated=True)
    stage.use_name("record", other.name, "records")
    state.count("survived-lost-disk")


def _expect_reachable(stage: SimulatedStage, round_trip_s: float) -> float:
    """Tells the checkers that consensus must now make progress. Returns the seconds for each decision."""
    stage.expect_healthy_disks()
    world = stage.world
    page_trips = SMALL_PAGE_TRIPS if world.has_small_pages else 0
    world.emit(QuorumReachable(world.now, round_trip_s, page_trips=page_trips))
    return decision_s(round_trip_s, page_trips)


def _propose_everywhere(stage: SimulatedStage, prefix: str, octet: int, round_trip_s: float) -> None:
    """
    Asks each running daemon to create a pool, and waits for all responses.

    The pools are named `PREFIX-INDEX`, and their ranges are `10.OCTET.INDEX.0/29`.
    """
    world, changes_before = stage.world, stage.fault_state.changes_in_progress
    machines: Sequence[Machine] = world.running()
    wait_s = len(machines) * _expect_reachable(stage, round_trip_s)
    for index, machine in enumerate(machines):
        change = new_pool(world, f"{prefix}-{index}", f"10.{octet}.{index}.0/29")
        stage.fault_state.change_pool(machine, replace(change, wait_s=wait_s))
    stage.wait(
        lambda: stage.fault_state.changes_in_progress <= changes_before or bool(stage.checkers.violations),
        wait_s,
    )
    world.emit(QuorumReachable(world.now, begins=False))


TRIALS: dict[str, Callable[[SimulatedStage, Random], None]] = {
    "new-pools": use_new_pool,
    "pools": delete_unknown_pool,
    "far": propose_concurrently,
    "zones": lose_zone,
    "scale-down": shrink_and_grow,
    "remove": lose_disk,
}
"""The trials in the order in which they run, by the name of the fault that enables each one."""
