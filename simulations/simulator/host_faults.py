"""The state that faults change, and the faults that concern whole hosts."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import NamedTuple

from ring.ring import Peer
from simulations.simulator.clients import Client, Clients
from simulations.simulator.disk import Snapshot
from simulations.simulator.facts import Condemned, Emptied
from simulations.simulator.machine import Answered, Machine
from simulations.simulator.observer import Observer
from simulations.simulator.pool_changes import pool_of_block
from simulations.simulator.recoveries import mark_restored
from simulations.simulator.removal import Removal
from simulations.simulator.stateful import StatefulSets
from simulations.simulator.world import Heard, World
from weaveipam.core.protocol.requests import Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.requests.membership import Leave, Stay
from weaveipam.core.protocol.requests.pools import ChangeNetwork, ChangePool, NetworkChanged, PoolChanged
from weaveipam.core.protocol.requests.settings import SetCordoned
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import DEFAULT_NETWORK

LEAVE_S = 0.5
"""Seconds until a daemon that cannot leave yet is asked again."""
CORDON_S = 1.0
"""Seconds until a daemon is told again that it is cordoned, as a restart forgets it."""
RETURN_S = 3.0
"""Mean time between the removal of a lost machine and its return, if it returns."""
RETURN_WAIT_S = 86_400.0
"""How long the daemon of a returned machine waits for members before it serves alone."""
PATIENCE_S = 120.0
"""How long daemons wait for members before they serve alone, if hosts are restored from snapshots."""


class Restorable(NamedTuple):
    """A host at an earlier time."""

    disk: Snapshot
    clients: list[Client]


@dataclass(slots=True)
class FaultState:
    """The state that faults change."""

    world: World
    clients: Clients
    observer: Observer
    until: float
    """Virtual seconds after which no new faults begin."""
    seeds: Sequence[str] = ()
    """Names of the daemons that form the cluster; the first of them never loses its disk."""
    downtime_s: float = 1.0
    """Mean time for which an ended daemon stays down."""
    gone: set[str] = field(default_factory=set)
    """Machines that must not be started again."""
    removed: set[str] = field(default_factory=set)
    """Those of them whose daemons were removed."""
    off: set[str] = field(default_factory=set)
    """Those of them that nobody removes."""
    removals: list[Removal] = field(default_factory=list)
    """Every removal command."""
    dark: set[str] = field(default_factory=set)
    """Machines that have lost power and not started again."""
    calm_until: float = 0.0
    """Virtual seconds until which no machine is cut off."""
    changing: int = 0
    """Number of pool changes that operators wait for."""
    retired: set[str] = field(default_factory=set)
    """Machines whose daemon has left, and is not started again."""
    wishes: dict[str, Peer] = field(default_factory=dict)
    """By machine: the identity that is to leave."""
    cordons: dict[str, bool] = field(default_factory=dict)
    """Machines whose daemons are told that they may go soon, each with `SetCordoned.may_stay`."""
    counts: dict[str, int] = field(default_factory=dict)
    """Landmarks that only faults can see."""
    kept_off: dict[str, float] = field(default_factory=dict)
    """By machine: the time until which it has no power."""
    phase: int = 0
    """Raising this number ends all faults that repeat, even if `until` is extended afterwards."""
    rebooted: set[str] = field(default_factory=set)
    """Machines that rebooted when they lost their disk, so that no pod uses an earlier identity's address."""
    stateful: StatefulSets = field(init=False)

    def __post_init__(self) -> None:
        self.stateful = StatefulSets(self.clients)

    @property
    def all_served(self) -> bool:
        """Whether the cluster has formed, with every seed as a member."""
        served = {name for name, machine in self.world.machines.items() if machine.reports["ready"]}
        return served.issuperset(self.seeds)

    @property
    def over(self) -> bool:
        """Whether the time of faults has passed."""
        return self.world.now >= self.until

    def every(self, mean_s: float, rng: Random, act: Callable[[], None]) -> None:
        """Repeat an action at random times, until the trouble is over."""
        phase = self.phase

        def again() -> None:
            if not self.over and phase == self.phase:
                act()
                self.world.timeline.after(rng.expovariate(1 / mean_s), again)

        self.world.timeline.after(rng.expovariate(1 / mean_s), again)

    def strike(self, mean_s: float, rng: Random, act: Callable[[Machine], None]) -> None:
        """As `every`, with a random running machine each time; does nothing if none runs."""

        def strike_one() -> None:
            up = self.world.running()
            if up:
                act(rng.choice(up))

        self.every(mean_s, rng, strike_one)

    def settle_down(self, machine: Machine) -> None:
        """Start a daemon that has ended, as service managers do, unless it is to stay down."""
        if machine.running or any(machine.name in down for down in (self.gone, self.retired, self.kept_off)):
            return
        self.observer.mark("start", f"{machine.name} starts", [machine.name])
        machine.start()
        if machine.running and machine.name in self.dark:
            self.dark.discard(machine.name)
            self.clients.rebooted(machine)

    def join(self) -> Machine:
        """Start another machine, which joins by the seeds."""
        name = f"n{len(self.world.machines) + 1}"
        self.observer.mark("join", f"{name} joins", [name])
        machine = self.world.add(name, self.seeds)
        pattern = self.world.machines[self.seeds[0]]
        machine.mortality, machine.stepwise = pattern.mortality, pattern.stepwise
        machine.start()
        return machine

    def keep_off(self, machines: Sequence[Machine], seconds: float) -> None:
        """Cut the power of these hosts for some time, or until `switch_on`."""
        until = self.world.now + seconds
        self.kept_off.update((machine.name, until) for machine in machines)
        self.cut_power(machines)

        def end() -> None:
            self.switch_on([machine for machine in machines if self.kept_off.get(machine.name) == until])

        self.world.timeline.at(until, end)

    def switch_on(self, machines: Sequence[Machine]) -> None:
        """End `keep_off` for these hosts."""
        for machine in machines:
            if self.kept_off.pop(machine.name, None) is not None:
                self.settle_down(machine)

    def wait_for_members(self) -> None:
        """Give all daemons the long `sync_wait` that the manual demands for restored snapshots."""
        self.world.allocation = replace(self.world.allocation, sync_wait_s=PATIENCE_S)
        for machine in self.world.machines.values():
            allocation = replace(machine.settings.allocation, sync_wait_s=PATIENCE_S)
            machine.settings = replace(machine.settings, allocation=allocation)

    def cut_power(self, machines: Sequence[Machine], *, for_good: bool = False) -> None:
        """
        Switch these hosts off at once, which ends their pods; when they boot, their runtimes clean up.

        If for good, durable allocations lose their users as well.
        """
        if for_good:
            self.clients.follow()  # clients with transferred allocations are not lost with the host
        for machine in machines:
            self.dark.add(machine.name)
            self.clients.emptied(machine, for_good=for_good)
            self.world.hear(Emptied(self.world.now, machine.name, for_good, machine.name in self.gone))
            machine.lose_power()

    def lose(self, machines: Sequence[Machine]) -> None:
        """Lose these hosts: neither they nor their pods come back as they were."""
        self.gone.update(machine.name for machine in machines)
        self.cut_power(machines, for_good=True)

    def come_back(self, machine: Machine, rng: Random) -> None:
        """Have a lost machine return some time after its removal, if the trouble is not over by then."""
        if machine.name in self.removed and not self.over:
            self.removed.discard(machine.name)
            self.gone.discard(machine.name)
            self.count("returned")
            # It waits for a member: alone it could not learn that it was removed, and would serve.
            allocation = replace(machine.settings.allocation, sync_wait_s=RETURN_WAIT_S)
            machine.settings = replace(machine.settings, allocation=allocation)
            self.settle_down(machine)
        elif not self.over:
            self.world.timeline.after(rng.expovariate(1 / RETURN_S), self.come_back, machine, rng)

    def empty(self, machine: Machine) -> None:
        """End all pods of a host, also those with allocations of its daemon's earlier identities."""
        if machine.name not in self.rebooted:
            self.cut_power([machine], for_good=True)
        self.settle_down(machine)

    def remove(self, names: Collection[str], at: str, rng: Random, *, force: bool = False) -> Removal:
        """Have lost machines removed, by a command to one daemon, which is repeated until it is done."""
        self.observer.mark("phase", f"{at} is to remove {', '.join(sorted(names))}", [at, *sorted(names)])
        lives = tuple(self.world.machines[name].life for name in sorted(names) if name in self.world.machines)
        self.world.hear(Condemned(self.world.now, lives))
        removal = Removal(self, names, at, rng, force=force)
        self.removals.append(removal)
        removal.ask()
        return removal

    def change_pool(self, machine: Machine, wanted: ChangePool, then: Heard = lambda _answer: None) -> None:
        """Change a pool, by a command to one daemon; its network is created first. `then` gets the answer."""
        network = DEFAULT_NETWORK if wanted.wanted is None else wanted.wanted.network
        if network == DEFAULT_NETWORK:
            self._change_pool(machine, wanted, then)
            return

        def created(response: Response | None) -> None:
            if response is not None and machine.running:
                self._change_pool(machine, wanted, then)

        self.change_network(machine, ChangeNetwork(network, exists=True, wait_s=wanted.wait_s), created)

    def carve(self, machine: Machine, wanted: Allocate) -> None:
        """Create a pool in a free block, which one daemon finds."""

        def heard(answered: Answered | None) -> None:
            if answered is not None and isinstance(answered.response, Allocated) and machine.running:
                self.count("block-found")
                self.change_pool(machine, pool_of_block(answered.response.allocation))

        machine.ask(self.world.next_request(), wanted, heard)

    def change_network(
        self, machine: Machine, wanted: ChangeNetwork, then: Callable[[Response | None], None] | None = None
    ) -> None:
        """Create or delete a network, by a command to one daemon."""
        self.changing += 1

        def heard(answered: Answered | None) -> None:
            self.changing -= 1
            response = None if answered is None else answered.response
            match response:
                case NetworkChanged():
                    self.count("network-changed")
                case Refusal(reason=reason):
                    self.count(f"network-{reason}")
                case _:
                    pass
            if then is not None:
                then(response)

        machine.ask(self.world.next_request(), wanted, heard)

    def _change_pool(self, machine: Machine, wanted: ChangePool, then: Heard) -> None:
        self.observer.mark("phase", f"{machine.name} is to change pool {wanted.name}", [machine.name])
        self.changing += 1

        def heard(response: Response | None) -> None:
            self.changing -= 1
            match response:
                case PoolChanged():
                    self.count("pool-changed")
                case Refusal(reason=reason):
                    self.count(f"pool-{reason}")
                case _:
                    pass
            then(response)

        self.world.change(machine, wanted, heard)

    def snapshot(self, machine: Machine) -> Restorable:
        """The host as it is now: its disk, and the pods that hold something there."""
        here = [client for client in self.clients.here.values() if client.machine is machine and client.size]
        return Restorable(machine.disk.snapshot(), here)

    def roll_back(
        self, machine: Machine, then: Restorable, *, apart: bool = False, marked_by: Random | None = None
    ) -> None:
        """
        Restore a host's snapshot, and start its daemon; pods that came after the snapshot disappear.

        `apart` states that no daemon that it can reach has newer records than its disk. With `marked_by`,
        the operator runs `weaveipam restored` first, and the new identity gets its random bits from there.
        """
        back = [client for client in then.clients if not client.leaving]
        self.clients.follow()  # allocations transferred to it since then are lost
        self.cut_power([machine])
        machine.disk.roll_back(then.disk)
        if marked_by is not None:
            mark_restored(machine, marked_by)
        self.world.forgot(machine, older=True, apart=apart, cause="" if marked_by is None else "restored")
        for client in back:
            client.leaving = False
            self.clients.here[client.key] = client
        self.settle_down(machine)

    def tell_to_leave(self, machine: Machine) -> None:
        """Drain a host and tell its daemon to leave, until it has left or is told to stay."""
        self.wishes[machine.name] = machine.life
        self._insist(machine)

    def _insist(self, machine: Machine) -> None:
        wished = self.wishes.get(machine.name)
        if wished is None:
            return
        if machine.life != wished:  # it has left, and returned with a new identity
            self.wishes.pop(machine.name)
            self.clients.cordoned.discard(machine.name)
            return
        self.clients.drain(machine)
        if machine.running and not machine.paused:
            machine.ask(self.world.next_request(), Leave(), lambda _answered: None)
        self.world.timeline.after(LEAVE_S, self._insist, machine)

    def tell_to_stay(self, machine: Machine) -> None:
        """Admit clients again, and tell a daemon that has not left to stay, until it shows that it does."""
        self.wishes.pop(machine.name, None)
        self.clients.cordoned.discard(machine.name)
        if machine.running and not machine.paused:
            machine.ask(self.world.next_request(), Stay(), lambda _answered: None)

    def cordon(self, machine: Machine, *, may_stay: bool = False) -> None:
        """Tell a daemon that its host may go soon, also after its restarts, until `uncordon`."""
        is_new = machine.name not in self.cordons
        self.cordons[machine.name] = may_stay and self.cordons.get(machine.name, True)
        if is_new:
            self._tell_cordon(machine)

    def uncordon(self, machine: Machine) -> None:
        """End a cordon. The daemon hears of it a moment later."""
        self.cordons.pop(machine.name, None)

    def _tell_cordon(self, machine: Machine) -> None:
        cordoned = machine.name in self.cordons
        if machine.name in self.gone:
            self.uncordon(machine)
            return

        def heard(answered: Answered | None) -> None:
            if cordoned or answered is None or isinstance(answered.response, Refusal):
                self.world.timeline.after(CORDON_S, self._tell_cordon, machine)

        if machine.running:
            told = SetCordoned(cordoned, may_stay=self.cordons.get(machine.name, False))
            machine.ask(self.world.next_request(), told, heard)
        elif cordoned:
            heard(None)

    def leaving(self, machine: Machine) -> bool:
        """Whether a daemon shows that it is leaving, or shows nothing."""
        if not self.world.serving(machine):
            return True
        status = machine.show(GetStatus())
        return isinstance(status, Status) and status.state in {"leaving", "left"}

    def count(self, landmark: str) -> None:
        """Count a landmark."""
        self.counts[landmark] = self.counts.get(landmark, 0) + 1
