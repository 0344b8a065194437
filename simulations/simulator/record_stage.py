"""
The operations that scenarios and random runs can perform on durable records and their disks.

Durable records are the durable keys and sticky names that must survive the loss of a disk. `RecordStage`
complements `Stage`, the general interface through which a scenario controls its cluster, and is available as
`SimulatedStage.records`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from random import Random

from simulations.simulator.facts import RecordKind
from simulations.simulator.faults import catalog
from simulations.simulator.faults.host_faults import FaultState, HostSnapshot
from simulations.simulator.faults.recoveries import salvage
from simulations.simulator.health import CHECK_S, HealthMonitor
from simulations.simulator.record_clients import RecordClient, RecordClients
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.views import addresses_of
from weaveipam.core.protocol.requests.conflicts import Conflicts, GetConflicts
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.replicas import inherited_from
from weaveipam.core.state.settings import AllocationSettings

RESPONSE_S = 30.0
"""Seconds for which a scenario waits for a response."""
RECOVERY_S = 240.0
"""Seconds within which a repaired cluster must be healthy."""
STEP_S = 0.05
"""Seconds between two checks for a response."""


class RecordStage:
    """
    Operations on durable records and disks. The `records` checker evaluates the responses.

    A host reboots when it loses its disk, which ends its pods. The clients of durable records survive.
    """

    def __init__(
        self, state: FaultState, rng: Random, run: Callable[[float], None], claim: Callable[[str, bool], None]
    ) -> None:
        """Starts the health monitor. `run` and `claim` are the `Stage` methods of those names."""
        self.monitor = HealthMonitor(state)
        self.clients = RecordClients(state, self.monitor)
        self._claim = claim
        self._state = state
        self._world = state.world
        self._first_settings: dict[str, NodeSettings] = {}
        """The settings that each host had before it was configured to only join."""
        self._rng = rng
        self._run = run
        self.snapshots: dict[str, list[tuple[float, HostSnapshot]]] = {}
        """The snapshots of each host with their times, oldest first."""
        self.monitor.start()

    # Clients

    def allocate(
        self, key: str, kind: RecordKind, at: str, address_of: str = "", ttl_s: int | None = None
    ) -> None:
        """
        Requests a new or existing key, and waits for the response.

        If `address_of` specifies another key, the request is for the address that the other key last had.
        """
        client = self.clients.by_key.get(key) or self.clients.add(key, kind, at)
        address = self.clients.by_key[address_of].addresses[0] if address_of else None
        self.clients.allocate(client, self._world.machines[at], address, ttl_s)
        self._wait(lambda: not client.is_busy, RESPONSE_S)

    def release(self, key: str, at: str) -> None:
        """Releases a key on one daemon, and waits for the response."""
        client = self.clients.by_key[key]
        self.clients.release(client, self._world.machines[at], everywhere=False)
        self._wait(lambda: not client.is_busy, RESPONSE_S)

    def repeat_all(self) -> None:
        """Repeats the request of each idle client that holds addresses, on its own node if possible."""
        for client in self.clients.by_key.values():
            machine = self.machine_for(client, self._world.machines[client.node])
            if client.is_held and client.kind != "volatile" and not client.is_busy and machine is not None:
                self.clients.allocate(client, machine)
        busy = [client for client in self.clients.by_key.values() if client.is_busy]
        self._wait(lambda: not any(client.is_busy for client in busy), RESPONSE_S)

    def machine_for(self, client: RecordClient, preferred: Machine) -> Machine | None:
        """Returns a running machine that can serve a client, or None. An ordinary key needs its own node."""
        running = self._world.running()
        if client.kind == "ordinary":
            return next((machine for machine in running if machine.name == client.node), None)
        return preferred if preferred in running else next(iter(running), None)

    # Disks

    def snapshot(self, name: str) -> None:
        """Takes a snapshot of a host's disk."""
        now, disk = self._world.now, self._world.machines[name].disk.snapshot()
        snapshot = HostSnapshot(disk, [], now if self.monitor.is_calm else None)
        self.snapshots.setdefault(name, []).append((now, snapshot))

    def restore(self, name: str, *, marked: bool, index: int = -1, isolated: bool = False) -> None:
        """
        Boots a host from a snapshot, by default its last. `marked` runs `weaveipam restored` first.

        Set `isolated` if the host can reach no other daemon.
        """
        at, snapshot = self.snapshots[name][index]
        machine = self._prepare(name, f"is restored from a snapshot of {at:.1f} s")
        self._state.roll_back(
            machine, snapshot, isolated=isolated, identity_rng=self._rng if marked else None
        )

    def replace_disk(self, name: str) -> None:
        """Boots a host with an empty disk. This also brings back a host that was lost and removed."""
        self._wipe(name)
        self.bring_back(name)

    def reinstall(self, *names: str) -> None:
        """Boots hosts at the same moment with empty disks, but with the settings that formed the cluster."""
        listen_s = AllocationSettings.preset(self._world.layout.preset).seeds_listen_s
        for name in names:
            self._wipe(name)
            machine, settings = self._world.machines[name], self._first_settings[name]
            machine.settings = replace(
                settings, allocation=replace(settings.allocation, seeds_listen_s=listen_s)
            )
        for name in names:
            self.bring_back(name)

    def _wipe(self, name: str) -> None:
        was_lost = name in self._state.gone
        machine = self._prepare(name, "is replaced")
        self._state.cut_power([machine])
        machine.disk.wipe()
        if not was_lost:
            self._world.report_lost_records(machine)
        self._world.has_lost_records = True

    def damage_disk(self, name: str, kinds: tuple[str, ...] | None = None) -> None:
        """Boots a host with a damaged store. `kinds` selects the records to corrupt, as in `salvage`."""
        machine = self._prepare(name, "is damaged")
        self._state.cut_power([machine])
        salvage(machine, self._rng, kinds)
        self._world.report_lost_records(machine, cause="damaged")
        self._state.restart_daemon(machine)

    def lose_host(self, name: str) -> None:
        """Powers off a host until `bring_back` or `replace_disk` is called."""
        self._state.lose([self._prepare(name, "is lost with its host")])

    def leave(self, name: str) -> None:
        """Makes a daemon leave, until `bring_back` or `replace_disk` is called. Clients follow their keys."""
        state, machine = self._state, self._prepare(name, "leaves with its host")
        state.tell_to_leave(machine)
        state.retired.add(name)
        self._wait(lambda: not machine.running, RESPONSE_S)
        for key in self.stranded_keys(name):  # as the daemon's refusal tells the operator
            if client := self.clients.by_key.get(key.partition(" of ")[0]):
                self.clients.discard(client, machine, key)
        self._wait(lambda: not machine.running, RECOVERY_S)
        self._claim(f"[stuck] {name} leaves a repaired cluster", not machine.running)
        state.tell_to_stay(machine)
        state.retired.discard(name)
        state.gone.add(name)
        self._wait(lambda: all(host.idle for host in self._world.running()), RESPONSE_S, STEP_S / 10)
        for client in self.clients.by_key.values():
            if client.node == name:
                # A key that is still labelled with its node goes back there when the node returns.
                found = [(host.name, it) for host, it in self.clients.find(client) if not inherited_from(it)]
                # A restored daemon can list the key too, with the addresses that it had before a release.
                current = [holder for holder, it in found if addresses_of(it) == client.addresses]
                client.node = next(iter(current or [holder for holder, _ in found]), name)
        self.repeat_all()

    def stranded_keys(self, name: str) -> list[str]:
        """Returns a daemon's keys in another node's `per_node` block, whose addresses it cannot reclaim."""
        machine = self._world.machines[name]
        if not (machine.running and machine.idle):
            return []
        conflicts, pools = machine.show(GetConflicts()), machine.show(GetPools())
        if not isinstance(conflicts, Conflicts) or not isinstance(pools, PoolList):
            return []
        divided = [part.range for use in pools.pools if use.pool.per_node for part in use.pool.ranges]
        return sorted({it.key for it in conflicts.foreign if any(part.meet(it.range) for part in divided)})

    def bring_back(self, name: str) -> None:
        """Boots a lost host with the disk that it has."""
        self._state.gone.discard(name)
        self._state.removed.discard(name)
        self._state.restart_daemon(self._world.machines[name])

    def _prepare(self, name: str, text: str) -> Machine:
        """Configures a host to join and never form a cluster, as the manual requires after disk loss."""
        machine = self._world.machines[name]
        self._state.observer.mark("disk", f"the disk of {name} {text}", [name])
        self._state.rebooted.add(name)
        machine.disk.free()
        join = tuple(host.settings.endpoint for host in self._world.machines.values() if host is not machine)
        self._first_settings.setdefault(name, machine.settings)
        machine.settings = replace(machine.settings, join=join, seeds=(), pools=())
        return machine

    # Recovery

    def remove_lost(self) -> None:
        """Starts the removal of all lost identities, unless a removal is already in progress."""
        state, world = self._state, self._world
        lost = self.monitor.unremoved()
        names = {peer.name for peer in lost}
        others = [machine.name for machine in world.running() if machine.name not in names]
        if others and lost and all(removal.done for removal in state.removals):
            members = [peer.name if peer.name in state.gone else str(peer) for peer in lost]
            state.remove(members, self._rng.choice(others), self._rng)

    def remove_host(self, name: str) -> bool:
        """Removes a lost host's daemon, and returns whether the removal completed in time."""
        return self._remove_until(lambda: all(peer.name != name for peer in self.monitor.unremoved()))

    def repair(self) -> None:
        """Ends all transient faults, and starts the daemons of all hosts that are not lost."""
        catalog.end(self._state)
        for machine in self._world.machines.values():
            self._state.restart_daemon(machine)

    def recover(self) -> bool:
        """
        Repairs the cluster, removes the lost identities, and waits until all earlier changes are replicated.

        Returns whether the cluster became healthy in time.
        """
        began = self._world.now
        self.repair()
        if len(self._world.running()) == 1:  # a single daemon has nowhere to replicate to
            return self._remove_until(lambda: not self.monitor.unremoved())
        return self._remove_until(lambda: self.monitor.replicated_until >= began)

    def _remove_until(self, condition: Callable[[], bool]) -> bool:
        """Removes lost identities until a condition holds, or reports a violation and returns False."""
        until, removals = self._world.now + RECOVERY_S, self._state.removals
        while self._world.now < until:
            self._run(CHECK_S)
            if condition() and all(removal.done for removal in removals):
                return True
            self.remove_lost()
        waiting = "".join(f"; a removal {removal.waiting_for}" for removal in removals if not removal.done)
        self._claim(f"[stuck] the repaired cluster recovers, but {self.monitor.problem}{waiting}", False)
        return False

    def finish(self) -> None:
        """Checks all records once more, and then releases them, so that the final checks find no leak."""
        if self.recover():
            self.repeat_all()
            self.recover()
        self._wait(self.clients.clean_up, RESPONSE_S, CHECK_S)

    def _wait(self, condition: Callable[[], bool], seconds: float, step_s: float = STEP_S) -> None:
        until = self._world.now + seconds
        while not condition() and self._world.now < until:
            self._run(step_s)
