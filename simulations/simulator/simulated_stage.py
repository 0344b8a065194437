"""
The implementation of `Stage` in virtual time, and the final checks at the end of a simulated run.

`Stage` is the interface through which a scenario controls its cluster. Random runs use this implementation
too, together with its clients, its observer and its fault state.

The final checks repair all faults, wait for the daemons to converge, and then allocate every free address. If
fewer addresses can be allocated than should be free, some have leaked.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import cached_property, partial
from random import Random

from simulations.checkers.all_checkers import AllCheckers
from simulations.checkers.bounded import quiet_s
from simulations.checkers.configuration import differences
from simulations.checkers.convergence import disagreements
from simulations.checkers.majority import HEALTHY_COMMIT_S
from simulations.report.formatting import node_names
from simulations.simulator.facts import QuorumConnected
from simulations.simulator.faults import catalog
from simulations.simulator.faults.host_faults import FaultState, HostSnapshot
from simulations.simulator.faults.nodepool import NodePool
from simulations.simulator.observer import Observer
from simulations.simulator.pools import is_dual_stack, rings_of, size_of
from simulations.simulator.record_stage import RecordStage
from simulations.simulator.workloads.clients import (
    EXPIRED_TTLS,
    TRANSFERRED,
    Client,
    ClientBehaviour,
    Clients,
)
from simulations.simulator.workloads.cluster_keys import NameClients
from simulations.simulator.workloads.pods import TICK_S, Pods
from simulations.simulator.workloads.policies import RequestOptions, reserved_requests
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.network import Quality
from simulations.simulator.world.settled_cluster import start_settled
from simulations.simulator.world.views import is_ready, pools_of
from simulations.simulator.world.world import World
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.keyring import Key, KeyRing
from weaveipam.core.protocol.keys import GATEWAY
from weaveipam.core.protocol.requests.allocation import Want
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.protocol.values import Order, Pool

LEAVE_MAX_S = 60.0
"""Seconds that a daemon may take to leave a healthy cluster."""
RESPONSE_S = 30.0
"""Seconds to wait for the responses to requests."""
RESPONSE_POLL_S = 0.01
"""Virtual seconds between two polls for the response to a single request."""
SLICE_S = 1.0
"""Virtual seconds that the timeline advances in one step."""
EXHAUST_MAX = 4096
"""The most free addresses for which the final check tries to allocate every one."""
FORMED_MAX = 500
"""The largest cluster that forms during the run. A larger cluster starts in its steady state."""
FINAL_DAEMONS_MAX = 8
"""The most daemons that get the final requests."""
SEQUENTIAL_REQUESTS = 4
"""The number of addresses that the final check first requests one at a time from each sequential pool."""
SETTLE_ROUNDS = 150.0
"""
The number of probe rounds within which a repaired cluster must converge.

A member that was declared dead is pinged once every `dead_probe_rounds`, so the two sides of a partition find
each other within a few dozen rounds, and anti-entropy follows. The remaining rounds allow for suspicions that
are still in progress.
"""


class SimulatedStage:
    """
    Implements `Stage` on a simulated `World`. The methods of the protocol are documented there.

    Args:
        world: The simulated machines and their network.
        checkers: The checkers that receive the world's facts and collect the violations.
        rng: The source of randomness for clients and operators.
        seconds: The planned duration of the scenario or of the fault injection.
        watch: Called periodically with the progress, from 0 to 1.
    """

    def __init__(
        self, world: World, checkers: AllCheckers, rng: Random, seconds: float, watch: Callable[[float], None]
    ) -> None:
        self.world = world
        self.checkers = checkers
        self.clients = Clients(world, rng)
        self.observer = Observer(world, seconds)
        self.phases = self.observer.phases
        checkers.listeners.append(self.phases.on_fact)
        self.fault_state = FaultState(world, self.clients, self.observer, seconds)
        self._rng = rng
        self._seconds = seconds
        self._watch = watch
        self._snapshots: dict[str, HostSnapshot] = {}
        self._name_clients: NameClients | None = None

    # Properties

    @property
    def seconds(self) -> float:
        return self._seconds

    @property
    def names(self) -> Sequence[str]:
        return tuple(self.world.machines)

    @property
    def pool_size(self) -> int:
        return size_of(self.world.pools)

    def form(self, nodes: int, *, wait: bool = True) -> None:
        """Starts the initial daemons. If `wait` is set, they must converge in time, as in `settle`."""
        machines = self.world.add_founders([f"n{number + 1}" for number in range(nodes)])
        if nodes > FORMED_MAX:
            start_settled(self.world, machines, self._rng)
        else:
            for machine in machines:
                machine.start()
        self.observer.start()
        if wait:
            self.settle()

    def run(self, seconds: float) -> None:
        until = self.world.now + seconds
        while self.world.now < until:
            self.world.timeline.run(min(until, self.world.now + SLICE_S))
            self._watch(min(1.0, self.world.now / max(self._seconds, 1e-9)))

    # Clients

    def load(self, adds_per_s: float, hold_s: float, at: Sequence[str] = ()) -> None:
        self.observer.mark("load", f"{adds_per_s:g} ADDs/s, held for {hold_s:g} s", at)
        self.clients.load(ClientBehaviour(adds_per_s=adds_per_s, hold_s=hold_s), at)

    def create_pods(self, rng: Random) -> Pods:
        """Returns an empty population of pods, which follows its schedule from now on."""
        pods = Pods(self.clients, lambda: self.world.now, rng)

        def tick() -> None:
            pods.advance()
            self.world.timeline.after(TICK_S, tick)

        tick()
        return pods

    def burst(self, count: int, at: Sequence[str]) -> int:
        self.observer.mark("load", f"{count} concurrent ADDs", at)
        running = [self.world.machines[name] for name in at if self.world.machines[name].running]
        pools = self.clients.client_pools()
        clients = [
            self.clients.add(
                running[number % len(running)], ClientBehaviour(), pools[number % len(pools)].name
            )
            for number in range(count)
            if running
        ]
        self.wait(partial(_all_done, clients), RESPONSE_S)
        return sum(bool(client.size) for client in clients)

    def release(self, at: Sequence[str] = ()) -> None:
        for client in list(self.clients.active.values()):
            if not at or client.machine.name in at:
                self.clients.leave(client)
        self.run(SLICE_S)

    def use_name(self, name: str, at: str, pool: str = "default") -> bool:
        options = RequestOptions(wants=(Want(pools=(pool,)),), name=name, sticky=True)
        client = self.clients.add_with_options(self.world.machines[at], options)
        self.wait(partial(_all_done, [client]), RESPONSE_S, RESPONSE_POLL_S)
        is_served = bool(client.size)
        self.clients.leave(client)
        self.wait(lambda: client.key not in self.clients.active, RESPONSE_S, RESPONSE_POLL_S)
        return is_served

    def use_key(self, key: str, at: str) -> None:
        self._name_clients = self._name_clients or NameClients(self.clients, self._rng)
        self._name_clients.request_volatile_key(key, self.world.machines[at])
        self.run(SLICE_S)

    def set_pool(self, name: str, ranges: Sequence[str], at: str) -> None:
        machine, changes_before = self.world.machines[at], self.fault_state.changes_in_progress
        self.wait(lambda: machine.idle, RESPONSE_S, RESPONSE_POLL_S)
        base = next((pool for pool in pools_of(machine) if pool.name == name), None)
        wanted = parse_pool({"name": name, "ranges": list(ranges), "manual": True})
        self.world.rings = tuple(sorted({*self.world.rings, *rings_of([wanted])}))
        self.fault_state.change_pool(machine, ChangePool(name, base, wanted))
        self.wait(lambda: self.fault_state.changes_in_progress <= changes_before, RESPONSE_S, RESPONSE_POLL_S)

    # The network

    def split(self, *groups: Sequence[str]) -> None:
        named = {name for group in groups for name in group}
        alone = [[name] for name in self.names if name not in named]
        parts = [*groups, *alone]
        for number, part in enumerate(parts):
            others = [name for other, names in enumerate(parts) if other != number for name in names]
            self.world.network.cut(part, others)
        text = f"partition {' | '.join(map(node_names, parts))}"
        self.phases.split(groups)
        self.observer.mark("cut", text, [name for part in parts for name in part])

    def cut(self, sources: Sequence[str], targets: Sequence[str]) -> None:
        self.world.network.cut(sources, targets)
        self.phases.cut(sources, targets)
        self.observer.mark("cut", f"{', '.join(sources)} to {', '.join(targets)}", [*sources, *targets])

    def heal(self) -> None:
        self.world.network.heal()
        self.world.network.impair(self.names, None)
        self._note_healing()

    def _note_healing(self) -> None:
        self.observer.mark("cut", "healed")
        self.phases.heal()
        self.observer.await_agreement()

    def impair(
        self, at: Sequence[str], *, delay_s: float = 0.0, loss: float = 0.0, bytes_per_s: float = 0.0
    ) -> None:
        quality = Quality(delay_s=delay_s, loss=loss)
        if bytes_per_s:
            quality = Quality(delay_s=delay_s, loss=loss, bytes_per_s=bytes_per_s)
        self.world.network.impair(at, quality)
        self.observer.mark("slow", f"{1000 * delay_s:g} ms, {loss:.0%} lost", at)

    # Machines

    def join(self, count: int) -> Sequence[str]:
        names = []
        for _ in range(count):
            running = [machine.name for machine in self.world.running()]
            name = f"n{len(self.world.machines) + 1}"
            self.world.add(name, running[: self.world.layout.seeds]).start()
            names.append(name)
        self.observer.mark("join", f"{count} join", names)
        return names

    def kill(self, *names: str) -> None:
        self.observer.mark("crash", "kill -9", names)
        for machine in self._machines(names):
            machine.kill()

    def stop(self, *names: str) -> None:
        self.observer.mark("stop", "stopped gracefully", names)
        for machine in self._machines(names):
            machine.stop()

    def start(self, *names: str) -> None:
        self.observer.mark("start", "started", names)
        self.fault_state.gone.difference_update(names)
        for machine in self._machines(names):
            if not machine.running:
                self._boot(machine)

    def leave(self, *names: str) -> None:
        self.observer.mark("stop", "told to leave", names)
        machines = self._machines(names)
        self.fault_state.retired.update(names)
        for machine in machines:
            self.fault_state.tell_to_leave(machine)
        if not self.wait(lambda: not any(machine.running for machine in machines), LEAVE_MAX_S):
            remaining = ", ".join(machine.name for machine in machines if machine.running)
            self.checkers.report(
                "claim", self.world.now, f"{remaining} did not leave within {LEAVE_MAX_S:g} s"
            )

    def set_zone(self, zone: str, *names: str) -> None:
        for machine in self._machines(names):
            self.world.set_zone(machine, zone)

    def drain(self, *names: str) -> None:
        self.observer.mark("stop", "drained", names)
        self._kubernetes.drain(names)

    def delete(self, *names: str) -> None:
        self.observer.mark("crash", "deleted and powered off", names)
        self._kubernetes.delete(names)

    @cached_property
    def _kubernetes(self) -> NodePool:
        """The model of the Kubernetes Nodes and their controller, which is created on first use."""
        return NodePool(self.fault_state)

    @cached_property
    def records(self) -> RecordStage:
        """The operations on durable records and disks. The first use starts the health monitor."""
        return RecordStage(self.fault_state, self._rng, self.run, self.claim)

    def power_cut(self, *names: str) -> None:
        self.observer.mark("power-cut", "power failure", names)
        self.fault_state.cut_power(self._machines(names))

    def lose(self, *names: str) -> None:
        self.observer.mark("crash", "permanently lost", names)
        self.fault_state.lose(self._machines(names))

    def remove(self, names: Sequence[str], at: str, wait_s: float, *, force: bool = False) -> bool:
        removal = self.fault_state.remove(names, at, self._rng, force=force)
        self.wait(lambda: removal.done, wait_s)
        return removal.done

    def slow_down(self, names: Sequence[str], times: float) -> None:
        self.observer.mark("slow", f"work takes {times:g} times as long", names)
        for machine in self._machines(names):
            machine.processor.slowness = times

    def pause(self, *names: str) -> None:
        self.observer.mark("pause", "paused", names)
        for machine in self._machines(names):
            machine.pause()

    def resume(self, *names: str) -> None:
        self.observer.mark("pause", "resumed", names)
        for machine in self._machines(names):
            machine.resume()

    def snapshot(self, name: str) -> None:
        self.observer.mark("disk", "a snapshot", [name])
        self._snapshots[name] = self.fault_state.snapshot(self.world.machines[name])

    def roll_back(self, name: str, *, isolated: bool = False, apart: bool = False) -> None:
        self.observer.mark("disk", "restored from the snapshot", [name])
        self.fault_state.roll_back(
            self.world.machines[name], self._snapshots[name], isolated=isolated or apart
        )

    def clone(self, name: str) -> str:
        machine = self.world.machines[name]
        copied = f"n{len(self.world.machines) + 1}"
        self.observer.mark("join", f"a copy of {name}", [name, copied])
        self.world.clone(machine, copied).start()
        return copied

    def scrap(self, name: str) -> None:
        self.fault_state.gone.add(name)
        self.kill(name)

    # Conflicts

    def used_twice(self) -> int:
        return sum(view.duplicates for view in self.observer.views().values())

    def unreachable(self, at: str) -> int:
        self.wait(lambda: self.world.machines[at].idle, RESPONSE_S, RESPONSE_POLL_S)
        return self.observer.views()[at].unreachable

    # Keys

    def set_keys(self, at: Sequence[str], *keys: Key) -> None:
        ring = KeyRing(keys)
        self.observer.mark("phase", f"keys {', '.join(key.id for key in keys)}", at)
        for machine in self._machines(at):
            self.world.set_keys(machine, ring)

    # Judging

    def reported(self, events: Collection[str]) -> int:
        return sum(machine.reports[event] for machine in self.world.machines.values() for event in events)

    def processor_s(self) -> float:
        return sum(machine.processor.worked_s for machine in self.world.machines.values())

    def claim(self, text: str, held: object) -> None:
        if not held:
            self.checkers.report("claim", self.world.now, text)

    def expect_majority(self) -> None:
        self.expect_healthy_disks()
        self.world.emit(QuorumConnected(self.world.now))

    def expect_healthy_disks(self) -> None:
        """Limits the duration of all future commits, because a stalled disk would be another fault."""
        self.world.limit_commits(HEALTHY_COMMIT_S)

    def recall_names(self) -> None:
        """Restarts the pods of all StatefulSets on random nodes, then deletes them and releases all names."""
        stateful = self.fault_state.stateful
        self.wait(partial(self._are_gone, stateful.delete_pods()), RESPONSE_S)
        self.wait(partial(_all_done, stateful.start_pods()), RESPONSE_S)
        self.wait(partial(self._are_gone, stateful.delete_pods()), RESPONSE_S)
        self.clients.forget_names()

    def _are_gone(self, clients: Sequence[Client]) -> bool:
        return not any(client.key in self.clients.active for client in clients)

    def settle(self) -> None:
        """Ends all faults and waits for convergence, for `SETTLE_ROUNDS` plus the backlog of slow links."""
        self.world.emit(QuorumConnected(self.world.now, begins=False))
        catalog.end(self.fault_state)
        self._note_healing()
        for machine in self.world.machines.values():
            if not machine.running:
                self._boot(machine)
        self.observer.mark("phase", "all faults are healed")
        began = self.world.now
        wait_s = SETTLE_ROUNDS * self.world.gossip.probe_interval_s
        has_converged = self.wait(
            self._has_converged, self._queued_s + wait_s, self.world.gossip.probe_interval_s
        )
        if not has_converged and not any(
            machine.idle and is_ready(machine) for machine in self.world.running()
        ):
            wait_s += self.world.allocation.sync_wait_s  # a restarted daemon waits that long for lost peers
            has_converged = self.wait(self._has_converged, wait_s, self.world.gossip.probe_interval_s)
        if not has_converged:
            state = "; ".join(self._convergence_obstacles()) or "the daemons' state keeps changing"
            self.checkers.report(
                "convergence", self.world.now, f"no convergence within {wait_s:g} s after healing: {state}"
            )
        else:
            self.observer.mark("phase", f"converged after {self.world.now - began:.1f} s")

    def judge(self) -> None:
        """Waits for convergence and cooldowns, checks the final state, and allocates every address."""
        self.phases.begin_final_check()
        # `records` is a cached property, so this tests whether it was used without creating it.
        if "records" in vars(self):
            self.records.finish()
        self.clients.stay()
        if self._name_clients is not None:
            self._name_clients.stop()
        self.settle()
        # Let the allocations that are no longer renewed expire.
        self.run(EXPIRED_TTLS * self.clients.ttl_s_max)
        self.recall_names()
        self.clients.release_inherited()
        # An owner does not allocate an address that it knows to be in use on another daemon, and reports it
        # as *lent*. If the owner has missed the release, the address becomes free only after a timeout.
        self.wait(self._lends_nothing, self.world.allocation.unrenewed_loan_s, SLICE_S)
        # On slow links, packets of machines that are gone may still be in flight.
        self.run(self._queued_s + quiet_s(self.world.allocation))
        if self.clients.release_inherited():  # an operator has removed lost electors meanwhile
            self.run(quiet_s(self.world.allocation))
        # Wait for any commit or grant in progress. If daemons still disagree, the checkers report it below.
        self.wait(self._has_converged, RESPONSE_S, self.world.gossip.probe_interval_s)
        self.clients.follow()
        self.observer.observe(settled=True, gone=frozenset(self.fault_state.gone))
        # In a larger cluster, allocating every address would take longer than the rest of the run.
        if len(self.world.machines) <= FORMED_MAX:
            self._check_allocatable()

    @property
    def _queued_s(self) -> float:
        """Seconds until slow links have sent all the datagrams that are queued now."""
        return max(0.0, self.world.network.drained_at - self.world.now)

    def _check_allocatable(self) -> None:
        """Checks that every free address can be allocated, and that no allocation has leaked or been lost."""
        views = {name: view for name, view in self.observer.views().items() if view.serving}
        if not views:
            return
        # A client that never got its response may have two allocations, if its daemon left before the retry.
        may_be_duplicated = {
            key for key, client in self.clients.active.items() if client.durable and self.world.departed
        }
        for name, view in views.items():
            keys = {client.key for client in self.clients.active.values() if client.machine.name == name}
            leaked = sorted(
                key for key in view.keys - keys - may_be_duplicated if not key.startswith(GATEWAY)
            )
            if leaked:
                self.checkers.report(
                    "durability", self.world.now, f"{name} has keys that no client uses: {leaked[:5]}"
                )
            missing = sorted(self._held_keys(name) - view.keys)
            if missing:
                self.checkers.report("durability", self.world.now, f"{name} has lost the keys {missing[:5]}")
        first = next(iter(views.values()))
        pools = [pool.name for pool in self.clients.client_pools()]
        used = sum(view.used.get(name, 0) for view in views.values() for name in pools)
        withheld = sum(min(view.withheld, view.lent) for view in views.values())
        reserved = sum(view.reserved for view in views.values())
        # Take the maximum, because some daemons may not know yet who received the addresses of a daemon that
        # left.
        unreachable = max(view.unreachable for view in views.values())
        expected = first.size - unreachable - used - withheld - reserved
        if (
            expected > EXHAUST_MAX
            or self.checkers.violations
            or not all(map(_is_fully_allocatable, self.clients.client_pools()))
        ):
            return
        names = self._rng.sample(list(views), min(len(views), FINAL_DAEMONS_MAX))
        count = self._allocate_sequentially(names) + self._exhaust_pools(names)
        if count != expected:
            text = f"{count} of {expected} addresses could be allocated at the end; {used} are in use"
            self.checkers.report("work", self.world.now, text)
        count = self._allocate_reserved(list(views)) if reserved else 0
        if count != reserved:
            text = f"{count} of {reserved} reserved addresses could be allocated on request at the end"
            self.checkers.report("work", self.world.now, text)

    def _held_keys(self, name: str) -> set[str]:
        """Returns the keys of the clients that hold an allocation from a daemon's current identity."""
        return {
            client.key
            for client in self.clients.active.values()
            if client.machine.name == name
            and client.size
            and not client.leaving
            and client.identity == client.machine.identity
            if not self._may_be_lost(client)
        }

    def _may_be_lost(self, client: Client) -> bool:
        """Returns whether a client's allocation may have been transferred to a machine that lost its disk."""
        may_have_moved = client.durable and client.machine.reports["space-bequeathed"] > 0
        lost = bool(self.fault_state.gone) or self.world.has_lost_records
        return may_have_moved and TRANSFERRED in client.tags and lost

    def _allocate_sequentially(self, names: list[str]) -> int:
        """Requests a few addresses, one at a time, from each sequential pool. Returns how many it got."""
        allocated = 0
        for pool in self.clients.client_pools():
            if pool.order is not Order.SEQUENTIAL:
                continue
            for _ in range(SEQUENTIAL_REQUESTS):
                client = self.clients.add(
                    self.world.machines[self._rng.choice(names)], ClientBehaviour(), pool.name
                )
                self.wait(partial(_all_done, [client]), RESPONSE_S, 0.01)
                allocated += client.size
        return allocated

    def _exhaust_pools(self, names: list[str]) -> int:
        """Allocates from the named daemons until all pools are exhausted, and returns the count."""
        allocated = 0
        for pool in self.clients.client_pools():
            clients: list[Client] = []
            while True:
                batch = [
                    self.clients.add(
                        self.world.machines[self._rng.choice(names)], ClientBehaviour(), pool.name
                    )
                    for _ in range(2 * len(names))
                ]
                self.wait(partial(_all_done, batch), RESPONSE_S, 0.05)
                clients += batch
                if not any(client.size for client in batch):
                    break
            allocated += sum(client.size for client in clients)
        return allocated

    def _allocate_reserved(self, names: list[str]) -> int:
        """Requests each reserved or pre-allocated address as an entitled client. Returns how many it got."""
        clients = [
            self.clients.add_with_options(self.world.machines[self._rng.choice(names)], options)
            for pool in self.world.pools
            for options in reserved_requests(pool)
        ]
        self.wait(partial(_all_done, clients), RESPONSE_S, 0.05)
        return sum(client.size for client in clients)

    def _lends_nothing(self) -> bool:
        return not any(view.lent for view in self.observer.views().values())

    def _has_converged(self) -> bool:
        return not self._convergence_obstacles()

    def _convergence_obstacles(self) -> list[str]:
        """Returns the reasons why the cluster has not converged, and tells leaving daemons to stay."""
        removing = [
            removal.waiting_for for removal in self.fault_state.removals if not removal.is_done_or_stalled
        ]
        if removing:
            return [f"a removal {name}" for name in removing]
        lost = bool(self.fault_state.gone - self.fault_state.removed) or self.world.has_lost_records
        # After a loss, the change may be waiting for the lost daemon.
        if self.fault_state.changes_in_progress and not lost:
            return ["a pool change is still undecided"]
        deleted = self._kubernetes.pending if "_kubernetes" in vars(self) else ()
        if deleted:
            return [f"{', '.join(deleted)} deleted, and not removed"]
        excluded = self.fault_state.gone | self.fault_state.retired
        expected = [machine for machine in self.world.machines.values() if machine.name not in excluded]
        down = [machine.name for machine in expected if not machine.running]
        if down:
            return [f"{', '.join(down)} down"]
        views = self.observer.views()
        busy = [machine.name for machine in expected if machine.name not in views]
        if busy:
            return [f"{', '.join(busy)} busy"]
        leaving = [machine for machine in expected if self.fault_state.leaving(machine)]
        for machine in leaving:
            self.fault_state.tell_to_stay(machine)
        if leaving:
            return [f"{', '.join(machine.name for machine in leaving)} leaving"]
        lost = lost or bool(self.world.departed)
        return [*disagreements(views, lost=lost), *differences(views)]

    def _boot(self, machine: Machine) -> None:
        self.fault_state.restart_daemon(machine)

    def _machines(self, names: Sequence[str]) -> list[Machine]:
        return [self.world.machines[name] for name in names]

    def wait(self, condition: Callable[[], bool], seconds: float, slice_s: float = 0.2) -> bool:
        """Advances time until a condition holds, for at most `seconds`, and returns whether it holds."""
        until = self.world.now + seconds
        while not condition():
            if self.world.now >= until:
                return False
            self.world.timeline.run(self.world.now + slice_s)
        return True


def _is_fully_allocatable(pool: Pool) -> bool:
    """Returns whether plain requests can allocate all of a pool's addresses."""
    return not (is_dual_stack(pool) or pool.disabled or pool.node_limit is not None or pool.per_node)


def _all_done(clients: Sequence[Client]) -> bool:
    """Returns whether every client has either received an allocation or given up."""
    return all(client.size or client.leaving for client in clients)
