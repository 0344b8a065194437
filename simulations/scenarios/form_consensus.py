"""
Daemons that know only the cluster size form one cluster, despite partitions, crashes and power loss.

The daemons have no list of seeds, so they must agree by consensus on who forms the cluster. However often
that agreement is interrupted, exactly one cluster must result, and all daemons must allocate in the end.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""
CONSENSUS = True
"""The daemons start with the setting `consensus=N` instead of a list of seeds."""
FORMED = False
"""`play` starts immediately, before the cluster has formed."""
CRASHES = 40
"""The total number of crashes, which are spread over the daemons."""


def play(stage: Stage) -> None:
    """
    Disrupts the formation of the cluster in three phases.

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
