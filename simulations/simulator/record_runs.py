"""
Random runs that test durable records by repeatedly losing one disk.

*Durable records* are the keys and sticky names that daemons replicate, so that they survive the loss of a
disk. In other random runs the faults never pause, so few records are certain to be replicated when a disk is
lost, and the checkers must excuse most losses. These runs proceed in rounds instead:

1. Transient faults occur, such as partitions and crashes.
2. The cluster usually gets time to recover and to replicate its records.
3. One disk is lost, or a member leaves.
4. An operator removes the lost daemon identity, sometimes during further transient faults.
5. A host that was removed or has left returns, or stays away for the next round.

Clients allocate, repeat and release their records throughout, and change their TTLs. Snapshots are taken
throughout too. Most bugs need two losses that affect one record, so the next victim is often the previous
one, or its heir.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from simulations.simulator.facts import RecordKind
from simulations.simulator.faults import catalog
from simulations.simulator.faults.recoveries import is_witnessed
from simulations.simulator.record_clients import RecordClient
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.workloads.clients import ClientBehaviour
from simulations.simulator.world.machine import Machine

TRANSIENT = frozenset(
    {"loss", "delay", "late", "duplicate", "corrupt", "reset", "narrow", "partition", "one-link", "slow-link"}
    | {"drift", "crash", "stop", "mortality", "power-cut", "pause", "slow-machine", "disk-full", "slow-disk"}
)
"""The faults that these runs can have. None of them loses a disk, and all of them can be repaired."""
LOSSES = ("replaced", "damaged", "rolled-back", "restored", "restored", "removed", "removed", "left")
"""
The ways in which a disk can be lost.

`restored` and `rolled-back` both restore a snapshot, with and without running `weaveipam restored`. `removed`
loses the whole host, which returns after its daemon has been removed. With `left`, the daemon hands over its
records first.
"""
LOSSES_MIN = 5
"""The losses in a short run. Forming and checking a cluster takes about as long as one of them."""
RELATED_CHANCE = 0.6
"""The probability that the victim has records which the previous loss has affected."""
AWAY_CHANCE = 0.5
"""The probability that a host stays away for another round, if the others can survive a loss."""
SNAPSHOT_S = 3.0
"""The mean time between two snapshots of all disks."""
KINDS: tuple[RecordKind, ...] = ("ordinary", "ordinary", "cluster", "sticky")
"""The kinds of record that new clients choose from. Ordinary keys are twice as likely."""
CLIENTS_MAX = 32
"""The most clients in one run."""
TTL_CHANCE = 0.3
"""The probability that a request sets a new TTL. Only ordinary keys can have one."""
TTL_RANGE_S = 86_400, 30 * 86_400
"""The bounds of the requested TTLs, which are long enough that no key expires."""
REQUESTS_PER_S = (1.0, 4.0, 10.0)
"""The possible request rates of a run."""
OUTAGE_CHANCE, RESTART_CHANCE = 0.4, 0.15
"""The probabilities that one host is down, or restarts its daemon, during a period of faults."""
RECOVERY_CHANCE = 0.8
"""The probability that the cluster can recover from the faults before a disk is lost."""
SYNC_WAIT_S = 30.0
"""Seconds for which a restarted daemon waits for other members. No period of faults is as long."""
WITNESSES_MAX = 2
"""
The number of peers that must be able to detect a rollback, if the cluster has that many.

If the operator restores a snapshot without running `weaveipam restored`, the daemon can learn only from these
peers that its disk is outdated.
"""
WITNESS_S = 10.0
"""Seconds to wait for those peers. After that, the operator runs `weaveipam restored` instead."""


def play(stage: SimulatedStage, seed: str, nodes: int, fault_names: Sequence[str], losses: list[str]) -> None:
    """Executes and checks a run with the given transient faults. Each disk loss is described in `losses`."""
    stage.fault_state.wait_for_members(SYNC_WAIT_S)
    stage.form(nodes)
    stage.phases.begin_scenario(is_scripted=False)
    stage.fault_state.seeds = tuple(stage.names[: stage.world.layout.seeds])
    stage.clients.load(ClientBehaviour(adds_per_s=0.5, hold_s=6.0))
    workload = RecordWorkload(stage, Random(f"{seed}/record-clients"))
    rounds = _Rounds(stage, seed, fault_names)
    workload.start()
    is_healthy = stage.records.recover()
    rounds.take_snapshots()
    while is_healthy and not stage.checkers.violations:
        if len(losses) >= LOSSES_MIN and stage.world.now >= stage.seconds:
            break
        is_healthy = rounds.play(losses)
    rounds.bring_back(sorted(stage.fault_state.gone), losses)
    workload.is_stopped = True
    if is_healthy:
        stage.judge()


class RecordWorkload:
    """Sends random requests for durable records."""

    def __init__(self, stage: SimulatedStage, rng: Random) -> None:
        self.is_stopped = False
        self._stage = stage
        self._clients = stage.records.clients
        self._rng = rng
        self._rate = rng.choice(REQUESTS_PER_S)

    def start(self) -> None:
        """Sends a request now, and more at random intervals until `is_stopped` is set."""
        world, rng = self._stage.world, self._rng
        if self.is_stopped:
            return
        if world.running():
            clients, machine = list(self._clients.by_key.values()), rng.choice(world.running())
            # The more clients exist, the less likely is a new one.
            if rng.randrange(CLIENTS_MAX) >= len(clients):
                kind = rng.choice(KINDS)
                self._send_request(
                    self._clients.add(f"{kind}-{len(clients) + 1}", kind, machine.name), machine
                )
            elif not (client := rng.choice(clients)).is_busy:
                self._send_request(client, machine)
        # Requests to a cluster that only waits for its replication would take most of the run's CPU time.
        rate = self._rate if self._stage.records.monitor.problem else min(REQUESTS_PER_S)
        world.timeline.after(rng.expovariate(rate), self.start)

    def _send_request(self, client: RecordClient, preferred: Machine) -> None:
        """Releases, repeats or newly requests a client's record, depending on its state and on chance."""
        rng, machine = self._rng, self._stage.records.machine_for(client, preferred)
        if machine is None:
            return
        ttl_s = rng.randint(*TTL_RANGE_S) if client.kind == "ordinary" and rng.random() < TTL_CHANCE else None
        if client.is_releasing or (client.is_held and rng.random() < 1 / 3):
            self._release(client, machine)
        elif client.is_held:
            self._clients.allocate(client, machine, ttl_s=ttl_s)
        elif self._stage.world.now >= client.may_allocate_at and (
            not client.addresses or rng.random() < 1 / 2
        ):
            # Requesting another key's address quickly reveals if that address has wrongly become free.
            other = rng.choice(list(self._clients.by_key.values()))
            is_static = other.addresses and rng.random() < 1 / 2
            self._clients.allocate(client, machine, other.addresses[0] if is_static else None, ttl_s)

    def _release(self, client: RecordClient, machine: Machine) -> None:
        if client.kind == "ordinary":
            self._clients.release(client, machine, everywhere=False)
            return
        # While a member is down, only the daemon that has the record can confirm its release.
        matches = self._clients.find(client)
        is_settled = not self._stage.records.monitor.unremoved() and not self._stage.fault_state.gone
        if len(matches) == 1 and is_settled and self._rng.random() < 1 / 2:
            self._clients.release(client, matches[0][0], everywhere=False)
        elif client.kind == "sticky" and not matches and (owner := self._clients.name_owner(client)):
            # The owner's daemon may have lost the name together with its disk.
            self._clients.release(client, owner, everywhere=False)
        else:
            self._clients.release(client, machine, everywhere=True)


class _Rounds:
    """Executes the rounds of one run."""

    def __init__(self, stage: SimulatedStage, seed: str, fault_names: Sequence[str]) -> None:
        self._stage = stage
        self._records = stage.records
        self._state = stage.fault_state
        self._seed = seed
        self._faults = fault_names
        self._rng = Random(f"{seed}/record-rounds")
        self._previous_victim = ""

    def take_snapshots(self) -> None:
        """Takes a snapshot of each running host's disk now, and more at random intervals."""
        for machine in self._stage.world.running():
            self._records.snapshot(machine.name)
        self._stage.world.timeline.after(self._rng.expovariate(1 / SNAPSHOT_S), self.take_snapshots)

    def play(self, losses: list[str]) -> bool:
        """Executes one round in a healthy cluster, and returns whether the cluster is healthy again."""
        rng, records = self._rng, self._records
        victim, loss = self._choose_victim(), rng.choice(LOSSES)
        self._inject_faults(rng.uniform(1.0, 6.0), may_restart=True)
        if rng.random() < RECOVERY_CHANCE and not records.recover():
            return False
        if loss == "rolled-back" and not self._stage.wait(
            lambda: self._is_detectable(victim), WITNESS_S, 0.05
        ):
            loss = "restored"
        losses.append(f"{victim.name} {loss} at {self._stage.world.now:.1f} s")
        self._lose(victim.name, loss)
        if rng.random() < 1 / 2:
            self._stage.run(rng.uniform(0.0, 6.0))
        else:
            self._inject_faults(rng.uniform(1.0, 4.0))
            records.remove_lost()
            self._inject_faults(rng.uniform(1.0, 4.0))
        if loss == "removed" and not records.remove_host(victim.name):
            return False
        may_stay_away = len(self._stage.names) - len(self._state.gone) > 1
        gone = sorted(self._state.gone)
        self.bring_back([name for name in gone if not may_stay_away or rng.random() >= AWAY_CHANCE], losses)
        if not records.recover():
            return False
        records.repeat_all()
        return True

    def _choose_victim(self) -> Machine:
        running, previous = self._stage.world.running(), self._previous_victim
        clients = (each for each in self._records.clients.by_key.values() if each.node == previous)
        related = [
            machine
            for client in clients
            if client.kind == "ordinary"
            for machine, _ in self._records.clients.find(client)
        ]
        victim = self._rng.choice(related if related and self._rng.random() < RELATED_CHANCE else running)
        self._previous_victim = victim.name
        return victim

    def _is_detectable(self, victim: Machine) -> bool:
        """Returns whether the other daemons would detect a rollback of the victim's disk."""
        world = self._stage.world
        witnesses = min(WITNESSES_MAX, len(world.running()) - 1)
        return self._records.monitor.is_healthy and is_witnessed(world, victim, witnesses)

    def _lose(self, name: str, loss: str) -> None:
        if loss == "replaced":
            self._records.replace_disk(name)
        elif loss == "damaged":
            self._records.damage_disk(name)
        elif loss == "removed":
            self._records.lose_host(name)
        elif loss == "left":
            self._records.leave(name)
        else:
            count = len(self._records.snapshots[name])
            age = self._rng.randint(1, min(count, self._rng.choice((5, 15, count))))
            self._records.restore(name, marked=loss == "restored", index=-age)

    def bring_back(self, names: Sequence[str], losses: list[str]) -> None:
        """Boots hosts that were removed or have left, each with its old disk or an empty one."""
        for name in names:
            self._stage.run(self._rng.uniform(0.0, 4.0))
            self._state.count("returned")
            if self._rng.random() < 1 / 2:
                losses[-1] += f" and {name} back with its disk"
                self._records.bring_back(name)
            else:
                losses[-1] += f" and {name} back with an empty disk"
                self._records.replace_disk(name)

    def _inject_faults(self, seconds: float, *, may_restart: bool = False) -> None:
        inject_faults(self._stage, self._seed, self._faults, self._rng, seconds, may_restart=may_restart)


def inject_faults(
    stage: SimulatedStage,
    seed: str,
    fault_names: Sequence[str],
    rng: Random,
    seconds: float,
    *,
    may_restart: bool = False,
) -> None:
    """Injects transient faults for a number of seconds, and then repairs them."""
    state, world, records = stage.fault_state, stage.world, stage.records
    state.until = world.now + seconds
    catalog.begin(fault_names, state, f"{seed}/{state.phase}")
    machine = rng.choice([host for name, host in world.machines.items() if name not in state.gone])
    if rng.random() < OUTAGE_CHANCE:
        state.observer.mark("power-cut", "power failure", [machine.name], seconds)
        state.keep_off([machine], seconds)
    elif may_restart and rng.random() < RESTART_CHANCE:
        state.observer.mark("stop", f"{machine.name} restarts its daemon", [machine.name])
        machine.stop()
        state.restart_daemon(machine)
    records.monitor.is_disturbed = True
    stage.run(seconds)
    records.monitor.is_disturbed = False
    state.phase += 1
    records.repair()
