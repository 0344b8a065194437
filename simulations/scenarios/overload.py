"""Each daemon has a fiftieth of a core. New pools and a rush of pods overload them, and that must end."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 100
MINUTES = 3.0
POOL = "10.32.0.0/20"
PRESET = "lan"
SLOWNESS = 50.0
POOLS = 3
PODS_PER_NODE = 30
"""On average: three quarters of the pool. They start on half of the nodes, which must ask for addresses."""
CALM_TIMES_IDLE = 4.5
"""Times the work of an idle cluster: half of what the daemons can do."""


def play(stage: Stage) -> None:
    """A fifth of the time idle. Then two fifths after new pools, and two after the rush."""
    names, tenth_s = stage.names, stage.seconds / 10
    stage.run(tenth_s)
    stage.slow_down(names, SLOWNESS)
    calm_s = CALM_TIMES_IDLE * _work_s(stage, tenth_s)
    for number in range(POOLS):
        stage.set_pool(f"new-{number}", [f"10.{90 + number}.0.0/16"], names[-1])
    stage.run(3 * tenth_s)
    stage.claim("the cluster is calm after new pools", _work_s(stage, tenth_s) <= calm_s)
    pods = PODS_PER_NODE * len(names)
    stage.claim(f"each of {pods} pods has an address", stage.burst(pods, names[::2]) == pods)
    stage.run(3 * tenth_s)
    stage.claim("the cluster is calm after the rush", _work_s(stage, tenth_s) <= calm_s)
    stage.claim("no daemon was declared dead", stage.reported({"member-dead"}) == 0)


def _work_s(stage: Stage, seconds: float) -> float:
    """Let time pass; returns the processor time that the daemons used in it."""
    before_s = stage.processor_s()
    stage.run(seconds)
    return stage.processor_s() - before_s
