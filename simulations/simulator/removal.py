"""
Simulated operators who remove the daemons of lost machines.

An operator uses `weaveipam peer remove` as a person would: ask one daemon, read the response, and ask again
until the removal is done. If that daemon is down or does not know the member, the operator tries another
daemon.

A member is specified either by its name or, for one particular identity, as `NAME#INCARNATION`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from random import Random
from typing import Protocol

from simulations.simulator.facts import Removed
from simulations.simulator.machine import Answered, Machine
from simulations.simulator.world import World
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.conflicts import Check, GetCheck
from weaveipam.core.protocol.requests.membership import DecisionProgress, RemovePeers
from weaveipam.core.protocol.requests.status import GetStatus, Status

REPEAT_S = 0.5
"""Seconds between two progress checks, as in the real command."""
TURN = 0.2
"""The probability of switching to another daemon when the current one does not respond."""


class Surroundings(Protocol):
    """The part of `FaultState` that an operator uses."""

    world: World
    gone: set[str]
    """The machines that are permanently lost. All others survive."""
    removed: set[str]
    """The lost machines whose removal has been confirmed."""
    off: set[str]
    """The lost machines that no operator removes."""

    removals: list[Removal]
    """All removals that operators have started."""

    def empty(self, machine: Machine) -> None:
        """Ends all pods that use allocations from the machine's earlier identities."""
        ...

    def remove(self, names: Collection[str], at: str, rng: Random) -> Removal:
        """Starts a removal through the daemon `at`."""
        ...

    def count(self, landmark: str) -> None:
        """Counts one occurrence of a landmark."""
        ...


COMMAND = re.compile(r"weaveipam peer remove ([^;]*?)(?= --survivors|;|$)")
"""Extracts the names from a removal command that a daemon recommends."""
PATIENCE = 5
"""The number of checks after which lost electors are removed, even if a daemon also waits for live ones."""


class Attendant:
    """An operator who, after the faults have ended, removes lost electors that block a daemon's admission."""

    def __init__(self, around: Surroundings, rng: Random) -> None:
        self._around = around
        self._rng = rng
        self._waits: dict[str, int] = {}
        """
        For each daemon that is not admitted, the number of checks at which it was waiting for lost electors.
        """

    def look(self) -> None:
        """Checks the status of every daemon now, and then once per second."""
        world = self._around.world
        for machine in world.running():
            if all(removal.is_resting for removal in self._around.removals) and world.serving(machine):
                self._read(machine)
        world.timeline.after(1.0, self.look)

    def _read(self, machine: Machine) -> None:
        status = machine.show(GetStatus())
        assert isinstance(status, Status)
        names = _missing(status.why_not_ready)
        if "run weaveipam check" in status.why_not_ready:
            names = sorted(self._advised())
        lost = self._around.gone - self._around.off
        hopeless = [name for name in names if "#" in name or name in lost]
        if not hopeless:
            self._waits.pop(machine.name, None)
            return
        self._waits[machine.name] = self._waits.get(machine.name, 0) + 1
        if len(hopeless) == len(names) or self._waits[machine.name] >= PATIENCE:
            others = [other.name for other in self._around.world.running() if other is not machine]
            self._around.remove(hopeless, self._rng.choice(others or [machine.name]), self._rng)

    def _advised(self) -> set[str]:
        """Returns the members whose removal `weaveipam check` recommends on any daemon."""
        checks = [machine.show(GetCheck()) for machine in self._around.world.running()]
        details = [
            problem.detail for check in checks if isinstance(check, Check) for problem in check.problems
        ]
        return {name for detail in details for names in COMMAND.findall(detail) for name in names.split()}


def _missing(why: str) -> list[str]:
    """Extracts from a new daemon's status the electors that have not responded to it."""
    names = why.partition("not heard yet: ")[2].partition(";")[0]
    return names.split(", ") if names else []


class Removal:
    """One removal command, which is repeated until all specified members have been removed."""

    def __init__(
        self, around: Surroundings, names: Collection[str], at: str, rng: Random, *, force: bool = False
    ) -> None:
        self.done = False
        self.told = ""
        """What the removal is waiting for, according to the latest response."""
        self._awaited: set[str] = set()
        """The members that the removal is waiting for, or empty if it is also waiting for something else."""
        self._around = around
        self._world = around.world
        self._names = sorted(name for name in names if "#" not in name)
        """The names of the lost machines that still have to be removed."""
        self._asked: list[str] = []
        """The entries of `_names` in the latest request, which omits those that the daemon does not know."""
        self._earlier: set[str] = set()
        """The specific identities that also have to be removed, such as earlier ones of running machines."""
        self._asked_earlier: set[str] = set()
        """The entries of `_earlier` in the latest request."""
        self._at = at
        self._rng = rng
        self._force = force
        self._survivors = False
        """Whether the request must list all surviving daemons, because a daemon has asked for that."""
        self._lives = {name: self._world.machines[name].life for name in self._names}
        self._unknown: dict[str, set[str]] = {name: set() for name in self._names}
        """For each member to be removed, the daemons that do not know it."""
        for name in sorted(names):
            self._include(name)

    @property
    def is_resting(self) -> bool:
        """Whether the removal is done, or is only waiting for lost machines that no operator removes."""
        return self.done or (bool(self._awaited) and self._awaited <= self._around.off)

    def ask(self) -> None:
        """Sends the command, and keeps repeating it until the removal is done."""
        if self.done:
            return
        machine = self._world.machines[self._at]
        if not machine.running:
            self._turn(1.0 if self._at in self._around.gone else TURN)
            self._again()
            return
        self._asked = [name for name in self._names if self._at not in self._unknown[name]]
        self._asked_earlier = {name for name in self._earlier if self._at not in self._unknown.get(name, ())}
        if not self._asked and not self._asked_earlier:
            self._not_known(())  # the daemons that knew these members may have been lost since
            self._turn(1.0, self._refusers())
            self._again()
            return
        survivors = tuple(self._left()) if self._survivors else None
        request = RemovePeers((*self._asked, *sorted(self._asked_earlier)), self._force, survivors)
        machine.ask(self._world.next_request(), request, self._heard)

    def _left(self) -> Sequence[str]:
        return sorted(name for name in self._world.machines if name not in self._around.gone)

    def _again(self) -> None:
        self._world.timeline.after(REPEAT_S, self.ask)

    def _refusers(self) -> set[str]:
        """Returns the daemons that know none of the members, which a person would not ask again."""
        unknown = [self._unknown.get(name, set()) for name in (*self._names, *self._earlier)]
        return set.intersection(*unknown) if unknown else set()

    def _turn(self, chance: float, avoided: Collection[str] = ()) -> None:
        """Switches to another running daemon with the probability `chance`."""
        skipped = {*self._names, *avoided}
        up = [machine.name for machine in self._world.running() if machine.name not in skipped]
        if up and self._rng.random() < chance:
            self._at = self._rng.choice(up)

    def _heard(self, answered: Answered | None) -> None:
        response = None if answered is None else answered.response
        self._awaited = set()
        match response:
            case DecisionProgress():
                self._read(response)
            case Refusal(cause=Cause.UNKNOWN_MEMBER) if response.subject in (*self._names, *self._earlier):
                # The error specifies one unknown member. A person would drop it and try again.
                self.told = response.detail
                self._not_known([response.subject])
                self._world.timeline.after(REPEAT_S / 10, self.ask)
                return
            case Refusal():
                self.told = response.detail
                self._turn(1.0)
            case _:
                self._turn(TURN)
        if not self.done:
            self._again()

    def _read(self, view: DecisionProgress) -> None:
        self.told = f"waits for {', '.join(view.awaited)}; {view.detail}"
        named = {*self._asked, *self._asked_earlier}
        open_ends = [peer for peer in view.fenced if named & {peer.name, str(peer)}]
        if open_ends or not named <= {name for peer in view.removed for name in (peer.name, str(peer))}:
            self._survivors = self._survivors or view.needs_survivors
            self._awaited = set(() if view.busy else view.awaited)
            for name in view.awaited:
                self._include(name)
            return
        late = [name for name in self._asked if self._lives[name] not in view.removed]
        over = {identity.partition("#")[0] for identity in self._asked_earlier}
        self._around.removed.update(over.intersection(self._around.gone).union(self._asked).difference(late))
        self._names = [name for name in self._names if name not in self._asked]
        self._world.hear(Removed(self._world.now, view.removed))
        # While a daemon appears to be running, its name refers to an earlier identity, and only that one has
        # been removed. So specify the latest identity explicitly.
        self._earlier -= self._asked_earlier
        self._earlier.update(str(self._lives[name]) for name in late)
        self._not_known(())  # the command may still list members that no remaining daemon knows
        self.done = not self._names and not self._earlier
        if not self.done:
            self._turn(1.0)

    def _include(self, awaited: str) -> None:
        """Adds an awaited member to the command, if it is certain that the member will never respond."""
        if awaited in self._around.off:
            return
        if awaited in self._unknown or awaited in self._around.gone:
            self._unknown[awaited] = set()  # the daemon that is waiting for this member evidently knows it
        if awaited in self._around.gone:
            if awaited not in self._names:
                self._names.append(awaited)
                self._lives[awaited] = self._world.machines[awaited].life
            return
        name, _, incarnation = awaited.partition("#")
        if incarnation and awaited not in self._earlier:
            self._around.count("removed-earlier")
            self._around.empty(self._world.machines[name])
            self._earlier.add(awaited)

    def _not_known(self, names: Sequence[str]) -> None:
        """Records that the current daemon does not know `names`, and drops members that no survivor knows."""
        for name in names:
            self._unknown.setdefault(name, set()).add(self._at)
        left = self._left()
        for name in [unknown for unknown, by in self._unknown.items() if by.issuperset(left)]:
            self._names = [kept for kept in self._names if kept != name]
            self._earlier.discard(name)
        if not self._names and not self._earlier:
            self.done = True
