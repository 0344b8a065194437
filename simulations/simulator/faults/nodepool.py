"""
A model of the Node objects of a simulated cluster, and of the controller that reacts to their deletion.

Every few seconds, the controller model queries one daemon, and decides what to do with the production code in
`weaveipam.controller.nodes.removal` and `weaveipam.controller.nodes.survivors`.
"""

from __future__ import annotations

from collections.abc import Collection

from simulations.simulator.facts import RemovalRequested, Removed
from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.world.clock import WALL_EPOCH_S
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.views import progress_of
from weaveipam.controller.nodes.removal import (
    Bindings,
    DecisionInfo,
    MemberInfo,
    NodeInfo,
    RemovalPlan,
    RemovalPlanner,
)
from weaveipam.controller.nodes.survivors import survivors_of
from weaveipam.core.forming.new_identity import INCARNATION_RANDOM_BITS
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Refusal, Request
from weaveipam.core.protocol.requests.membership import DecisionProgress, RemovePeers, ReplaceElectors
from weaveipam.core.protocol.requests.status import GetMembers, MemberList

GRACE_S = 10.0
"""Seconds for which the controller waits before it removes a daemon whose Node is gone."""
CHECK_S = 2.0
"""Seconds between two checks by the controller."""

INCARNATION_RATE = 1000 / 1024
"""Seconds by which the timestamp in a simulated daemon's incarnation advances per virtual second."""


class NodePool:
    """The Kubernetes Nodes and their controller. Each machine has a Node until `delete` is called."""

    def __init__(self, state: FaultState) -> None:
        self._state = state
        self._world = state.world
        self._nodes: dict[str, NodeInfo] = {}
        """The existing Nodes, by name."""
        self._deleted: set[str] = set()
        self._bindings: Bindings = {}
        """The Node that each member runs on, as the controller has recorded it."""
        self._leader = ""
        self._needs_survivors = False
        """Whether a daemon has asked for the list of surviving members, which it needs after quorum loss."""
        self._awaited: dict[str, list[str]] = {}
        """For each closed identity, the identities that its addresses wait for."""
        self._removal_planner = RemovalPlanner()
        self._check()

    def drain(self, names: Collection[str]) -> None:
        """Cordons these Nodes and evicts their pods."""
        self._register()
        for name in names:
            self._nodes[name] = self._nodes[name]._replace(is_leaving=True)
            self._state.cordon(self._world.machines[name])
            self._state.clients.drain(self._world.machines[name])

    def delete(self, names: Collection[str]) -> None:
        """Deletes these Nodes, and permanently powers off their hosts."""
        self._register()
        machines = [self._world.machines[name] for name in names]
        self._world.emit(RemovalRequested(self._world.now, tuple(machine.identity for machine in machines)))
        for name in names:
            del self._nodes[name]
            self._deleted.add(name)
        self._state.lose(machines)

    @property
    def pending(self) -> list[str]:
        """The machines whose Nodes have been deleted, but whose daemons have not been removed yet."""
        return sorted(self._deleted - self._state.removed)

    def _register(self) -> None:
        """Adds the missing Nodes, backdated because a kubelet registers its Node before any daemon starts."""
        for name, machine in self._world.machines.items():
            if name not in self._nodes and name not in self._deleted:
                created_s = (machine.identity.incarnation >> INCARNATION_RANDOM_BITS) / 1000
                self._nodes[name] = NodeInfo(name, f"uid-{name}", created_s - CHECK_S)

    def _check(self) -> None:
        """Performs one of the leading controller's periodic checks."""
        self._world.timeline.after(CHECK_S, self._check)
        self._register()
        leader = self._choose_leader()
        if leader is None:
            return
        if leader.name != self._leader:  # a new leader knows only what its predecessor has stored
            self._leader, self._removal_planner = leader.name, RemovalPlanner(grace_s=GRACE_S)
        members = members_of(leader)
        self._record_removals({member.name for member in members if member.is_removed})
        progress = progress_of(leader)
        absent = [] if progress is None else [*map(str, progress.absent)]
        plan = self._removal_planner.plan(
            members,
            tuple(self._nodes.values()),
            self._bindings,
            self._world.now,
            (WALL_EPOCH_S + self._world.now) * INCARNATION_RATE,
            DecisionInfo(absent=absent, awaited=self._awaited),
        )
        self._bindings = plan.bindings
        self._execute_plan(leader, plan, members)

    def _choose_leader(self) -> Machine | None:
        """
        Returns the leading controller's machine, or None if no daemon can be queried.

        If the leader's Node is drained, the controller on the newest Node takes over.
        """
        ready = {
            machine.name: machine
            for machine in self._world.running()
            if machine.name in self._nodes and self._world.serving(machine)
        }
        staying = [machine for name, machine in ready.items() if not self._nodes[name].is_leaving]
        if self._leader in ready and not self._nodes[self._leader].is_leaving:
            return ready[self._leader]
        return staying[-1] if staying else next(iter(ready.values()), None)

    def _execute_plan(self, leader: Machine, plan: RemovalPlan, members: Collection[MemberInfo]) -> None:
        if plan.leaving:
            self._ask(leader, ReplaceElectors(plan.leaving))
        if names := tuple(it for it in plan.remove if it not in self._removal_planner.rejected):
            survivors = survivors_of(plan, members, tuple(self._nodes.values()), names)
            named = survivors.names if self._needs_survivors and survivors.is_complete else None
            self._ask(leader, RemovePeers(names, survivors=named))

    def _ask(self, leader: Machine, request: Request) -> None:
        if leader.running:
            leader.ask(self._world.next_request(), request, self._handle_result)

    def _handle_result(self, result: RequestResult | None) -> None:
        progress = None if result is None else result.response
        if isinstance(progress, Refusal) and progress.cause is Cause.UNKNOWN_MEMBER:
            self._removal_planner.rejected.add(progress.subject)
        elif isinstance(progress, DecisionProgress):
            self._needs_survivors = progress.needs_survivors or (self._needs_survivors and bool(self.pending))
            self._awaited = {
                str(peer): [*map(str, reclaim.awaited)]
                for reclaim in progress.reclaims
                for peer in reclaim.closed
            }
            self._record_removals({peer.name for peer in progress.removed})

    def _record_removals(self, names: Collection[str]) -> None:
        """Records which deleted Nodes' daemons are removed, assuming one identity per machine."""
        newly_removed = sorted(self._deleted.intersection(names) - self._state.removed)
        if newly_removed:
            identities = tuple(self._world.machines[name].identity for name in newly_removed)
            self._world.emit(Removed(self._world.now, identities))
            self._state.removed.update(newly_removed)


def members_of(machine: Machine) -> list[MemberInfo]:
    """Returns the members that a daemon lists, as the controller sees them. The daemon must be `idle`."""
    response = machine.show(GetMembers())
    assert isinstance(response, MemberList)
    return [
        MemberInfo(
            member.peer.name, f"{member.peer.incarnation:016x}", member.state.name.lower(), member.removed
        )
        for member in response.members
    ]
