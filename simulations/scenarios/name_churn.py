"""
Clients use ever new sticky names and cluster-wide keys, as a CI system does, and release each one soon.

Most names move to another node before their release, and take their addresses along. The daemons are never
idle, and the rings must stay small nevertheless.
"""

from __future__ import annotations

from collections import deque
from random import Random
from typing import TYPE_CHECKING

from simulations.simulator.facts import RecentUse
from simulations.simulator.workloads.cluster_keys import NameClients

if TYPE_CHECKING:
    from simulations.simulator.simulated_stage import SimulatedStage

NODES = 3
"""The default number of daemons at the start."""
MINUTES = 2.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/16"
"""The pool is large, so that no request has to wait for a cooldown."""
PRESET = "lan"
"""The default timings, because the short pauses of the preset `test` would hide fragments."""
VIRTUAL = True
"""Declares that `play` sends its own requests to the nodes, which is possible only in virtual time."""
NAMES_PER_S = 4
"""The rate of new names in the whole cluster."""
HOLD_S = 1.0
"""How long a client holds its name."""
CLEANUP_S = 10
"""Seconds for which a released name, or an address whose cooldown has ended, may remain in the ring."""


def play(stage: SimulatedStage) -> None:
    """Uses names at a constant rate, and has the size of the ring checked every second."""
    stage.expect_healthy_disks()
    stage.load(adds_per_s=1.0, hold_s=5.0)
    clients = NameClients(stage.clients, Random(stage.world.now))
    released = deque([0] * CLEANUP_S, maxlen=round(stage.world.allocation.cooldown_s) + CLEANUP_S + 1)
    requested = 0
    for _ in range(round(stage.seconds)):
        for _ in range(NAMES_PER_S):
            clients.use_new_name(HOLD_S, moves=requested % NAMES_PER_S > 0 and len(stage.names) > 1)
            requested += 1
            stage.run(1 / NAMES_PER_S)
        released.append(clients.released_count)
        recent = RecentUse(names=requested - released[-CLEANUP_S - 1], addresses=requested - released[0])
        stage.observer.observe(recent=recent)
    is_done = stage.wait(lambda: clients.released_count == requested, CLEANUP_S)
    stage.claim("every name gets an address and is released", is_done)
