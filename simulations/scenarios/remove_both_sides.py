"""
Both sides of a partition try to remove the same dead daemon, and succeed once the partition heals.

If both sides completed the removal on their own, each would take over the dead daemon's addresses. Neither
removal may therefore complete during the partition, and both must complete afterwards. Finally, the removed
daemon starts again with its old disk, which must not cause duplicate IPs.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Requests the removal on both sides during and after the partition, and restarts the dead daemon."""
    dead, *names = stage.names
    left, right = names[: len(names) // 2], names[len(names) // 2 :]
    stage.load(adds_per_s=2.0, hold_s=10.0, at=names)
    stage.run(stage.seconds / 5)
    stage.lose(dead)
    stage.split(left, right, [dead])
    stage.run(stage.seconds / 5)
    results = [stage.remove([dead], side[0], 0.0) for side in (left, right)]
    stage.run(stage.seconds / 5)
    results += [stage.remove([dead], side[0], 0.0) for side in (left, right)]
    stage.claim("neither side completes the removal during the partition", not any(results))
    stage.heal()
    wait_s = stage.seconds / 5
    done = [stage.remove([dead], side[0], wait_s) for side in (left, right)]
    stage.claim("both sides complete the removal after the partition heals", all(done))
    stage.run(stage.seconds / 5)
    stage.start(dead)
    stage.run(stage.seconds / 5)
