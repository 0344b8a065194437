"""
Daemons with 2% of a CPU core each are overloaded by new pools and a burst of pods, and must recover.

A slow daemon responds late, so its peers may retransmit, which slows it down further. The cluster must not
get stuck in such a feedback loop. After each load spike, its CPU usage must return to normal. Every pod must
get an address, and no daemon may be declared dead.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 100
"""The default number of daemons at the start."""
MINUTES = 3.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/20"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
SLOWNESS = 50.0
"""The factor by which each daemon is slower than on an idle CPU core."""
POOLS = 3
"""The number of pools that are created during the first load spike."""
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
