"""How long tests wait."""

from simulations.testbeds.waiting import TIMEOUT_S

PATIENCE_S = TIMEOUT_S
"""
The time limit for events that are immediate on an idle machine.

A wait ends as soon as the event happens.
"""
