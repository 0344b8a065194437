"""
All hosts lose power, and with it all data that is not on stable storage, and then boot again.

The pods die with their hosts, so their allocations may be lost. Transfers of addresses between daemons must
survive, however, because an address would otherwise have two owners or none. All daemons must allocate again
after the second boot.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 5
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Cuts the power twice. The second failure comes shortly after the hosts have booted."""
    names = stage.names
    stage.load(adds_per_s=5.0, hold_s=5.0)
    stage.run(stage.seconds * 3 / 10)
    stage.power_cut(*names)
    stage.run(stage.seconds / 10)
    stage.start(*names)
    stage.run(stage.seconds / 20)
    stage.power_cut(*names)
    stage.run(stage.seconds / 20)
    stage.start(*names)
    stage.run(stage.seconds * 2 / 10)
    stage.claim("all daemons allocate again", try_allocate(stage, names))
    stage.run(stage.seconds * 3 / 10)
