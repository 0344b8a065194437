"""
The `scale-down` fault: many nodes disappear together, as with an autoscaler or spot instances.

The departing nodes may include most electors (voting members). If the cluster gets advance notice, it can
elect surviving nodes instead, and so keeps its quorum. The notice reaches it in one or both of two ways: the
departing daemons learn that their nodes are cordoned, or the controller asks a daemon to replace them as
electors.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from random import Random

from simulations.simulator.faults.host_faults import FaultState
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.views import is_ready, members_of
from weaveipam.core.protocol.requests.membership import ReplaceElectors
from weaveipam.core.protocol.requests.settings import SetJoin

CORDON, CONTROLLER = "cordon", "controller"
ANNOUNCEMENTS = ((CORDON,), (CONTROLLER,), (CORDON, CONTROLLER))
"""The possible combinations of ways in which a scale-down is announced."""
REPEAT_S = 1.0
"""Seconds between two of the controller's requests to replace the departing electors."""


def scale_down(state: FaultState, rng: Random) -> str:
    """Starts the `scale-down` fault, which occurs at most once. The lost nodes' daemons are then removed."""
    world = state.world
    methods = rng.choice(ANNOUNCEMENTS) if rng.random() < 2 / 3 else ()
    notice_s = rng.choice((0.3, 3.0)) if methods else 0.0

    def begin(survivor: Machine) -> None:
        others = [name for name in world.machines if name not in {*state.gone, survivor.name}]
        if "scaled-down" in state.counts or not (state.is_formed and others and _knows_all(survivor, others)):
            return
        state.count("scaled-down")
        departing = [world.machines[name] for name in rng.sample(others, rng.randint(1, len(others)))]
        make_only_seed(state, survivor)
        announce(state, departing, methods)
        world.timeline.after(notice_s, end, survivor, departing)

    def end(survivor: Machine, departing: Sequence[Machine]) -> None:
        names = [machine.name for machine in departing if machine.name not in state.gone]
        if names and not state.is_over and _knows_all(survivor, names):
            state.observer.mark("crash", f"the cluster shrinks by {', '.join(names)}", names)
            state.lose([world.machines[name] for name in names])
            state.remove(names, survivor.name, rng)

    state.every_on_random_machine(state.until / 3, rng, begin)
    return f"announced by {' and '.join(methods)}, {notice_s:g} s before" if methods else "unannounced"


def _knows_all(machine: Machine, names: Sequence[str]) -> bool:
    """Returns whether a daemon is ready and knows all the named members."""
    return machine.idle and is_ready(machine) and members_of(machine).issuperset(names)


def make_only_seed(state: FaultState, machine: Machine) -> None:
    """Makes a machine the seed through which all others join. No fault destroys the disk of that seed."""
    state.seeds = (machine.name,)
    for other in state.world.machines.values():
        join = tuple(dict.fromkeys((*other.settings.join, machine.settings.endpoint)))
        if other is not machine:
            other.settings = replace(other.settings, join=join)
            if other.running:
                other.ask(state.world.next_request(), SetJoin(join), lambda _result: None)


def announce(state: FaultState, departing: Sequence[Machine], methods: Sequence[str]) -> None:
    """Drains machines and announces their departure in the given ways, until they are lost or uncordoned."""
    world, names = state.world, tuple(sorted(machine.name for machine in departing))
    if not methods:
        return
    for machine in departing:
        state.clients.drain(machine)
        if CORDON in methods:
            state.cordon(machine)

    def replace_electors() -> None:
        if any(name in state.clients.cordoned and name not in state.gone for name in names):
            for leader in [machine for machine in world.running() if machine.name not in names][:1]:
                leader.ask(world.next_request(), ReplaceElectors(names), lambda _result: None)
            world.timeline.after(REPEAT_S, replace_electors)

    if CONTROLLER in methods:
        replace_electors()
