"""
Many pods that start at once, at one daemon or at several.

They call the CNI sockets directly, without any program.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from math import inf

from simulations.bench.daemons import call
from simulations.testbeds.hosts.processes import Daemon, DaemonError

CALLERS_MAX = 100
"""Maximum number of waiting pods; each answer lets the next one ask."""


@dataclass(frozen=True, slots=True)
class BurstResult:
    """The result of one crowd."""

    seconds: tuple[float, ...]
    """Seconds from the common start until each served pod had its answer, sorted."""
    refused: tuple[str, ...]
    """The errors of the others."""

    def served_s(self, count: int) -> float:
        """When this many pods were served; infinity if they never were."""
        return self.seconds[count - 1] if len(self.seconds) >= count else inf


def rush(daemons: Sequence[Daemon], verb: str, count: int, name: str = "pod") -> BurstResult:
    """Call for this many pods, which are spread over the daemons in turn; no pod asks twice."""
    began = time.perf_counter()

    def one(number: int) -> float | str:
        try:
            call(daemons[number % len(daemons)], verb, f"{name}-{number}")
        except DaemonError as error:
            return str(error)
        return time.perf_counter() - began

    with ThreadPoolExecutor(min(count, CALLERS_MAX)) as pods:
        responses = [*pods.map(one, range(count))]
    served = sorted(response for response in responses if isinstance(response, float))
    return BurstResult(tuple(served), tuple(response for response in responses if isinstance(response, str)))
