"""
The Kubernetes around a simulated cluster, as far as the controller sees it: Node objects that are deleted.

The controller decides with `removal` and `survivors` of `weaveipam.controller.nodes`, every few seconds, from
the answers of one daemon.
"""

from __future__ import annotations

from collections.abc import Collection

from simulations.simulator.clock import WALL_EPOCH_S
from simulations.simulator.facts import Condemned, Removed
from simulations.simulator.host_faults import FaultState
from simulations.simulator.machine import Answered, Machine
from weaveipam.controller.nodes.removal import Bindings, MemberInfo, NodeInfo, RemovalPlan, RemovalPlanner
from weaveipam.controller.nodes.survivors import survivors_of
from weaveipam.core.forming.new_identity import INCARNATION_RANDOM_BITS
from weaveipam.core.protocol.requests import Request
from weaveipam.core.protocol.requests.membership import DecisionProgress, RemovePeers, ReplaceElectors
from weaveipam.core.protocol.requests.status import GetMembers, MemberList

GRACE_S = 10.0
LOOK_S = 2.0
"""Seconds between two checks by the controller."""

INCARNATION_RATE = 1000 / 1024
"""Seconds by which the incarnations of simulated daemons advance in one second."""


class NodePool:
    """The Nodes; every machine has one from the first check until its Node is deleted."""

    def __init__(self, state: FaultState) -> None:
        self._trouble = state
        self._world = state.world
        self._nodes: dict[str, NodeInfo] = {}
        """By name."""
        self._deleted: set[str] = set()
        self._bindings: Bindings = {}
        self._leader = ""
        self._needs_survivors = False
        self._deletions = RemovalPlanner()
        self._look()

    def drain(self, names: Collection[str]) -> None:
        """Cordon these machines: remove their pods, and send no new ones there."""
        self._register()
        for name in names:
            self._nodes[name] = self._nodes[name]._replace(is_leaving=True)
            self._trouble.cordon(self._world.machines[name])
            self._trouble.clients.drain(self._world.machines[name])

    def delete(self, names: Collection[str]) -> None:
        """Delete the Node objects, and switch the hosts off for good."""
        self._register()
        machines = [self._world.machines[name] for name in names]
        self._world.hear(Condemned(self._world.now, tuple(machine.life for machine in machines)))
        for name in names:
            del self._nodes[name]
            self._deleted.add(name)
        self._trouble.lose(machines)

    @property
    def pending(self) -> list[str]:
        """Machines whose Nodes were deleted, and whose daemons are not removed yet."""
        return sorted(self._deleted - self._trouble.removed)

    def _register(self) -> None:
        """Add missing Nodes: a kubelet registers its Node before any pod, and so any daemon, starts there."""
        for name, machine in self._world.machines.items():
            if name not in self._nodes and name not in self._deleted:
                born_s = (machine.life.incarnation >> INCARNATION_RANDOM_BITS) / 1000
                self._nodes[name] = NodeInfo(name, f"uid-{name}", born_s - LOOK_S)

    def _look(self) -> None:
        """Do what the leading controller does every few seconds."""
        self._world.timeline.after(LOOK_S, self._look)
        self._register()
        leader = self._lead()
        if leader is None:
            return
        if leader.name != self._leader:  # another replica, which knows only what is stored
            self._leader, self._deletions = leader.name, RemovalPlanner(grace_s=GRACE_S)
        members = members_of(leader)
        self._note_removed({member.name for member in members if member.is_removed})
        plan = self._deletions.plan(
            members,
            tuple(self._nodes.values()),
            self._bindings,
            self._world.now,
            (WALL_EPOCH_S + self._world.now) * INCARNATION_RATE,
        )
        self._bindings = plan.bindings
        self._act(leader, plan, members)

    def _lead(self) -> Machine | None:
        """The daemon beside the leader: it stays until its Node is drained, then the newest one follows."""
        ready = {
            machine.name: machine
            for machine in self._world.running()
            if machine.name in self._nodes and self._world.serving(machine)
        }
        staying = [machine for name, machine in ready.items() if not self._nodes[name].is_leaving]
        if self._leader in ready and not self._nodes[self._leader].is_leaving:
            return ready[self._leader]
        return staying[-1] if staying else next(iter(ready.values()), None)

    def _act(self, leader: Machine, plan: RemovalPlan, members: Collection[MemberInfo]) -> None:
        if plan.leaving:
            self._ask(leader, ReplaceElectors(plan.leaving))
        if plan.remove:
            survivors = survivors_of(plan, members, tuple(self._nodes.values()), plan.remove)
            named = survivors.names if self._needs_survivors and survivors.are_all else None
            self._ask(leader, RemovePeers(plan.remove, survivors=named))

    def _ask(self, leader: Machine, request: Request) -> None:
        if leader.running:
            leader.ask(self._world.next_request(), request, self._heard)

    def _heard(self, answered: Answered | None) -> None:
        view = None if answered is None else answered.response
        if isinstance(view, DecisionProgress):
            self._needs_survivors = view.needs_survivors or (self._needs_survivors and bool(self.pending))
            self._note_removed({peer.name for peer in view.removed})

    def _note_removed(self, names: Collection[str]) -> None:
        """Record daemons whose addresses were taken over; no machine here has had another identity."""
        fresh = sorted(self._deleted.intersection(names) - self._trouble.removed)
        if fresh:
            lives = tuple(self._world.machines[name].life for name in fresh)
            self._world.hear(Removed(self._world.now, lives))
            self._trouble.removed.update(fresh)


def members_of(machine: Machine) -> list[MemberInfo]:
    """The members that the daemon beside a controller reports; the daemon must be `idle`."""
    shown = machine.show(GetMembers())
    assert isinstance(shown, MemberList)
    return [
        MemberInfo(
            member.peer.name, f"{member.peer.incarnation:016x}", member.state.name.lower(), member.removed
        )
        for member in shown.members
    ]
