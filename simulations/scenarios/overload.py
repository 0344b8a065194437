"""Daemons with 2% of a CPU core each are overloaded by new pools and a burst of pods, and must recover."""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 100
MINUTES = 3.0
POOL = "10.32.0.0/20"
PRESET = "lan"
SLOWNESS = 50.0
"""How many times longer each daemon takes for its work than on an idle core."""
POOLS = 3
PODS_PER_NODE = 30
"""
The average number of pods per node, which fills three quarters of the pool.

All pods start on half of the nodes, so those nodes must request transfers.
"""
RECOVERED_CPU_FACTOR = 4.5
"""
The highest CPU usage that counts as recovered, as a multiple of the idle usage.

This is half of the daemons' capacity.
"""


def play(stage: Stage) -> None:
    """Measures the idle CPU usage, and checks that the usage falls again after each load spike."""
    names, tenth_s = stage.names, stage.seconds / 10
    stage.run(tenth_s)
    stage.slow_down(names, SLOWNESS)
    recovered_s = RECOVERED_CPU_FACTOR * _measure_cpu_s(stage, tenth_s)
    for number in range(POOLS):
        stage.set_pool(f"new-{number}", [f"10.{90 + number}.0.0/16"], names[-1])
    stage.run(3 * tenth_s)
    stage.claim(
        "CPU usage returns to normal after pools are created", _measure_cpu_s(stage, tenth_s) <= recovered_s
    )
    pods = PODS_PER_NODE * len(names)
    stage.claim(f"each of {pods} pods has an address", stage.burst(pods, names[::2]) == pods)
    stage.run(3 * tenth_s)
    stage.claim(
        "CPU usage returns to normal after the burst of requests",
        _measure_cpu_s(stage, tenth_s) <= recovered_s,
    )
    stage.claim("no daemon was declared dead", stage.reported({"member-dead"}) == 0)


def _measure_cpu_s(stage: Stage, seconds: float) -> float:
    """Runs for some seconds, and returns the CPU time that the daemons used meanwhile."""
    before_s = stage.processor_s()
    stage.run(seconds)
    return stage.processor_s() - before_s
