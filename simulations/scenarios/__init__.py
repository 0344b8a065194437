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
- `KEYRING` has the encryption keys with which the daemons start.
- `CONSENSUS = True` forms the cluster by consensus instead of from seeds.
- `FORMED = False` starts `play` before the cluster has formed.
- `WARM_UP_S` extends the formation in virtual time, so that the first transfers and elections are over.
- `CLOCKS_SET = True` gives all hosts the correct time. Otherwise their wall clocks differ by up to a day.
- `RECORDS = True` declares that `play` uses `SimulatedStage.records`, and so runs in virtual time only.
- `VIRTUAL = True` declares that `play` sends requests to the nodes directly, which also needs virtual time.

A partition scenario also defines `sides(names)` and `partition(stage, groups, seconds)`, with which
`simulations.simulator.user_cluster` applies it to a user's cluster. `FIXED_SIDES = True` rejects `--sides`.
"""

from __future__ import annotations

import importlib
import pkgutil
import sys
from functools import cache
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import module_from_spec
from pathlib import Path
from traceback import extract_tb
from types import ModuleType

POOL = "10.32.0.0/24"
"""The pool range of scenarios that do not define their own `POOL`."""


def names() -> tuple[str, ...]:
    """Returns the names of all scenarios, sorted."""
    return tuple(sorted(module.name.replace("_", "-") for module in pkgutil.iter_modules(__path__)))


def is_file(name: str) -> bool:
    """Returns whether a scenario is given as the path of a file, instead of by name."""
    return name.endswith(".py") or "/" in name


def short_name(name: str) -> str:
    """Returns a scenario's name without its directory, so that a run does not depend on where the file is."""
    return Path(name).stem.replace("_", "-")


def load(name: str) -> ModuleType:
    """
    Imports and returns the module of a scenario, given its name or the path of its file.

    Raises:
        LookupError: there is no scenario with this name, or the file is not a valid scenario.
    """
    if is_file(name):
        return _load_file(Path(name).absolute())
    if name not in names():
        raise LookupError(f"there is no scenario {name!r}")
    return importlib.import_module(f"{__name__}.{name.replace('-', '_')}")


@cache
def _load_file(path: Path) -> ModuleType:
    try:
        source = path.read_bytes()
    except OSError as error:
        raise LookupError(f"cannot read the scenario {path}: {error.strerror}") from None
    module = module_from_spec(ModuleSpec(str(path), SourceFileLoader(str(path), str(path))))
    sys.modules[str(path)] = module  # dataclasses look up their module
    module.__file__ = str(path)
    try:
        exec(compile(source, path, "exec", dont_inherit=True), vars(module))  # noqa: S102 - the user's own script
    except Exception as error:
        lines = [frame.lineno for frame in extract_tb(error.__traceback__) if frame.filename == str(path)]
        where = f"{path}, line {lines[-1]}" if lines else path
        raise LookupError(f"cannot load the scenario {where}: {type(error).__name__}: {error}") from error
    if not hasattr(module, "play"):
        raise LookupError(f"the scenario {path} must define the function play(stage)")
    for constant, kinds, example in (("NODES", (int,), 6), ("MINUTES", (int, float), 1.5)):
        value = getattr(module, constant, 0)
        if not isinstance(value, kinds) or value <= 0:
            raise LookupError(f"the scenario {path} must define a positive {constant}, such as {example}")
    return module


def takes_cluster(scenario: ModuleType) -> bool:
    """Returns whether a scenario can partition a cluster that the user describes."""
    return all(callable(getattr(scenario, name, None)) for name in ("sides", "partition"))


def description_of(scenario: ModuleType) -> str:
    """Returns a scenario's description, which is the first line of its docstring."""
    return (scenario.__doc__ or "").strip().partition("\n")[0]


def pool(scenario: ModuleType) -> str:
    """Returns the address range of a scenario's pool."""
    return str(getattr(scenario, "POOL", POOL))
