"""
An operator who has lost machines removed, and repeats the command until that is done.

The operator uses `weaveipam peer remove` as a person does: ask one daemon, read the answer, ask again, and
switch to another daemon if that one is gone or does not know the named one.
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
"""Seconds between two progress checks, as in the command."""
TURN = 0.2
"""Chance to ask another daemon when one does not answer."""


class Surroundings(Protocol):
    """What an operator knows and can do besides."""

    world: World
    gone: set[str]
    """Machines that do not come back; all others survive."""
    removed: set[str]
    """Those of them whose removal has been confirmed."""
    off: set[str]
    """Those of them that nobody removes."""

    removals: list[Removal]
    """Every command so far."""

    def empty(self, machine: Machine) -> None:
        """End all pods that use allocations of the machine's earlier identities."""
        ...

    def remove(self, names: Collection[str], at: str, rng: Random) -> Removal:
        """Give a command to a daemon."""
        ...

    def count(self, landmark: str) -> None:
        """Count a landmark."""
        ...


COMMAND = re.compile(r"weaveipam peer remove ([^;]*?)(?= --survivors|;|$)")
"""The names in a removal command that a daemon recommends."""
PATIENCE = 5
"""After so many checks of a daemon that is not admitted, lost electors are removed even if others run."""


class Attendant:
    """Waits until faults are over, then removes lost electors that keep daemons from being admitted."""

    def __init__(self, around: Surroundings, rng: Random) -> None:
        self._around = around
        self._rng = rng
        self._waits: dict[str, int] = {}
        """By daemon that is not admitted: how often it reported this while some electors were gone."""

    def look(self) -> None:
        """Read the status of every daemon, now and every second from now on."""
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
        """The daemons that `weaveipam check` recommends to remove, on any daemon."""
        checks = [machine.show(GetCheck()) for machine in self._around.world.running()]
        details = [
            problem.detail for check in checks if isinstance(check, Check) for problem in check.problems
        ]
        return {name for detail in details for names in COMMAND.findall(detail) for name in names.split()}


def _missing(why: str) -> list[str]:
    """Electors that have not answered a new daemon, by its status."""
    names = why.partition("not heard yet: ")[2].partition(";")[0]
    return names.split(", ") if names else []


class Removal:
    """One command, repeated until all named daemons are removed."""

    def __init__(
        self, around: Surroundings, names: Collection[str], at: str, rng: Random, *, force: bool = False
    ) -> None:
        self.done = False
        self.told = ""
        """What the removal waits for, by the last answer."""
        self._awaited: set[str] = set()
        """The members that it waits for, if it waits for nothing else."""
        self._around = around
        self._world = around.world
        self._names = sorted(name for name in names if "#" not in name)
        self._asked: list[str] = []
        """The named daemons, without those that the daemon asked last does not know."""
        self._earlier: set[str] = set()
        """Earlier identities of running machines that had to be removed as well."""
        self._asked_earlier: set[str] = set()
        """As `_asked`, of these."""
        self._at = at
        self._rng = rng
        self._force = force
        self._survivors = False
        self._lives = {name: self._world.machines[name].life for name in self._names}
        self._unknown: dict[str, set[str]] = {name: set() for name in self._names}
        """By lost machine: the daemons that do not know its last identity."""
        for name in sorted(names):
            self._include(name)

    @property
    def is_resting(self) -> bool:
        """Whether it is done, or waits only for machines that nobody removes."""
        return self.done or (bool(self._awaited) and self._awaited <= self._around.off)

    def ask(self) -> None:
        """Give the command, for the first time or again."""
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
            self._not_known(())  # daemons that knew them may be gone since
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
        """The daemons that know none of the named ones. A person would not ask them again."""
        unknown = [self._unknown.get(name, set()) for name in (*self._names, *self._earlier)]
        return set.intersection(*unknown) if unknown else set()

    def _turn(self, chance: float, avoided: Collection[str] = ()) -> None:
        """Switch to another daemon, with this chance."""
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
                # The error names one unknown member. A person deletes it from the command, and tries again.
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
        # While a daemon seems to run, its name means an earlier identity, which was removed; so name the last
        # one.
        self._earlier -= self._asked_earlier
        self._earlier.update(str(self._lives[name]) for name in late)
        self._not_known(())  # others may be named that no remaining daemon knows
        self.done = not self._names and not self._earlier
        if not self.done:
            self._turn(1.0)

    def _include(self, awaited: str) -> None:
        """Add a daemon that will never answer to the command, once that is certain."""
        if awaited in self._around.off:
            return
        if awaited in self._unknown or awaited in self._around.gone:
            self._unknown[awaited] = set()  # the daemon that waits for it knows it by now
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
        """Drop identities that were never part of the cluster, as far as any remaining daemon knows."""
        for name in names:
            self._unknown.setdefault(name, set()).add(self._at)
        left = self._left()
        for name in [unknown for unknown, by in self._unknown.items() if by.issuperset(left)]:
            self._names = [kept for kept in self._names if kept != name]
            self._earlier.discard(name)
        if not self._names and not self._earlier:
            self.done = True
