"""
Random runs in which a host boots from an old disk, and reaches no peer.

Other runs cannot check the boot reserve without excuses, because their pools run out. These have a pool of at
least the recommended size, which never does, and all daemons have their default settings:

1. Sometimes a host reboots in a network partition, and must start a full node's pods.
2. A snapshot of one host's disk is taken. That host then serves machines, and a peer borrows many addresses.
3. The host is restored from the snapshot, or is lost and removed, after which a peer borrows again.
4. The host boots in a partition. It must start a full node's pods again, while all other clients continue.

Transient faults occur between these steps. The `uniqueness` and `records` checkers find any duplicate IP.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from random import Random

from simulations.simulator.facts import ReturnedAlone
from simulations.simulator.faults.recoveries import is_witnessed
from simulations.simulator.record_runs import WITNESS_S, RecordWorkload, inject_faults
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.workloads.clients import ClientBehaviour
from weaveipam.core.protocol.name_pools import is_name_pool
from weaveipam.core.protocol.requests.pools import GetPools, PoolList

NODE_PODS = 110
"""The kubelet's default limit, which a host must reach after a boot in a partition."""
ADDRESSES_PER_NODE_MIN = 256
"""The recommended size of a pool."""
BORROWED_MAX = 600
"""The most pods that start on a peer at once."""
MARGIN = 48
"""The addresses that those pods leave for all other clients."""
REBOOT_CHANCE = 0.25
"""The probability that a run begins with an ordinary reboot."""
HEADROOM_S = 10.0
"""Seconds in which a new member gathers its headroom."""
LOSSES = ("rolled-back", "removed")
"""The ways in which a disk becomes old."""


def start_cluster(stage: SimulatedStage, seed: str, nodes: int) -> RecordWorkload:
    """Forms a cluster, lets it gather its headroom, and starts its clients."""
    stage.form(nodes)
    stage.phases.begin_scenario(is_scripted=False)
    stage.fault_state.seeds = tuple(stage.names[: stage.world.layout.seeds])
    stage.run(HEADROOM_S)
    stage.clients.load(ClientBehaviour(adds_per_s=0.5, hold_s=6.0))
    workload = RecordWorkload(stage, Random(f"{seed}/record-clients"))
    workload.start()
    return workload


def play(stage: SimulatedStage, seed: str, nodes: int, fault_names: Sequence[str], loss: str) -> None:
    """Executes and checks a run with the given transient faults, and one of the `LOSSES`."""
    rng, records = Random(f"{seed}/old-disk"), stage.records
    workload = start_cluster(stage, seed, nodes)

    if rng.random() < REBOOT_CHANCE:
        rebooted = rng.choice(stage.names)
        stage.power_cut(rebooted)
        _boot_alone(stage, rebooted, lambda: stage.start(rebooted), rng)
    if records.recover() and _boot_from_old_disk(stage, seed, fault_names, loss, rng) and records.recover():
        records.repeat_all()
        workload.is_stopped = True
        stage.judge()


def _boot_from_old_disk(
    stage: SimulatedStage, seed: str, fault_names: Sequence[str], loss: str, rng: Random
) -> bool:
    """Executes the steps from the snapshot on. Returns False if the cluster did not recover in between."""
    records, world = stage.records, stage.world
    victim, peer = rng.sample(stage.names, 2)
    records.snapshot(victim)
    for number in range(rng.randint(0, 8)):
        records.allocate(f"machine-{number}", "ordinary", victim)
    inject_faults(stage, seed, fault_names, rng, rng.uniform(1.0, 6.0))
    if not records.recover():
        return False
    if loss == "removed":
        records.lose_host(victim)
        if not records.remove_host(victim):
            return False
        stage.run(rng.choice((0.0, 1.1 * world.allocation.cooldown_s)))
    spare = _spare_addresses(stage, peer)
    stage.burst(rng.choice((spare, rng.randint(0, spare))), [peer])
    if loss == "removed":
        world.emit(ReturnedAlone(world.now, victim))
        _boot_alone(stage, victim, lambda: records.bring_back(victim), rng, may_notice=True)
        return True
    # Once the partition has healed, only a witness can tell the daemon that its disk is old.
    is_detectable = stage.wait(lambda: is_witnessed(world, world.machines[victim], 1), WITNESS_S, 0.05)
    restore = partial(records.restore, victim, marked=not is_detectable, isolated=True)
    _boot_alone(stage, victim, restore, rng, may_notice=True)
    return True


def _spare_addresses(stage: SimulatedStage, peer: str) -> int:
    """Returns how many pods a peer can start without a quarantined address, or another boot reserve."""
    stage.wait(lambda: all(machine.idle for machine in stage.world.running()), WITNESS_S, 0.001)
    spare = 0
    for machine in stage.world.running():
        pools = machine.show(GetPools())
        assert isinstance(pools, PoolList)
        for use in (use for use in pools.pools if not is_name_pool(use.pool)):
            spare += use.free - use.quarantined - (0 if machine.name == peer else use.boot_reserve)
    return max(0, min(BORROWED_MAX, spare - MARGIN))


def _boot_alone(
    stage: SimulatedStage, name: str, boot: Callable[[], None], rng: Random, *, may_notice: bool = False
) -> None:
    """
    Calls `boot` while a host is isolated, starts a full node's pods there, and heals the partition.

    With `may_notice`, a mark on the disk or a packet in flight can tell the daemon that its disk is old. Its
    new identity then owns no addresses, and so starts no pods.
    """
    machine = stage.world.machines[name]
    identity = machine.identity
    stage.split([name], [other for other in stage.names if other != name])
    stage.clients.cordoned.add(name)
    boot()
    stage.run(stage.world.allocation.sync_wait_s + rng.uniform(0.5, 3.0))
    if rng.random() < 1 / 4:  # a restart of only the daemon must not make it trust its disk
        stage.kill(name)
        stage.start(name)
        stage.run(stage.world.allocation.sync_wait_s + 0.5)
    if machine.identity == identity or not may_notice:
        started = stage.burst(NODE_PODS, [name])
        stage.claim(f"{name} starts {NODE_PODS} pods on its own, but started {started}", started == NODE_PODS)
    stage.run(rng.uniform(0.0, 5.0))
    stage.heal()
    stage.run(rng.uniform(0.0, 5.0))
    stage.release([name])
    stage.clients.cordoned.discard(name)
