"""The parameters of a run. Together with the source code, they determine everything that happens in it."""

from __future__ import annotations

import shlex
from dataclasses import dataclass

SWARM = "swarm"
"""The scenario name of a random run, in which the seed chooses the faults, the clients and all sizes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The parameters of one run. Equal plans produce identical traces."""

    seed: int
    scenario: str = SWARM
    nodes: int | None = None
    """The number of daemons, or None to let the scenario or the seed choose."""
    minutes: float | None = None
    """The virtual minutes until all faults end, or None to let the scenario or the seed choose."""
    faults: tuple[str, ...] | None = None
    """The sorted names of the faults that the seed may choose, or None to allow all faults."""

    def command(self) -> str:
        """Returns the shell command that reproduces this run."""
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
