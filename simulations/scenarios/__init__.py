"""
Simulation scenarios, one per module. For example, `split_two.py` is the scenario `split-two`.

A scenario defines `NODES`, `MINUTES` and `play(stage)`, which controls the cluster through the interface
`simulations.simulator.stage.Stage`. The `list` command shows the first line of the scenario's docstring.

These optional constants describe the initial cluster: `POOL`, `PRESET`, `PROBE_INTERVAL_S` (for simulated
daemons), `RELEASE`, `KEYRING`, `CONSENSUS`, `FORMED`, `CLOCKS_SET`, `PER_NODE` and `BLOCK_SIZE` (pool
settings), and `SUBNET_LENGTH` (the prefix length of the subnet that each daemon's clients request). A
scenario with `RECORDS` uses `SimulatedStage.records`, and so runs in virtual time only. If a scenario cannot
run yet, `UNTIL` describes the feature that it needs.
"""

from __future__ import annotations

import importlib
import pkgutil
from types import ModuleType

POOL = "10.32.0.0/24"
"""The pool range of scenarios that do not define their own `POOL`."""


def names() -> tuple[str, ...]:
    """Returns the names of all scenarios, sorted."""
    return tuple(sorted(found.name.replace("_", "-") for found in pkgutil.iter_modules(__path__)))


def load(name: str) -> ModuleType:
    """
    Imports and returns the module of a scenario.

    Raises:
        LookupError: there is no scenario with this name.
    """
    if name not in names():
        raise LookupError(f"there is no scenario {name!r}")
    return importlib.import_module(f"{__name__}.{name.replace('-', '_')}")


def description_of(scenario: ModuleType) -> str:
    """Returns a scenario's description, which is the first line of its docstring."""
    return (scenario.__doc__ or "").strip().partition("\n")[0]


def pool(scenario: ModuleType) -> str:
    """Returns the address range of a scenario's pool."""
    return str(getattr(scenario, "POOL", POOL))


def missing_feature(scenario: ModuleType) -> str | None:
    """Returns the missing feature that prevents a scenario from running (its `UNTIL`), or None."""
    until = getattr(scenario, "UNTIL", None)
    return None if until is None else str(until)
