"""The parameters of a run. Together with the source code, they determine everything that happens in it."""

from __future__ import annotations

import shlex
from dataclasses import asdict, dataclass

SWARM = "swarm"
"""The scenario name of a random run, in which the seed chooses the faults, the clients and all sizes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterOptions:
    """The options that describe a user's cluster, with None for those not given. See `user_cluster`."""

    pool: str | None = None
    pods_per_node: int | None = None
    turnover: float | None = None
    """The percentage of the pods that are replaced each minute."""
    sides: tuple[int, ...] | None = None
    growth: tuple[float, ...] | None = None
    """The factor by which the pods multiply during the partition, for each side or for all."""
    partition_minutes: float | None = None

    def arguments(self) -> list[str]:
        """Returns the options that were given, as command line arguments."""
        words = []
        for name, value in asdict(self).items():
            if value is not None:
                parts = value if isinstance(value, tuple) else (value,)
                texts = (repr(part).removesuffix(".0") for part in parts)
                words += [f"--{name.replace('_', '-')}", value if isinstance(value, str) else ",".join(texts)]
        return words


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
    cluster: ClusterOptions | None = None
    """The user's cluster, or None to use the scenario's own pool, load and timings."""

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
        if self.cluster is not None:
            words += self.cluster.arguments()
        return shlex.join(words)
