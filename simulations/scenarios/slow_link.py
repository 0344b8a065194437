"""
The link to one site has a delay of half a second, and is later also limited to 20 kB/s.

A third of the daemons are at the remote site. They must keep allocating under both impairments, and the
cluster must converge once the link is repaired.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.5
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Sends requests to the remote site under each impairment, and then repairs the link."""
    site = stage.names[: max(1, len(stage.names) // 3)]
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 5)
    stage.impair(site, delay_s=0.5)
    stage.run(stage.seconds * 2 / 5)
    stage.claim("the remote site allocates despite high latency", try_allocate(stage, site))
    stage.impair(site, delay_s=0.5, bytes_per_s=20_000.0)
    stage.run(stage.seconds / 5)
    stage.claim("the remote site allocates despite low bandwidth", try_allocate(stage, site))
    stage.heal()
    stage.run(stage.seconds / 5)
