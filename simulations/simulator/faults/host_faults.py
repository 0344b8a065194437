"""
The state that all faults share, and the operations on hosts and daemons that faults are built from.

Faults run concurrently, so they must know what the others have done. For example, a daemon that has crashed
is restarted, unless another fault has powered off its host. `FaultState` tracks these conditions:

- A machine is *lost* if it is powered off with no plan to boot it again. Its daemon remains a member of the
  cluster until an operator *removes* it.
- A daemon *leaves* if it hands over its addresses and exits voluntarily.
- A daemon is *cordoned* if it has been warned that its host may be shut down soon.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import NamedTuple

from ring.ring import Peer
from simulations.simulator.facts import PowerLost, RemovalRequested
from simulations.simulator.faults.pool_changes import pool_of_block
from simulations.simulator.faults.recoveries import mark_restored
from simulations.simulator.faults.removal import Removal
from simulations.simulator.observer import Observer
from simulations.simulator.workloads.clients import Client, Clients
from simulations.simulator.workloads.stateful import StatefulSets
from simulations.simulator.world.disk import Snapshot
from simulations.simulator.world.machine import Machine, MemorySnapshot, RequestResult
from simulations.simulator.world.world import ResponseCallback, World
from weaveipam.core.protocol.requests import Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.requests.membership import Leave, Stay
from weaveipam.core.protocol.requests.pools import ChangeNetwork, ChangePool, NetworkChanged, PoolChanged
from weaveipam.core.protocol.requests.settings import SetCordoned
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import DEFAULT_NETWORK

LEAVE_S = 0.5
"""Seconds until a daemon that has not left yet is asked to leave again."""
CORDON_S = 1.0
"""Seconds until a daemon is told again that it is cordoned, because a restart clears the cordon."""
RETURN_S = 3.0
"""The mean time between the removal of a lost machine and its return, if it returns."""
RETURN_WAIT_S = 86_400.0
"""Seconds for which a returned daemon waits for other members, if the run may use up its boot reserve."""
SYNC_WAIT_S = 120.0
"""Seconds for which a restarted daemon waits for other members in runs that restore snapshots."""


class HostSnapshot(NamedTuple):
    """A snapshot of a host: its disk, and the clients that held addresses there."""

    disk: Snapshot
    clients: list[Client]
    calm_at: float | None = None
    """See `RecordsLost.calm_at`."""
    memory: MemorySnapshot | None = None


@dataclass(slots=True)
class FaultState:
    """Tracks which machines are down, lost or leaving, and performs the actions of faults and operators."""

    world: World
    clients: Clients
    observer: Observer
    until: float
    """The virtual time after which no new faults start."""
    seeds: Sequence[str] = ()
    """The names of the daemons that form the cluster. The first of them never loses its disk."""
    downtime_s: float = 1.0
    """The mean time until a daemon that has exited is restarted."""
    gone: set[str] = field(default_factory=set)
    """The lost machines, which must not be restarted."""
    removed: set[str] = field(default_factory=set)
    """The lost machines whose daemons have been removed."""
    never_removed: set[str] = field(default_factory=set)
    """The lost machines that no operator removes."""
    removals: list[Removal] = field(default_factory=list)
    """All removals that operators have started."""
    powered_off: set[str] = field(default_factory=set)
    """The machines that have lost power and have not booted since."""
    no_partition_until: float = 0.0
    """The virtual time before which no partition may start."""
    changes_in_progress: int = 0
    """The number of pool and network changes that are in progress."""
    retired: set[str] = field(default_factory=set)
    """The machines whose daemons were told to leave permanently, and must not be restarted."""
    leave_requests: dict[str, Peer] = field(default_factory=dict)
    """The identity that has been told to leave, by machine name."""
    cordons: dict[str, bool] = field(default_factory=dict)
    """
    The machines whose daemons are cordoned, each with whether the host may stay in the cluster after all.
    """
    counts: dict[str, int] = field(default_factory=dict)
    """How often the faults caused each rare situation that `landmarks` lists, by its name."""
    powered_off_until: dict[str, float] = field(default_factory=dict)
    """The time until which each machine stays powered off, by machine name."""
    phase: int = 0
    """The number of the current period of faults. Incrementing it stops all recurring faults permanently."""
    rebooted: set[str] = field(default_factory=set)
    """
    The machines that were rebooted when they lost their disk, so that none of their old pods is running.
    """
    stateful: StatefulSets = field(init=False)
    """The simulated StatefulSets, which several faults share."""

    def __post_init__(self) -> None:
        self.stateful = StatefulSets(self.clients)

    @property
    def is_formed(self) -> bool:
        """Whether the cluster has formed, and every seed has been ready at least once."""
        served = {name for name, machine in self.world.machines.items() if machine.reports["ready"]}
        return served.issuperset(self.seeds)

    @property
    def is_over(self) -> bool:
        """Whether the period of fault injection has ended."""
        return self.world.now >= self.until

    def every(self, mean_s: float, rng: Random, act: Callable[[], None]) -> None:
        """Calls `act` at random intervals with a mean of `mean_s`, until fault injection ends."""
        phase = self.phase

        def repeat() -> None:
            if not self.is_over and phase == self.phase:
                act()
                self.world.timeline.after(rng.expovariate(1 / mean_s), repeat)

        self.world.timeline.after(rng.expovariate(1 / mean_s), repeat)

    def every_on_random_machine(self, mean_s: float, rng: Random, act: Callable[[Machine], None]) -> None:
        """Calls `act` with a random running machine at random intervals, until fault injection ends."""

        def strike_one() -> None:
            running = self.world.running()
            if running:
                act(rng.choice(running))

        self.every(mean_s, rng, strike_one)

    def restart_daemon(self, machine: Machine) -> None:
        """Restarts a daemon that is down, as a service manager would, unless it must stay down."""
        if machine.running or any(
            machine.name in down for down in (self.gone, self.retired, self.powered_off_until)
        ):
            return
        self.observer.mark("start", f"{machine.name} starts", [machine.name])
        machine.start()
        if machine.running and machine.name in self.powered_off:
            self.powered_off.discard(machine.name)
            self.clients.collect_after_boot(machine)

    def join(self) -> Machine:
        """Adds and starts a new machine, which joins through the seeds."""
        name = f"n{len(self.world.machines) + 1}"
        self.observer.mark("join", f"{name} joins", [name])
        machine = self.world.add(name, self.seeds)
        template = self.world.machines[self.seeds[0]]
        machine.mortality, machine.stepwise = template.mortality, template.stepwise
        machine.start()
        return machine

    def keep_off(self, machines: Sequence[Machine], seconds: float) -> None:
        """Powers off hosts for a number of seconds, or until `power_on` is called."""
        until = self.world.now + seconds
        self.powered_off_until.update((machine.name, until) for machine in machines)
        self.cut_power(machines)

        def end() -> None:
            self.power_on(
                [machine for machine in machines if self.powered_off_until.get(machine.name) == until]
            )

        self.world.timeline.at(until, end)

    def power_on(self, machines: Sequence[Machine]) -> None:
        """Boots those of the hosts that `keep_off` has powered off."""
        for machine in machines:
            if self.powered_off_until.pop(machine.name, None) is not None:
                self.restart_daemon(machine)

    def wait_for_members(self, seconds: float = SYNC_WAIT_S) -> None:
        """Makes restarted daemons wait long for their peers, so that they use no old vote or key."""
        self.world.allocation = replace(self.world.allocation, sync_wait_s=seconds)
        for machine in self.world.machines.values():
            allocation = replace(machine.settings.allocation, sync_wait_s=seconds)
            machine.settings = replace(machine.settings, allocation=allocation)

    def cut_power(self, machines: Sequence[Machine], *, permanently: bool = False) -> None:
        """
        Powers off hosts immediately, which ends their pods. Their runtimes clean up at the next boot.

        If `permanently` is set, the clients of durable allocations disappear as well.
        """
        if permanently:
            self.clients.follow()  # clients with transferred allocations are not lost with the host
        for machine in machines:
            self.powered_off.add(machine.name)
            self.clients.forget_pods(machine, permanently=permanently)
            self.world.emit(PowerLost(self.world.now, machine.name, permanently, machine.name in self.gone))
            machine.lose_power()

    def lose(self, machines: Sequence[Machine]) -> None:
        """Marks hosts as permanently lost and powers them off, which ends all their clients."""
        self.gone.update(machine.name for machine in machines)
        self.cut_power(machines, permanently=True)

    def schedule_return(self, machine: Machine, rng: Random) -> None:
        """Boots a lost machine some time after its removal, unless fault injection has ended by then."""
        if machine.name in self.removed and not self.is_over:
            self.removed.discard(machine.name)
            self.gone.discard(machine.name)
            self.count("returned")
            # Alone, the daemon serves from its boot reserve. Clients may have exhausted the pool, and the
            # reserve is then no longer safe. `old_disk_runs` has pools that do not run out.
            if any(key.kind == "LastResortRange" for key in machine.disk.snapshot().records):
                allocation = replace(machine.settings.allocation, sync_wait_s=RETURN_WAIT_S)
                machine.settings = replace(machine.settings, allocation=allocation)
            self.restart_daemon(machine)
        elif not self.is_over:
            self.world.timeline.after(rng.expovariate(1 / RETURN_S), self.schedule_return, machine, rng)

    def end_old_pods(self, machine: Machine) -> None:
        """Reboots a host to end all its pods, including those with addresses from an earlier identity."""
        if machine.name not in self.rebooted:
            self.cut_power([machine], permanently=True)
        self.restart_daemon(machine)

    def remove(self, names: Collection[str], at: str, rng: Random, *, force: bool = False) -> Removal:
        """Asks the daemon `at` to remove lost daemons, and keeps retrying until the removal is done."""
        self.observer.mark(
            "phase", f"{at} is asked to remove {', '.join(sorted(names))}", [at, *sorted(names)]
        )
        identities = tuple(
            self.world.machines[name].identity for name in sorted(names) if name in self.world.machines
        )
        self.world.emit(RemovalRequested(self.world.now, identities))
        removal = Removal(self, names, at, rng, force=force)
        self.removals.append(removal)
        removal.ask()
        return removal

    def change_pool(
        self, machine: Machine, wanted: ChangePool, callback: ResponseCallback = lambda _response: None
    ) -> None:
        """Asks a daemon to change a pool, after creating its network. `callback` gets the response."""
        network = DEFAULT_NETWORK if wanted.wanted is None else wanted.wanted.network
        if network == DEFAULT_NETWORK:
            self._change_pool(machine, wanted, callback)
            return

        def on_network_created(response: Response | None) -> None:
            if response is not None and machine.running:
                self._change_pool(machine, wanted, callback)

        self.change_network(
            machine, ChangeNetwork(network, exists=True, wait_s=wanted.wait_s), on_network_created
        )

    def create_pool_in_free_block(self, machine: Machine, request: Allocate) -> None:
        """Asks a daemon to find a free block, and creates a pool in that block."""

        def on_result(result: RequestResult | None) -> None:
            if result is not None and isinstance(result.response, Allocated) and machine.running:
                self.count("block-found")
                self.change_pool(machine, pool_of_block(result.response.allocation))

        machine.ask(self.world.next_request(), request, on_result)

    def change_network(
        self,
        machine: Machine,
        request: ChangeNetwork,
        callback: Callable[[Response | None], None] | None = None,
    ) -> None:
        """Asks a daemon to create or delete a network."""
        self.changes_in_progress += 1

        def on_result(result: RequestResult | None) -> None:
            self.changes_in_progress -= 1
            response = None if result is None else result.response
            match response:
                case NetworkChanged():
                    self.count("network-changed")
                case Refusal(reason=reason):
                    self.count(f"network-{reason}")
                case _:
                    pass
            if callback is not None:
                callback(response)

        machine.ask(self.world.next_request(), request, on_result)

    def _change_pool(self, machine: Machine, request: ChangePool, callback: ResponseCallback) -> None:
        self.observer.mark("phase", f"{machine.name} is asked to change pool {request.name}", [machine.name])
        self.changes_in_progress += 1

        def on_response(response: Response | None) -> None:
            self.changes_in_progress -= 1
            match response:
                case PoolChanged():
                    self.count("pool-changed")
                case Refusal(reason=reason):
                    self.count(f"pool-{reason}")
                case _:
                    pass
            callback(response)

        self.world.change(machine, request, on_response)

    def snapshot(self, machine: Machine) -> HostSnapshot:
        """Returns a snapshot of a host's disk and of the clients that hold addresses there."""
        clients = [
            client for client in self.clients.active.values() if client.machine is machine and client.size
        ]
        return HostSnapshot(machine.disk.snapshot(), clients)

    def roll_back(
        self,
        machine: Machine,
        snapshot: HostSnapshot,
        *,
        isolated: bool = False,
        identity_rng: Random | None = None,
    ) -> None:
        """
        Restores a host from a snapshot, and starts its daemon. Pods that started later disappear.

        If the snapshot includes the memory, the daemon is not restarted, but paused until `Machine.resume`.

        Args:
            machine: The host.
            snapshot: The result of an earlier call to `snapshot`.
            isolated: Whether the host can reach no daemon that has newer records than the snapshot.
            identity_rng: If given, the operator runs `weaveipam restored` first, and this generator supplies
                the random bits of the new identity.
        """
        restored_clients = [client for client in snapshot.clients if not client.leaving]
        self.clients.follow()  # allocations that were transferred here since the snapshot are lost
        self.cut_power([machine])
        machine.disk.roll_back(snapshot.disk)
        if identity_rng is not None:
            mark_restored(machine, identity_rng)
        self.world.report_lost_records(
            machine,
            older=True,
            isolated=isolated,
            cause="" if identity_rng is None else "restored",
            calm_at=snapshot.calm_at,
        )
        for client in restored_clients:
            client.leaving = False
            self.clients.active[client.key] = client
        if snapshot.memory is None:
            self.restart_daemon(machine)
            return
        machine.load_memory(snapshot.memory)
        self.powered_off.discard(machine.name)
        self.clients.collect_after_boot(machine)

    def tell_to_leave(self, machine: Machine) -> None:
        """Drains a host, and keeps telling its daemon to leave until it does, or is told to stay."""
        self.leave_requests[machine.name] = machine.identity
        self._repeat_leave(machine)

    def _repeat_leave(self, machine: Machine) -> None:
        identity = self.leave_requests.get(machine.name)
        if identity is None:
            return
        if machine.identity != identity:  # the daemon has left, and returned with a new identity
            self.leave_requests.pop(machine.name)
            self.clients.cordoned.discard(machine.name)
            return
        self.clients.drain(machine, evicts_daemon_sets=True)
        if machine.running and not machine.paused:
            machine.ask(self.world.next_request(), Leave(), lambda _result: None)
        self.world.timeline.after(LEAVE_S, self._repeat_leave, machine)

    def tell_to_stay(self, machine: Machine) -> None:
        """Cancels a leave: the host gets new clients again, and its daemon, if running, is told to stay."""
        self.leave_requests.pop(machine.name, None)
        self.clients.cordoned.discard(machine.name)
        if machine.running and not machine.paused:
            machine.ask(self.world.next_request(), Stay(), lambda _result: None)

    def cordon(self, machine: Machine, *, may_stay: bool = False) -> None:
        """Tells a daemon that its host may be shut down soon, and repeats this until `uncordon` is called."""
        is_new = machine.name not in self.cordons
        self.cordons[machine.name] = may_stay and self.cordons.get(machine.name, True)
        if is_new:
            self._send_cordon(machine)

    def uncordon(self, machine: Machine) -> None:
        """Ends a cordon. The daemon is informed shortly afterwards."""
        self.cordons.pop(machine.name, None)

    def _send_cordon(self, machine: Machine) -> None:
        cordoned = machine.name in self.cordons
        if machine.name in self.gone:
            self.uncordon(machine)
            return

        def on_result(result: RequestResult | None) -> None:
            if cordoned or result is None or isinstance(result.response, Refusal):
                self.world.timeline.after(CORDON_S, self._send_cordon, machine)

        if machine.running:
            request = SetCordoned(cordoned, may_stay=self.cordons.get(machine.name, False))
            machine.ask(self.world.next_request(), request, on_result)
        elif cordoned:
            on_result(None)

    def leaving(self, machine: Machine) -> bool:
        """Returns whether a daemon is leaving or has left, or cannot be queried at the moment."""
        if not self.world.serving(machine):
            return True
        status = machine.show(GetStatus())
        return isinstance(status, Status) and status.state in {"leaving", "left"}

    def count(self, landmark: str) -> None:
        """Counts one occurrence of a landmark, which is a rare situation that `landmarks` lists."""
        self.counts[landmark] = self.counts.get(landmark, 0) + 1
