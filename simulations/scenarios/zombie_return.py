"""
A daemon is paused until the others declare it dead and exhaust their addresses, and then resumes.

Being declared dead is not the same as being removed, so the paused daemon keeps its addresses, and the others
must not allocate them. After it resumes, it must allocate exactly the addresses that the others could not
get. The pool must then be full.
"""

from __future__ import annotations

from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Pauses one daemon, exhausts the others' addresses, and then resumes it and exhausts its own."""
    zombie, *others = stage.names
    size = stage.pool_size
    stage.run(stage.seconds / 5)
    stage.pause(zombie)
    stage.run(stage.seconds * 3 / 10)
    allocated = stage.burst(size, others)
    stage.resume(zombie)
    stage.run(stage.seconds / 5)
    allocated += stage.burst(size - allocated, [zombie])
    stage.claim(
        "the returning daemon allocates exactly the addresses that the others could not", allocated == size
    )
    stage.claim("the pool is then exhausted", stage.burst(len(stage.names), stage.names) == 0)
    stage.run(stage.seconds / 10)
    stage.release()
    stage.run(stage.seconds / 5)
