"""Scenarios that users wrote for an earlier release keep working."""

from __future__ import annotations

import inspect

import pytest

from simulations.simulator import stage
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.testbeds.hosts.stage import HostStage

RELEASED = """
seconds, names, pool_size, run seconds, load adds_per_s hold_s at, burst count at, release at,
use_name name at pool, use_key key at, set_pool name ranges at, split groups, cut sources targets, heal,
impair at delay_s= loss= bytes_per_s=, join count, kill names, stop names, leave names, start names,
power_cut names, lose names, remove names at wait_s force=, set_zone zone names, drain names, delete names,
slow_down names times, pause names, resume names, snapshot name,
roll_back name apart=, clone name, scrap name, used_twice, unreachable at, set_keys at keys,
reported events, processor_s, claim text held, expect_majority, settle
"""
"""The members of `Stage` in 0.12.0, each followed by its parameters. Keyword-only parameters end in `=`."""


@pytest.mark.parametrize("kind", [stage.Stage, SimulatedStage, HostStage])
def test_stages_accept_the_released_calls(kind: type) -> None:
    """Every released member exists, with its positional parameters in order and its keyword parameters."""
    for name, *released in map(str.split, RELEASED.split(",")):
        member = getattr(kind, name, None)
        if not callable(member):
            assert not released
            assert isinstance(member, property) or f"self.{name} =" in inspect.getsource(kind), name
            continue
        present = [*inspect.signature(member).parameters][1:]
        positional = [word for word in released if not word.endswith("=")]
        assert positional == present[: len(positional)], name
        assert {word.rstrip("=") for word in released} <= {*present}, name
