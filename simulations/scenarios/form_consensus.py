"""Daemons that know only the cluster size form one cluster, despite partitions, crashes and power loss."""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
MINUTES = 1.0
CONSENSUS = True
FORMED = False
CRASHES = 40


def play(stage: Stage) -> None:
    """
    Disrupts the formation of the cluster, and checks that all daemons serve in the end.

    The daemons start in two partitioned halves. They then crash in turn on slow and lossy links, and finally
    all lose power.
    """
    names = stage.names
    half = len(names) // 2
    stage.split(names[:half], names[half : 2 * half])
    stage.run(stage.seconds / 5)
    stage.heal()
    stage.impair(names, delay_s=0.1, loss=0.3)
    turn_s = stage.seconds * 2 / 5 / CRASHES
    for turn in range(CRASHES):
        victim = names[turn % len(names)]
        stage.kill(victim)
        stage.run(turn_s / 4)
        stage.start(victim)
        stage.run(turn_s * 3 / 4)
    stage.heal()
    stage.power_cut(*names)
    stage.run(stage.seconds / 20)
    stage.start(*names)
    stage.run(stage.seconds * 3 / 20)
    stage.claim("all daemons allocate", try_allocate(stage, names))
    stage.load(adds_per_s=2.0, hold_s=5.0)
    stage.run(stage.seconds / 5)
