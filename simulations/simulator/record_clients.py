"""
Simulated clients of durable records, which are the allocations that must survive the loss of a disk.

There are three kinds of record:

- An *ordinary* durable key belongs to the node at which it was first requested.
- A *cluster-wide* key can be requested and released at any daemon.
- A *sticky name* keeps its addresses from one pod to the next, on any node.

These clients represent virtual machines and StatefulSets, so they outlive both the host that served them and
its disk. Each client has at most one request in progress. The `records` checker evaluates the responses.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from ring.address import Family
from ring.ring import Ring
from simulations.checkers.base import Address
from simulations.simulator.facts import RecordKind, RecordRequested, RecordResult
from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.health import HealthMonitor
from simulations.simulator.workloads.clients import RETRY_S
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.views import addresses_of
from weaveipam.core.protocol.keys import idle_name_key
from weaveipam.core.protocol.requests import Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    Allocations,
    GetAllocations,
    Release,
    Released,
    Want,
)
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.requests.status import GetRing, RingView
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, RingId
from weaveipam.core.state.replicas import renamed_key
from weaveipam.core.state.sticky_names import name_address

WAIT_S = 3.0
"""Seconds for which a request may wait at the daemon."""


@dataclass(slots=True, eq=False)
class RecordClient:
    """The client of one key or sticky name."""

    key: str
    kind: RecordKind
    node: str
    """The node of its first request. An ordinary key belongs to that node."""
    addresses: tuple[Address, ...] = ()
    """The addresses of its latest successful allocation, even if it has released them since."""
    is_held: bool = False
    """Whether the client has received addresses, and has not asked to release them since."""
    is_releasing: bool = False
    """Whether its latest request was a release that has not succeeded."""
    is_busy: bool = False
    """Whether it has a request in progress."""
    may_allocate_at: float = 0.0
    """The earliest time for a new allocation. Until then, a delayed copy of the release could undo it."""


class RecordClients:
    """Sends the requests of all `RecordClient`s, and reports them and their results to the checkers."""

    def __init__(self, state: FaultState, monitor: HealthMonitor) -> None:
        self.by_key: dict[str, RecordClient] = {}
        self._state = state
        self._world = state.world
        self._monitor = monitor

    def add(self, key: str, kind: RecordKind, node: str) -> RecordClient:
        """Creates a client without sending a request."""
        client = self.by_key[key] = RecordClient(key, kind, node)
        # Exempt the key from garbage collection, which would hide a released record that has reappeared.
        self._state.clients.other_keys += [key, *(renamed_key(key, name) for name in self._world.machines)]
        return client

    def allocate(
        self, client: RecordClient, machine: Machine, address: Address | None = None, ttl_s: int | None = None
    ) -> None:
        """
        Requests the client's addresses from a running daemon, or specifically `address` if it is given.

        `ttl_s` sets or changes the TTL of a key. The key must not expire before the run ends.
        """
        want = Want(pools=(self._state.clients.client_pools()[0].name,))
        if address is not None:
            want = replace(want, family=address[0].family, within=(address[1],))
        request = Allocate(client.key, wants=(want,), wait_s=WAIT_S, at=1 + int(self._world.now))
        if client.kind == "sticky":
            pod = f"pod-{self._world.next_request()}"
            request = replace(request, key=pod, name=client.key, sticky=True)
        else:
            is_durable, is_cluster_wide = client.kind != "volatile", client.kind == "cluster"
            request = replace(request, durable=is_durable, cluster_wide=is_cluster_wide, ttl_s=ttl_s)
        if client.is_held and self._monitor.unremoved():
            self._state.count("repeated-before-removal")
        report_result = self._report_request(client, machine, is_allocation=True, ttl_s=request.ttl_s)

        def on_response(response: Response | None) -> None:
            if isinstance(response, Allocated):
                client.addresses, client.is_held = addresses_of(response.allocation), True
                report_result(
                    client.addresses,
                    {machine.name if response.node is None else response.node.name},
                    response,
                )
            else:
                report_result(None, set(), response)
            if client.kind == "sticky":
                self._delete_pod(client, machine, request.key)

        self._send(machine, request, on_response)

    def _delete_pod(self, client: RecordClient, machine: Machine, pod: str) -> None:
        """Releases a pod's key, so that no pod uses its sticky name. The client is busy until then."""
        client.is_busy = machine.name not in self._state.gone

        def on_response(response: Response | None) -> None:
            client.is_busy = client.is_busy and not isinstance(response, Released)
            if client.is_busy:
                self._world.timeline.after(RETRY_S, self._delete_pod, client, machine, pod)

        if machine.running:
            self._send(machine, Release(pod), on_response)
        else:
            on_response(None)

    def release(self, client: RecordClient, machine: Machine, *, everywhere: bool) -> None:
        """Releases the client's record on one running daemon or, if `everywhere` is set, on all members."""
        request = Release(idle_name_key(client.key) if client.kind == "sticky" else client.key)
        client.is_held, client.is_releasing = False, True
        report_result = self._report_request(client, machine, is_allocation=False)
        # Releasing a name has no effect on a pod that still uses it, such as a pod from a restored snapshot.
        has_pod = client.kind == "sticky" and any(
            not allocation.is_idle for _, allocation in self.find(client)
        )

        def on_response(response: Response | None) -> None:
            replies: dict[str, object] = {machine.name: response}
            if isinstance(response, MemberResponses) and not response.silent:
                replies = {member.peer.name: member.response for member in response.responses}
            if has_pod or not all(isinstance(reply, Released) for reply in replies.values()):
                report_result(None, set(), response)
                return
            client.is_releasing = False
            report_result((), {name for name, reply in replies.items() if reply != Released(())}, response)

        if everywhere and self._world.network.quality.late:
            client.may_allocate_at = self._world.now + WAIT_S + self._world.network.quality.late_s
        self._send(machine, AskMembers(request) if everywhere else request, on_response)

    def find(self, client: RecordClient) -> list[tuple[Machine, Allocation]]:
        """
        Returns the allocations that the daemons list for a client, skipping daemons that cannot be queried.

        This includes keys that a daemon has renamed to `KEY of NODE` because it had a duplicate.
        """
        matches = []
        for machine in self._world.running():
            listing = machine.show(GetAllocations()) if machine.idle else None
            listed = listing.allocations if isinstance(listing, Allocations) else ()
            matches += [
                (machine, allocation)
                for allocation in listed
                if client.key in {allocation.name, allocation.key.partition(" of ")[0]}
            ]
        return matches

    def name_owner(self, client: RecordClient) -> Machine | None:
        """
        Returns the machine that controls a sticky name, or None unless all running daemons agree on one.

        The name address may still belong to an earlier identity of that machine's daemon.
        """
        ring, address = RingId(DEFAULT_NETWORK, Family.V6), name_address(client.key).start
        names = set[str]()
        for machine in self._world.running():
            view = machine.show(GetRing(ring)) if machine.idle else None
            run = Ring.of(view.runs).at(address) if isinstance(view, RingView) else None
            if run is None or run.owner != run.author:
                return None
            names.add(run.owner.name)
        return next((machine for machine in self._world.running() if names == {machine.name}), None)

    def clean_up(self) -> bool:
        """Releases all of the clients' records without checking them. Returns whether none were left."""
        is_complete = all(machine.idle for machine in self._world.running())
        matches = [(client, *match) for client in self.by_key.values() for match in self.find(client)]
        for client, machine, allocation in matches:
            self.discard(client, machine, allocation.key)
        return is_complete and not matches

    def discard(self, client: RecordClient, machine: Machine, key: str) -> None:
        """Releases one of a client's allocations as an operator would. Its state is then unknown."""
        if not client.is_busy and machine.running:
            report_result = self._report_request(client, machine, is_allocation=False)
            report_result(None, set(), None)
            self._send(machine, Release(key), lambda _response: None)

    def _report_request(
        self, client: RecordClient, machine: Machine, *, is_allocation: bool, ttl_s: int | None = None
    ) -> Callable[[tuple[Address, ...] | None, set[str], Response | None], None]:
        """Reports a request to the checkers, and returns a function that reports its `RecordResult`."""
        assert not client.is_busy
        world, was_healthy = self._world, self._monitor.is_healthy
        client.is_busy = True
        world.emit(RecordRequested(world.now, client.key, client.kind, machine.name, is_allocation, ttl_s))

        def report_result(
            addresses: tuple[Address, ...] | None, holders: set[str], response: Response | None
        ) -> None:
            client.is_busy = False
            is_healthy = was_healthy and self._monitor.is_healthy
            detail = response.detail if isinstance(response, Refusal) else ""
            result = RecordResult(world.now, client.key, addresses, frozenset(holders), is_healthy, detail)
            if isinstance(response, Allocated):
                world.allocation_count += 1
                result = replace(result, ttl_s=response.allocation.ttl_s)
            world.emit(result)

        return report_result

    def _send(self, machine: Machine, request: Request, callback: Callable[[Response | None], None]) -> None:
        number = self._world.next_request()
        machine.ask(number, request, lambda result: callback(None if result is None else result.response))
