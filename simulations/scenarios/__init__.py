"""
Simulation scenarios, one per module. For example, `split_two.py` is the scenario `split-two`.

A scenario is a script that puts a cluster through one situation, such as a network partition. Its function
`play(stage)` controls the cluster through the interface `simulations.simulator.stage.Stage`, and asserts what
must hold with `stage.claim`. The invariant checkers in `simulations.checkers` watch every scenario as well.
When `play` returns, all faults are repaired, and the daemons must converge without having leaked an address.

The `list` command shows the first line of a scenario's docstring. Constants describe its initial cluster:

- `NODES` and `MINUTES` are required. They are the defaults for `--nodes` and `--minutes`.
- `POOL`, `PER_NODE` and `BLOCK_SIZE` are the range and the settings of the pool.
- `SUBNET_LENGTH` makes the clients on each node request addresses from their own subnet of that length.
- `PRESET` and `PROBE_INTERVAL_S` set the timing of simulated daemons.
- `RELEASE` and `KEYRING` are the version of weaveipam and the encryption keys with which the daemons start.
- `CONSENSUS = True` forms the cluster by consensus instead of from seeds.
- `FORMED = False` starts `play` before the cluster has formed.
- `CLOCKS_SET = True` gives all hosts the correct time. Otherwise their wall clocks differ by up to a day.
- `RECORDS = True` declares that `play` uses `SimulatedStage.records`, and so runs in virtual time only.
- `VIRTUAL = True` declares that `play` sends requests to the nodes directly, which also needs virtual time.
- `UNTIL` describes a missing feature, if the scenario cannot run yet.
"""

from __future__ import annotations

import importlib
import pkgutil
from types import ModuleType

POOL = "10.32.0.0/24"
"""The pool range of scenarios that do not define their own `POOL`."""


def names() -> tuple[str, ...]:
    """Returns the names of all scenarios, sorted."""
    return tuple(sorted(module.name.replace("_", "-") for module in pkgutil.iter_modules(__path__)))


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
