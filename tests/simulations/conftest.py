"""Fixtures for tests of the simulator."""

from __future__ import annotations

import importlib
from collections.abc import Callable
from pathlib import Path
from random import Random
from types import ModuleType

import pytest

from simulations.checkers.all_checkers import AllCheckers, all_checkers
from simulations.simulator.run import pools_of
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.world.world import Layout, World
from weaveipam.core.protocol.values import Pool


@pytest.fixture
def doubles(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    """The module `doubles`: runs with known results, which other processes can import."""
    monkeypatch.syspath_prepend(str(Path(__file__).parent))
    return importlib.import_module("doubles")


@pytest.fixture
def stage_of() -> Callable[..., SimulatedStage]:
    """
    Makes a stage with a cluster: `stage_of(nodes=3, pool="10.0.0.0/27", seed="1")`.

    With `nodes=0` there is no cluster yet. `pools` replaces `pool`.
    """

    def make(
        nodes: int = 3, pool: str = "10.0.0.0/27", seed: str = "1", pools: tuple[Pool, ...] = ()
    ) -> SimulatedStage:
        court = AllCheckers(all_checkers(cooldown_s=4.5))
        world = World(seed, Layout(pools=pools or pools_of([("default", pool)])), court.on_fact)
        court.on_first = world.trace.freeze
        stage = SimulatedStage(world, court, Random(seed), 20.0, lambda _share: None)
        if nodes:
            stage.form(nodes)
        return stage

    return make
