"""What to run: everything that a run depends on, apart from the sources."""

from __future__ import annotations

import shlex
from dataclasses import dataclass

SWARM = "swarm"
"""Used instead of a scenario's name: faults, clients and sizes are drawn from the seed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """One run; equal plans give equal traces."""

    seed: int
    scenario: str = SWARM
    nodes: int | None = None
    """None: the scenario's number, or a random one."""
    minutes: float | None = None
    """Virtual minutes until all faults end; None: the scenario's duration, or a random one."""
    faults: tuple[str, ...] | None = None
    """Restricts the random faults to these, sorted; None: all of them."""

    def command(self) -> str:
        """The shell command that repeats this run."""
        words = ["python", "-m", "simulations", "run", "--seed", str(self.seed)]
        if self.scenario != SWARM:
            words += ["--scenario", self.scenario]
        if self.nodes is not None:
            words += ["--nodes", str(self.nodes)]
        if self.minutes is not None:
            words += ["--minutes", f"{self.minutes:g}"]
        if self.faults is not None:
            words += ["--faults", ",".join(self.faults) or "none"]
        return shlex.join(words)
