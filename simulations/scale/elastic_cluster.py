"""
A simulated cluster with one pod pool, on which a measurement does what Kubernetes would do.

The daemons gossip, transfer addresses and make decisions as usual, but no checker watches them. To save CPU
time, the cooldown is short, and the daemons probe less often and repeat less gossip than by default, which
the lossless network allows.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import count

from ring.address import Range
from simulations.simulator.run import pools_of
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.trace import NullTrace
from simulations.simulator.world.views import alive_members_of, count_cidrs, is_ready, ranges_by_owner
from simulations.simulator.world.world import Layout, World
from weaveipam.core.protocol.requests import Request
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Want
from weaveipam.core.protocol.requests.membership import RemovePeers, ReplaceElectors
from weaveipam.core.protocol.requests.settings import SetCordoned

SEEDS = 3
"""The number of nodes that form the cluster."""
BOOT = "first"
"""The boot ID in requests, which marks them as those of pods. These hosts never reboot."""
COOLDOWN_S = 5.0
PROBE_INTERVAL_S = 4.0
ROLLBACK_COUNTER_S = 600.0
"""No disk is rolled back here, so the daemons rarely send the counter that would reveal it."""
POLL_S, TIMEOUT_S = 0.5, 300.0
"""The virtual seconds between two checks of a condition, and until the cluster counts as stuck."""


class ElasticCluster:
    """
    A formed cluster of `SEEDS` nodes, whose pool is the CIDR `pool`.

    Methods that wait advance the virtual time, and raise `TimeoutError` if the cluster is stuck.
    """

    def __init__(self, pool: str, seed: str) -> None:
        layout = Layout(
            pools=pools_of([("pods", pool)]), preset="lan", probe_interval_s=PROBE_INTERVAL_S, seeds=SEEDS
        )
        self._world = world = World(seed, layout, lambda _fact: None)
        world.trace = NullTrace()
        world.gossip = replace(world.gossip, push_again_s=(), retransmission_multiplier=2.0)
        world.allocation = replace(
            world.allocation, cooldown_s=COOLDOWN_S, rollback_counter_s=ROLLBACK_COUNTER_S
        )
        self.nodes: list[str] = []
        """The names of the existing nodes, oldest first."""
        self.rejected_count = 0
        """The number of requests for addresses that have been rejected."""
        self._pending_count = 0
        self._job_numbers = count(1)
        self._start(world.add_founders([f"n{number + 1}" for number in range(SEEDS)]))

    def run(self, seconds: float) -> None:
        """Waits for `seconds`, and then until all requests for addresses have a response."""
        self._world.timeline.run(self._world.now + seconds)
        self._wait(lambda: not self._pending_count, "all pods have a response")

    # Pods

    def start_pod(self, node: str, pod: str) -> None:
        """Requests an address for a pod, without waiting for the response."""
        self._allocate(node, Allocate(pod, boot=BOOT), lambda: None)

    def stop_pod(self, node: str, pod: str) -> None:
        """Releases the address of a pod, without waiting for the response."""
        self._send(node, Release(key=pod))

    def run_jobs(self, node: str, jobs: int) -> None:
        """Starts up to 16 pods that exit as soon as they have an address. They share a request, for speed."""
        if jobs:
            key = f"jobs-{next(self._job_numbers)}"
            request = Allocate(key, wants=(Want(),) * jobs, boot=BOOT)
            self._allocate(node, request, partial(self.stop_pod, node, key))

    def _allocate(self, node: str, request: Allocate, on_allocated: Callable[[], None]) -> None:
        def on_result(result: RequestResult | None) -> None:
            self._pending_count -= 1
            if result is not None and isinstance(result.response, Allocated):
                on_allocated()
            else:
                self.rejected_count += 1

        self._pending_count += 1
        self._world.machines[node].ask(self._world.next_request(), request, on_result)

    # Nodes

    def add_nodes(self, amount: int) -> list[str]:
        """Adds nodes, waits until their daemons are ready, and returns their names."""
        world = self._world
        machines = [world.add(f"n{len(world.machines) + 1}", self.nodes[-SEEDS:]) for _ in range(amount)]
        self._start(machines)
        return [machine.name for machine in machines]

    def cordon(self, nodes: Sequence[str], *, may_stay: bool) -> None:
        """Cordons nodes, and has them replaced as electors. See `SetCordoned` for `may_stay`."""
        for node in nodes:
            self._send(node, SetCordoned(cordoned=True, may_stay=may_stay))
        self._send(next(node for node in self.nodes if node not in nodes), ReplaceElectors(tuple(nodes)))

    def delete_nodes(self, nodes: Sequence[str]) -> None:
        """Powers off nodes, and waits until their daemons are removed and their addresses are reclaimed."""
        for node in nodes:
            self.nodes.remove(node)
            self._world.machines[node].lose_power()
        self.run(self._world.allocation.recently_heard_s)

        def is_reclaimed() -> bool:
            self._send(self.nodes[-1], RemovePeers(tuple(nodes), forced=True))
            return self._ranges_by_owner().keys().isdisjoint(nodes)

        self._wait(is_reclaimed, f"{', '.join(nodes)} are removed")
        # Kubernetes removes a daemon only after gossip has declared it dead. Here, that takes longer.
        self._wait(self._are_others_dead, f"{', '.join(nodes)} are dead")

    def _are_others_dead(self) -> bool:
        return all(alive_members_of(self._world.machines[node]) <= {*self.nodes} for node in self.nodes)

    def _start(self, machines: Sequence[Machine]) -> None:
        for machine in machines:
            machine.start()
        self._wait(lambda: all(it.idle and is_ready(it) for it in machines), "the new daemons are ready")
        self.nodes += [machine.name for machine in machines]

    # Readings

    def count_routes(self) -> list[int]:
        """Returns the number of CIDRs that each owner of addresses exports."""
        return [count_cidrs(owned) for owned in self._ranges_by_owner().values()]

    def count_ranges(self) -> list[int]:
        """Returns the number of separate ranges of each owner of addresses."""
        return [len(owned) for owned in self._ranges_by_owner().values()]

    def _ranges_by_owner(self) -> dict[str, Sequence[Range]]:
        machine = self._world.machines[self.nodes[-1]]
        self._wait(lambda: machine.idle, f"{machine.name} is idle")
        return ranges_by_owner(machine, self._world.rings[0])

    def _send(self, node: str, request: Request) -> None:
        self._world.machines[node].ask(self._world.next_request(), request, lambda _result: None)

    def _wait(self, is_done: Callable[[], bool], condition: str) -> None:
        deadline = self._world.now + TIMEOUT_S
        while not is_done():
            if self._world.now >= deadline:
                raise TimeoutError(f"waited {TIMEOUT_S:g} virtual seconds until {condition}")
            self._world.timeline.run(self._world.now + POLL_S)
