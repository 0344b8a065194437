"""
The catalogue of random faults, and the implementation of the simpler ones.

The seed determines which faults a run has, and how intense they are. Each fault has its own random generator,
derived from the seed and the fault's name, so omitting one fault does not change the others.

Each `_start_*` function is the `Fault.begin` of one entry in `FAULTS`: it chooses an intensity, schedules the
fault's events, and returns a description of the intensity. docs/design/simulator.md lists them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import count
from random import Random
from typing import Any, NamedTuple

from simulations.simulator.faults.absence import SURVIVORS_MIN, power_off_machines
from simulations.simulator.faults.addresses import readdress
from simulations.simulator.faults.drains import drain_nodes
from simulations.simulator.faults.host_faults import FaultState, HostSnapshot
from simulations.simulator.faults.operators import change_pools, use_new_pools
from simulations.simulator.faults.outages import churn_names, fail_zones, late_return, long_absence
from simulations.simulator.faults.recoveries import is_witnessed, salvage
from simulations.simulator.faults.restores import restore_elector
from simulations.simulator.faults.scaling import scale_down
from simulations.simulator.faults.spot_nodes import park_node
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.network import Quality
from simulations.simulator.world.world import World
from weaveipam.core.protocol.keyring import Key, KeyRing
from weaveipam.core.protocol.requests.settings import GetKeyring, Keyring, SetProfile

WITNESSES_MIN = 2
"""The number of peers that must know of all of a daemon's allocations before its disk may be rolled back."""
PARTITION_FREE_S = 10.0
"""Seconds after a rollback during which no partition starts."""
RETRY_S = 0.2
"""Seconds until a rollback is retried if its preconditions are not met."""


class Fault(NamedTuple):
    """One kind of fault."""

    chance: float
    """The probability that a run has this fault."""
    begin: Callable[[FaultState, Random], str]
    """Starts the fault, which lasts until fault injection ends, and describes its intensity."""


# The network


def _start_loss(state: FaultState, rng: Random) -> str:
    chance = rng.choice((0.01, 0.05, 0.2, 0.4))
    _degrade_links(state, loss=chance)
    return f"{chance:.0%} of datagrams"


def _start_delay(state: FaultState, rng: Random) -> str:
    delay_s, jitter_s = rng.choice(((0.002, 0.001), (0.02, 0.01), (0.1, 0.05)))
    _degrade_links(state, delay_s=delay_s, jitter_s=jitter_s)
    return f"{1000 * delay_s:g} ms and {1000 * jitter_s:g} ms of jitter"


def _start_far(state: FaultState, rng: Random) -> str:
    round_trip_s = rng.choice((0.4, 1.0, 2.0))
    _degrade_links(state, delay_s=round_trip_s / 2)
    return f"round trips of {round_trip_s:g} s"


def _start_late(state: FaultState, rng: Random) -> str:
    chance, late_s = rng.choice((0.02, 0.2)), rng.choice((0.5, 5.0))
    _degrade_links(state, late=chance, late_s=late_s)
    return f"{chance:.0%} of datagrams, by up to {late_s:g} s"


def _start_duplicate(state: FaultState, rng: Random) -> str:
    chance = rng.choice((0.02, 0.3))
    _degrade_links(state, duplicate=chance)
    return f"{chance:.0%} of datagrams"


def _start_corrupt(state: FaultState, rng: Random) -> str:
    chance = rng.choice((0.001, 0.02))
    _degrade_links(state, corrupt=chance)
    return f"{chance:.1%} of datagrams"


def _start_replay(state: FaultState, rng: Random) -> str:
    chance = rng.choice((0.02, 0.3))
    _degrade_links(state, replay=chance)
    return f"{chance:.0%} of datagrams"


def _start_reset(state: FaultState, rng: Random) -> str:
    chance = rng.choice((0.02, 0.3))
    _degrade_links(state, reset=chance)
    return f"{chance:.0%} of packets on streams"


def _start_narrow(state: FaultState, rng: Random) -> str:
    bytes_per_s = rng.choice((2_000.0, 20_000.0, 200_000.0))
    _degrade_links(state, bytes_per_s=bytes_per_s)
    return f"{bytes_per_s / 1000:g} kB/s on every link"


def _degrade_links(state: FaultState, **changes: Any) -> None:
    network = state.world.network
    network.quality = replace(network.quality, **changes)


def _start_partition(state: FaultState, rng: Random) -> str:
    duration_s, pause_s = rng.choice((0.5, 3.0, 10.0)), rng.choice((1.0, 5.0))
    kinds = (_split_in_halves, _isolate, _block_one_way, _split_partially)
    flaps = rng.random() < 1 / 4
    world = state.world

    def cut() -> None:
        if world.network.is_cut or world.now < state.no_partition_until:
            return
        names = list(world.machines)
        rng.shuffle(names)
        seconds = rng.uniform(0.1, 0.5) if flaps else rng.expovariate(1 / duration_s)
        text = rng.choice(kinds)(world, names)
        state.observer.mark("cut", text, names, seconds)
        world.timeline.after(seconds, world.network.heal)

    state.every(0.3 if flaps else duration_s + pause_s, rng, cut)
    return "flapping" if flaps else f"for {duration_s:g} s, every {duration_s + pause_s:g} s"


def _split_in_halves(world: World, names: list[str]) -> str:
    """Partitions the machines into two halves, and returns a description of the partition."""
    first, second = names[: len(names) // 2], names[len(names) // 2 :]
    world.network.cut(first, second)
    world.network.cut(second, first)
    return f"{', '.join(sorted(first))} from the others"


def _isolate(world: World, names: list[str]) -> str:
    """Isolates the first machine from all others, and returns a description of the partition."""
    world.network.cut(names[:1], names[1:])
    world.network.cut(names[1:], names[:1])
    return f"{names[0]} from all others"


def _block_one_way(world: World, names: list[str]) -> str:
    """Blocks the traffic from one half of the machines to the other, and returns a description."""
    first, second = names[: len(names) // 2], names[len(names) // 2 :]
    world.network.cut(first, second)
    return f"one way, from {', '.join(sorted(first))} to the others"


def _split_partially(world: World, names: list[str]) -> str:
    """Separates the first machine from only some of the others, and returns a description."""
    first, second = names[:1], names[1 : 1 + len(names) // 2]
    world.network.cut(first, second)
    world.network.cut(second, first)
    return f"{names[0]} from {', '.join(sorted(second))} only"


def _start_one_link(state: FaultState, rng: Random) -> str:
    duration_s = rng.choice((8.0, 20.0))
    world = state.world

    def cut() -> None:
        if world.network.is_cut or world.now < state.no_partition_until:
            return
        source, target = rng.sample(list(world.machines), 2)
        world.network.cut([source], [target])
        state.observer.mark("cut", f"one way, from {source} to {target}", [source, target], duration_s)
        world.timeline.after(duration_s, world.network.heal)

    if len(world.machines) > 1:
        state.every(2.0, rng, cut)
    return f"for {duration_s:g} s"


def _start_slow_link(state: FaultState, rng: Random) -> str:
    machine = rng.choice(list(state.world.machines.values()))
    quality = Quality(delay_s=rng.choice((0.05, 0.5)), loss=rng.choice((0.0, 0.3)), jitter_s=0.01)
    state.world.network.impair([machine.name], quality)
    return f"{machine.name}: {1000 * quality.delay_s:g} ms, {quality.loss:.0%} lost"


# Clocks


def _start_drift(state: FaultState, rng: Random) -> str:
    limit = rng.choice((1e-4, 0.01, 0.05))
    for machine in state.world.machines.values():
        machine.clock.drift(1 + rng.uniform(-limit, limit))
    return f"up to {limit:.2%} fast or slow"


def _start_clock_jump(state: FaultState, rng: Random) -> str:
    mean_s, max_s = rng.choice((5.0, 20.0)), rng.choice((0.5, 5.0, 60.0))

    def jump(machine: Machine) -> None:
        machine.clock.jump(rng.uniform(0.0, max_s))
        # Only move the wall clock forward. If it were set back and the disk were then lost, the daemon's next
        # identity would be locked out until an operator intervenes.
        machine.clock.set_wall(rng.uniform(0.0, max_s))
        state.count("clock-jump")
        state.observer.mark("clock", f"the clock of {machine.name} jumps", [machine.name])
        machine.reschedule_timer()

    state.every_on_random_machine(mean_s, rng, jump)
    return f"by up to {max_s:g} s, every {mean_s:g} s"


# Machines


def _start_crash(state: FaultState, rng: Random) -> str:
    mean_s = rng.choice((1.0, 5.0, 15.0))

    def crash(machine: Machine) -> None:
        state.observer.mark("crash", f"kill -9 at {machine.name}", [machine.name])
        machine.kill()

    state.every_on_random_machine(mean_s, rng, crash)
    return f"every {mean_s:g} s"


def _start_stop(state: FaultState, rng: Random) -> str:
    mean_s = rng.choice((5.0, 15.0))

    def stop(machine: Machine) -> None:
        state.observer.mark("stop", f"{machine.name} is stopped", [machine.name])
        machine.stop()

    state.every_on_random_machine(mean_s, rng, stop)
    return f"every {mean_s:g} s"


def _start_mortality(state: FaultState, rng: Random) -> str:
    chance = rng.choice((0.0003, 0.001, 0.005))
    for machine in state.world.machines.values():
        machine.mortality = chance
    return f"{chance:.2%} before each effect"


def _start_power_cut(state: FaultState, rng: Random) -> str:
    mean_s, all_hosts = rng.choice((5.0, 20.0)), rng.random() < 1 / 3

    def cut(machine: Machine) -> None:
        victims = list(state.world.machines.values()) if all_hosts else [machine]
        victims = [machine for machine in victims if machine.name not in state.gone]
        state.observer.mark("power-cut", "power failure", [machine.name for machine in victims])
        state.cut_power(victims)
        for victim in victims:
            state.world.timeline.after(rng.expovariate(1 / state.downtime_s), state.restart_daemon, victim)

    state.every_on_random_machine(mean_s, rng, cut)
    return f"{'all hosts' if all_hosts else 'one host'}, every {mean_s:g} s"


def _start_pause(state: FaultState, rng: Random) -> str:
    mean_s, duration_s = rng.choice((2.0, 10.0)), rng.choice((0.3, 3.0, 15.0))

    def pause(machine: Machine) -> None:
        seconds = rng.expovariate(1 / duration_s)
        state.observer.mark("pause", f"{machine.name} is paused", [machine.name], seconds)
        machine.pause()
        state.world.timeline.after(seconds, machine.resume)

    state.every_on_random_machine(mean_s, rng, pause)
    return f"for {duration_s:g} s, every {mean_s:g} s"


def _start_remove(state: FaultState, rng: Random) -> str:
    mean_s, delay_s = rng.choice((3.0, 10.0)), rng.choice((0.1, 2.0, 8.0))
    world = state.world
    limit = rng.randint(1, 3)

    def lose(machine: Machine) -> None:
        """Loses a machine, sometimes with a second one, and schedules one or two removal commands."""
        survivors = [machine for machine in world.machines.values() if machine.name not in state.gone]
        others = [other for other in survivors if other is not machine and other.name not in state.seeds[:1]]
        if (
            not state.is_formed
            or machine.name in state.seeds[:1]
            or len(state.gone - state.never_removed) >= limit
        ):
            return
        lost = [machine, *rng.sample(others, min(len(others), int(rng.random() < 1 / 4)))]
        if len(survivors) - len(lost) < SURVIVORS_MIN:
            return
        names = [machine.name for machine in lost]
        state.observer.mark("crash", f"{', '.join(names)} is lost", names)
        state.count("lost")
        state.lose(lost)
        if rng.random() < 1 / 3:
            state.schedule_return(machine, rng)
        for _ in range(1 + (rng.random() < 1 / 3)):
            to_remove = names if rng.random() < 1 / 2 else [rng.choice(names)]
            world.timeline.after(rng.expovariate(1 / delay_s), remove, to_remove)

    def remove(names: list[str]) -> None:
        if not state.gone.issuperset(names):
            return
        running = [machine.name for machine in world.running() if machine.name not in state.gone]
        if running:
            state.remove(names, rng.choice(running), rng, force=rng.random() < 1 / 5)

    state.every_on_random_machine(mean_s, rng, lose)
    return f"{limit} at most, one every {mean_s:g} s, after {delay_s:g} s"


def _start_leave(state: FaultState, rng: Random) -> str:
    mean_s, duration_s, cancel_chance = (
        rng.choice((5.0, 15.0)),
        rng.choice((0.3, 3.0)),
        rng.choice((0.0, 0.0, 0.3)),
    )

    def leave(machine: Machine) -> None:
        if not state.is_formed or machine.name in state.clients.cordoned:
            return
        state.observer.mark("stop", f"{machine.name} is told to leave", [machine.name])
        state.tell_to_leave(machine)
        if rng.random() < cancel_chance:
            state.world.timeline.after(rng.expovariate(1 / duration_s), state.tell_to_stay, machine)

    state.every_on_random_machine(mean_s, rng, leave)
    return f"one every {mean_s:g} s; {cancel_chance:.0%} are told to stay, {duration_s:g} s later"


def _start_cordon(state: FaultState, rng: Random) -> str:
    mean_s, duration_s = rng.choice((3.0, 10.0)), rng.choice((2.0, 15.0))
    scope = rng.choice(("one", "one", "one", "all", "all but one"))
    world = state.world

    def cordon(machine: Machine) -> None:
        """Cordons daemons for a while. Clients still arrive there, as DaemonSet pods do."""
        seconds = rng.expovariate(1 / duration_s)
        others = [other for other in world.running() if other is not machine]
        for victim in {"one": [machine], "all": [machine, *others], "all but one": others}[scope]:
            state.observer.mark("phase", f"{victim.name} is cordoned", [victim.name])
            state.cordon(victim, may_stay=scope != "one" or rng.random() < 1 / 2)
            world.timeline.after(seconds, state.uncordon, victim)
        if scope == "all but one" and state.is_formed:
            world.timeline.after(seconds * rng.random(), fail, machine)

    def fail(machine: Machine) -> None:
        """Powers off the only node that is not cordoned, as in a node pool upgrade that goes wrong."""
        if not state.is_over and machine.name not in state.gone:
            state.observer.mark("power-cut", "power failure", [machine.name])
            state.keep_off([machine], duration_s)

    state.every_on_random_machine(mean_s, rng, cordon)
    return f"of {scope} for {duration_s:g} s, every {mean_s:g} s"


def _start_profiles(state: FaultState, rng: Random) -> str:
    mean_s = rng.choice((0.5, 5.0))

    def publish(machine: Machine) -> None:
        if machine.running:
            content = rng.randbytes(rng.choice((0, 1, 300, 3000)))
            machine.ask(state.world.next_request(), SetProfile(content), lambda _result: None)

    state.every_on_random_machine(mean_s, rng, publish)
    return f"one changes every {mean_s:g} s"


def _start_slow_machine(state: FaultState, rng: Random) -> str:
    machine = rng.choice(list(state.world.machines.values()))
    machine.processor.slowness = rng.choice((2.0, 30.0))
    return f"{machine.name} is {machine.processor.slowness:g} times slower"


def _start_join(state: FaultState, rng: Random) -> str:
    limit, mean_s = rng.randint(1, 4), rng.choice((3.0, 10.0))
    remaining = [limit]

    def join() -> None:
        if not remaining[0]:
            return
        remaining[0] -= 1
        state.join()

    state.every(mean_s, rng, join)
    return f"{limit}, one every {mean_s:g} s"


def _start_rekey(state: FaultState, rng: Random) -> str:
    mean_s = rng.choice((0.1, 1.0))
    world = state.world
    steps: list[KeyRing] = []

    def step() -> None:
        """Gives one more daemon the current key ring, or starts the next phase once all daemons use it."""
        if not steps:
            old, new = world.keyring.used, Key(rng.randbytes(16))
            # The three phases of a key rotation: accept the new key, encrypt with it, and drop the old key.
            steps.extend((KeyRing((old, new)), KeyRing((new, old)), KeyRing((new,))))
        outdated = [machine for machine in world.machines.values() if machine.settings.keyring != steps[0]]
        if outdated:
            world.set_keys(outdated[0], steps[0])
        elif all(
            not machine.running or _uses_keyring(world, machine, steps[0])
            for machine in world.machines.values()
        ):
            world.keyring = steps.pop(0)
            if not steps:
                state.count("rekeyed")
                state.observer.mark("phase", f"all daemons use key {world.keyring.used.id}")

    state.every(mean_s, rng, step)
    return f"at a daemon every {mean_s:g} s"


def _start_readdress(state: FaultState, rng: Random) -> str:
    mean_s, numbers = rng.choice((2.0, 10.0)), count()

    def move(machine: Machine) -> None:
        state.observer.mark("phase", f"{machine.name} gets a new address", [machine.name])
        readdress(state.world, machine, next(numbers))

    state.every_on_random_machine(mean_s, rng, move)
    return f"one host every {mean_s:g} s"


def _uses_keyring(world: World, machine: Machine, ring: KeyRing) -> bool:
    """Returns whether a daemon reports that it uses exactly this key ring."""
    if not world.serving(machine):
        return False
    response = machine.show(GetKeyring())
    return isinstance(response, Keyring) and [key.id for key in response.keys] == [
        key.id for key in ring.keys
    ]


# Disks


def _start_disk_loss(state: FaultState, rng: Random) -> str:
    mean_s, damaged = rng.choice((5.0, 15.0)), rng.random() < 1 / 2

    def lose(machine: Machine) -> None:
        if machine.name == state.seeds[0] or not state.is_formed:
            return
        state.observer.mark("disk", f"the disk of {machine.name} is lost", [machine.name])
        state.clients.follow()  # allocations transferred to this machine are lost with its disk
        machine.kill()
        if damaged:
            # Use a separate generator, so that the damage does not change when and where disks are lost.
            salvage(machine, Random(f"{machine.seed}/damage/{state.world.now}"))
        else:
            machine.disk.wipe()
        state.world.report_lost_records(machine, cause="damaged" if damaged else "")

    state.every_on_random_machine(mean_s, rng, lose)
    return f"{'damaged' if damaged else 'replaced'}, every {mean_s:g} s"


def _start_disk_full(state: FaultState, rng: Random) -> str:
    mean_s, duration_s = rng.choice((5.0, 15.0)), rng.choice((0.5, 5.0))

    def fill(machine: Machine) -> None:
        machine.disk.fill()
        seconds = rng.expovariate(1 / duration_s)
        state.observer.mark("disk", f"the disk of {machine.name} is full", [machine.name], seconds)
        state.world.timeline.after(seconds, machine.disk.free)

    state.every_on_random_machine(mean_s, rng, fill)
    return f"for {duration_s:g} s, every {mean_s:g} s"


def _start_slow_disk(state: FaultState, rng: Random) -> str:
    slowness = rng.choice((5.0, 50.0, 300.0))
    for machine in state.world.machines.values():
        machine.disk.slowness = slowness
    return f"{slowness:g} times slower than usual"


def _start_roll_back(state: FaultState, rng: Random) -> str:
    mean_s, age_s = rng.choice((5.0, 15.0)), rng.choice((1.0, 5.0))
    world = state.world
    # Allocations that no other daemon knows about cannot be recovered. See `weaveipam.core.forming.rollback`.
    state.wait_for_members()

    def take_snapshot(machine: Machine) -> None:
        if machine.name != state.seeds[0] and state.is_formed:
            snapshot = state.snapshot(machine)
            state.world.timeline.after(rng.expovariate(1 / age_s), restore, machine, snapshot)

    def restore(machine: Machine, snapshot: HostSnapshot) -> None:
        if state.is_over or machine.name in state.gone:
            return
        if world.network.is_cut or not machine.running or not is_witnessed(world, machine, WITNESSES_MIN):
            world.timeline.after(RETRY_S, restore, machine, snapshot)
        else:
            state.no_partition_until = world.now + PARTITION_FREE_S
            state.observer.mark("disk", f"{machine.name} is restored from a snapshot", [machine.name])
            state.roll_back(machine, snapshot)

    state.every_on_random_machine(mean_s, rng, take_snapshot)
    return f"by {age_s:g} s, every {mean_s:g} s"


FAULTS: dict[str, Fault] = {
    "loss": Fault(0.4, _start_loss),
    "delay": Fault(0.3, _start_delay),
    "far": Fault(0.15, _start_far),
    "late": Fault(0.3, _start_late),
    "duplicate": Fault(0.3, _start_duplicate),
    "corrupt": Fault(0.15, _start_corrupt),
    "replay": Fault(0.2, _start_replay),
    "reset": Fault(0.2, _start_reset),
    "narrow": Fault(0.1, _start_narrow),
    "partition": Fault(0.5, _start_partition),
    "one-link": Fault(0.15, _start_one_link),
    "slow-link": Fault(0.2, _start_slow_link),
    "drift": Fault(0.3, _start_drift),
    "clock-jump": Fault(0.15, _start_clock_jump),
    "crash": Fault(0.5, _start_crash),
    "stop": Fault(0.2, _start_stop),
    "mortality": Fault(0.3, _start_mortality),
    "power-cut": Fault(0.25, _start_power_cut),
    "pause": Fault(0.3, _start_pause),
    "leave": Fault(0.3, _start_leave),
    "cordon": Fault(0.3, _start_cordon),
    "drain": Fault(0.4, drain_nodes),
    "profiles": Fault(0.3, _start_profiles),
    "slow-machine": Fault(0.2, _start_slow_machine),
    "join": Fault(0.4, _start_join),
    "remove": Fault(0.35, _start_remove),
    "off": Fault(0.3, power_off_machines),
    "rekey": Fault(0.2, _start_rekey),
    "readdress": Fault(0.15, _start_readdress),
    "disk-loss": Fault(0.2, _start_disk_loss),
    "disk-full": Fault(0.15, _start_disk_full),
    "slow-disk": Fault(0.2, _start_slow_disk),
    "roll-back": Fault(0.1, _start_roll_back),
    "pools": Fault(0.25, change_pools),
    "new-pools": Fault(0.15, use_new_pools),
    "names": Fault(0.25, churn_names),
    "away": Fault(0.2, long_absence),
    "return": Fault(0.15, late_return),
    "zones": Fault(0.2, fail_zones),
    "scale-down": Fault(0.2, scale_down),
    "parked": Fault(0.2, park_node),
    "restore": Fault(0.15, restore_elector),
}
"""All faults by name, in the order in which they are started."""


def draw(seed: str, only: Sequence[str] | None) -> list[str]:
    """Returns the names of the faults that a seed selects, restricted to `only` unless that is None."""
    selected = [
        name for name, fault in FAULTS.items() if Random(f"{seed}/draw/{name}").random() < fault.chance
    ]
    return [name for name in selected if only is None or name in only]


def begin(names: Sequence[str], state: FaultState, seed: str) -> dict[str, str]:
    """Starts the named faults, and returns the description of each one's intensity, by name."""
    return {name: FAULTS[name].begin(state, Random(f"{seed}/fault/{name}")) for name in names}


def end(state: FaultState) -> None:
    """Repairs links, clocks and disks, and ends pauses, leaves and cordons. It restarts no daemons."""
    world = state.world
    state.powered_off_until.clear()
    world.network.heal()
    world.network.quality = Quality()
    world.network.impair(list(world.machines), None)
    for machine in world.machines.values():
        machine.clock.drift(1.0)
        machine.mortality = machine.processor.slowness = 0.0
        machine.disk.slowness = 1.0
        machine.disk.free()
        if machine.paused:
            machine.resume()
        state.tell_to_stay(machine)
        state.uncordon(machine)
