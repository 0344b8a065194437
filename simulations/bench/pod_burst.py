"""
Simulates a burst of pods that start at the same time, on one or several daemons.

The requests go directly to the daemons' CNI sockets, without running the CNI plugin.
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
"""The most requests that are in progress concurrently. Each response lets the next pod send its request."""


@dataclass(frozen=True, slots=True)
class BurstResult:
    """The outcome of one burst of requests."""

    seconds: tuple[float, ...]
    """For each successful request, the seconds from the start of the burst until its response, sorted."""
    refused: tuple[str, ...]
    """The error messages of the rejected requests."""

    def served_s(self, count: int) -> float:
        """Returns the seconds until `count` pods had been served, or infinity if fewer were served."""
        return self.seconds[count - 1] if len(self.seconds) >= count else inf


def run_burst(daemons: Sequence[Daemon], verb: str, count: int, name: str = "pod") -> BurstResult:
    """Sends one CNI request for each of `count` pods, round-robin across the daemons and without retries."""
    began = time.perf_counter()

    def request(number: int) -> float | str:
        try:
            call(daemons[number % len(daemons)], verb, f"{name}-{number}")
        except DaemonError as error:
            return str(error)
        return time.perf_counter() - began

    with ThreadPoolExecutor(min(count, CALLERS_MAX)) as pods:
        responses = [*pods.map(request, range(count))]
    served = sorted(response for response in responses if isinstance(response, float))
    return BurstResult(tuple(served), tuple(response for response in responses if isinstance(response, str)))
