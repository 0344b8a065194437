"""
Simulated operators who remove the daemons of lost machines.

A dead daemon keeps its addresses until an operator removes it. The simulated operator uses `weaveipam peer
remove` as a person would: ask one daemon, read the response, and ask again until the removal is done. If that
daemon is down or does not know the member, the operator tries another daemon. If the removal waits for
another lost member, or is rejected because of one, the operator adds that member to the command.

A member is specified either by its name or, for one particular identity, as `NAME#INCARNATION`. A machine
gets a new identity when it loses its disk, and its earlier identity must then be removed too.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Sequence
from random import Random
from typing import Protocol

from simulations.simulator.facts import Removed
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.world import World
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.core.protocol.requests.membership import DecisionProgress, RemovePeers
from weaveipam.core.protocol.requests.status import GetStatus, Status

REPEAT_S = 0.5
"""Seconds between two progress checks, as in the real command."""
SWITCH_CHANCE = 0.2
"""The probability of switching to another daemon when the current one does not respond."""


class OperatorContext(Protocol):
    """The part of `FaultState` that an operator uses."""

    world: World
    gone: set[str]
    """The machines that are permanently lost. All others survive."""
    removed: set[str]
    """The lost machines whose removal has been confirmed."""
    never_removed: set[str]
    """The lost machines that no operator removes."""

    removals: list[Removal]
    """All removals that operators have started."""

    def end_old_pods(self, machine: Machine) -> None:
        """Ends all pods that use allocations from the machine's earlier identities."""
        ...

    def remove(self, names: Collection[str], at: str, rng: Random) -> Removal:
        """Starts a removal through the daemon `at`."""
        ...

    def count(self, landmark: str) -> None:
        """Counts one occurrence of a landmark, which is a rare situation that `landmarks` lists."""
        ...


REMOVE_COMMAND = re.compile(r"weaveipam peer remove ([^;]*?)(?= --survivors|;|$)")
"""Extracts the names from a removal command that a daemon recommends."""
WAIT_CHECKS_MAX = 5
"""The number of checks after which lost electors are removed, even if a daemon also waits for live ones."""


class AdmissionOperator:
    """
    An operator who helps new daemons to join after the faults have ended.

    A new daemon must be admitted by a quorum of the electors (voting members). If it is waiting for electors
    that are lost, this operator removes them.
    """

    def __init__(self, state: OperatorContext, rng: Random) -> None:
        self._state = state
        self._rng = rng
        self._wait_counts: dict[str, int] = {}
        """
        For each daemon that is not admitted, the number of checks at which it was waiting for lost electors.
        """

    def poll(self) -> None:
        """Checks the status of every daemon now, and then once per second."""
        world = self._state.world
        for machine in world.running():
            if all(removal.is_done_or_stalled for removal in self._state.removals) and world.serving(machine):
                self._check_daemon(machine)
        world.timeline.after(1.0, self.poll)

    def _check_daemon(self, machine: Machine) -> None:
        """Removes the lost electors that a daemon is waiting for, unless it may still hear from others."""
        status = machine.show(GetStatus())
        assert isinstance(status, Status)
        names = _silent_electors(status.why_not_ready)
        if "run weaveipam check" in status.why_not_ready:
            names = _recommended_removals(self._state.world.running())
        lost = self._state.gone - self._state.never_removed
        removable = [name for name in names if "#" in name or name in lost]
        if not removable:
            self._wait_counts.pop(machine.name, None)
            return
        self._wait_counts[machine.name] = self._wait_counts.get(machine.name, 0) + 1
        if len(removable) == len(names) or self._wait_counts[machine.name] >= WAIT_CHECKS_MAX:
            others = [other.name for other in self._state.world.running() if other is not machine]
            self._state.remove(removable, self._rng.choice(others or [machine.name]), self._rng)


def _recommended_removals(machines: Iterable[Machine]) -> list[str]:
    """Returns the sorted members whose removal `weaveipam check` recommends on any of the `machines`."""
    checks = [machine.show(GetCheck()) for machine in machines if machine.running]
    details = [problem.detail for check in checks if isinstance(check, Check) for problem in check.problems]
    commands = [names for detail in details for names in REMOVE_COMMAND.findall(detail)]
    return sorted({name for names in commands for name in names.split()})


def _silent_electors(why_not_ready: str) -> list[str]:
    """Extracts from a new daemon's status the electors that have not responded to it."""
    names = why_not_ready.partition("admit this daemon; no response from ")[2].partition(";")[0]
    return names.split(", ") if names else []


class Removal:
    """One removal command, which is repeated until all specified members have been removed."""

    def __init__(
        self, state: OperatorContext, names: Collection[str], at: str, rng: Random, *, force: bool = False
    ) -> None:
        self.done = False
        self.waiting_for = ""
        """What the removal is waiting for, according to the latest response."""
        self._awaited: set[str] = set()
        """
        The members whose response the removal awaits, or empty if it is also waiting for something else.
        """
        self._state = state
        self._world = state.world
        self._names = sorted(name for name in names if "#" not in name)
        """The names of the lost machines that still have to be removed."""
        self._asked_names: list[str] = []
        """The entries of `_names` in the latest request, which omits those that the daemon does not know."""
        self._identities: set[str] = set()
        """The specific identities that also have to be removed, such as earlier ones of running machines."""
        self._asked_identities: set[str] = set()
        """The entries of `_identities` in the latest request."""
        self._at = at
        self._rng = rng
        self._force = force
        self._needs_survivors = False
        """Whether the request must list all surviving daemons, because a daemon has asked for that."""
        self._lost_identities = {name: self._world.machines[name].identity for name in self._names}
        """The identity that each lost machine had when it was added to the command, by machine name."""
        self._unknown_to: dict[str, set[str]] = {name: set() for name in self._names}
        """For each member to be removed, the daemons that do not know it."""
        for name in sorted(names):
            self._include(name)

    @property
    def is_done_or_stalled(self) -> bool:
        """Whether the removal is done, or is only waiting for lost machines that no operator removes."""
        return self.done or (bool(self._awaited) and self._awaited <= self._state.never_removed)

    def ask(self) -> None:
        """Sends the command, and keeps repeating it until the removal is done."""
        if self.done:
            return
        machine = self._world.machines[self._at]
        if not machine.running:
            self._switch_daemon(1.0 if self._at in self._state.gone else SWITCH_CHANCE)
            self._retry_later()
            return
        self._asked_names = [name for name in self._names if self._at not in self._unknown_to[name]]
        self._asked_identities = {
            name for name in self._identities if self._at not in self._unknown_to.get(name, ())
        }
        if not self._asked_names and not self._asked_identities:
            self._record_unknown(())  # the daemons that knew these members may have been lost since
            self._switch_daemon(1.0, self._uninformed_daemons())
            self._retry_later()
            return
        survivors = tuple(self._surviving_machines()) if self._needs_survivors else None
        request = RemovePeers((*self._asked_names, *sorted(self._asked_identities)), self._force, survivors)
        machine.ask(self._world.next_request(), request, self._handle_result)

    def _surviving_machines(self) -> Sequence[str]:
        return sorted(name for name in self._world.machines if name not in self._state.gone)

    def _retry_later(self) -> None:
        self._world.timeline.after(REPEAT_S, self.ask)

    def _uninformed_daemons(self) -> set[str]:
        """Returns the daemons that know none of the members to remove, so that asking them is pointless."""
        unknown = [self._unknown_to.get(name, set()) for name in (*self._names, *self._identities)]
        return set.intersection(*unknown) if unknown else set()

    def _switch_daemon(self, chance: float, avoided: Collection[str] = ()) -> None:
        """Switches to another running daemon with the probability `chance`."""
        skipped = {*self._names, *avoided}
        candidates = [machine.name for machine in self._world.running() if machine.name not in skipped]
        if candidates and self._rng.random() < chance:
            self._at = self._rng.choice(candidates)

    def _handle_result(self, result: RequestResult | None) -> None:
        response = None if result is None else result.response
        self._awaited = set()
        match response:
            case DecisionProgress():
                self._handle_progress(response)
            case Refusal(cause=Cause.UNKNOWN_MEMBER) if response.subject in (*self._names, *self._identities):
                # The error specifies one unknown member. A person would drop it and try again.
                self.waiting_for = response.detail
                self._record_unknown([response.subject])
                self._world.timeline.after(REPEAT_S / 10, self.ask)
                return
            case Refusal():
                self.waiting_for = response.detail
                if "takes no part in decisions" in response.detail:
                    # A restarted elector accepts only a removal that includes the electors that it waits for.
                    for name in _recommended_removals([self._world.machines[self._at]]):
                        self._include(name)
                self._switch_daemon(1.0)
            case _:
                self._switch_daemon(SWITCH_CHANCE)
        if not self.done:
            self._retry_later()

    def _handle_progress(self, progress: DecisionProgress) -> None:
        """Extends the command if the removal is still waiting, and otherwise records who was removed."""
        self.waiting_for = f"waits for {', '.join(progress.awaited)}; {progress.detail}"
        requested = {*self._asked_names, *self._asked_identities}
        in_progress = [peer for peer in progress.fenced if requested & {peer.name, str(peer)}]
        if in_progress or not requested <= {
            name for peer in progress.removed for name in (peer.name, str(peer))
        }:
            self._needs_survivors = self._needs_survivors or progress.needs_survivors
            self._awaited = set(() if progress.busy else progress.awaited)
            for name in progress.awaited:
                self._include(name)
            return
        not_removed = [
            name for name in self._asked_names if self._lost_identities[name] not in progress.removed
        ]
        removed_names = {identity.partition("#")[0] for identity in self._asked_identities}
        self._state.removed.update(
            removed_names.intersection(self._state.gone).union(self._asked_names).difference(not_removed)
        )
        self._names = [name for name in self._names if name not in self._asked_names]
        self._world.emit(Removed(self._world.now, progress.removed))
        # If a daemon appears to be running, its bare name selects only its earlier identities. The identity
        # that was lost last may therefore still be a member, and must be specified explicitly.
        self._identities -= self._asked_identities
        self._identities.update(str(self._lost_identities[name]) for name in not_removed)
        self._record_unknown(())  # the command may still list members that no remaining daemon knows
        self.done = not self._names and not self._identities
        if not self.done:
            self._switch_daemon(1.0)

    def _include(self, awaited: str) -> None:
        """Adds an awaited member to the command, if it is certain that the member will never respond."""
        if awaited in self._state.never_removed:
            return
        if awaited in self._unknown_to or awaited in self._state.gone:
            self._unknown_to[awaited] = set()  # the daemon that is waiting for this member evidently knows it
        if awaited in self._state.gone:
            if awaited not in self._names:
                self._names.append(awaited)
                self._lost_identities[awaited] = self._world.machines[awaited].identity
            return
        name, _, incarnation = awaited.partition("#")
        if incarnation and awaited not in self._identities:
            self._state.count("removed-earlier")
            self._state.end_old_pods(self._world.machines[name])
            self._identities.add(awaited)

    def _record_unknown(self, names: Sequence[str]) -> None:
        """Records that the current daemon does not know `names`, and drops members that no survivor knows."""
        for name in names:
            self._unknown_to.setdefault(name, set()).add(self._at)
        survivors = self._surviving_machines()
        for name in [
            unknown for unknown, daemons in self._unknown_to.items() if daemons.issuperset(survivors)
        ]:
            self._names = [other for other in self._names if other != name]
            self._identities.discard(name)
        if not self._names and not self._identities:
            self.done = True
