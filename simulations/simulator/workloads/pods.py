"""
A population of pods with a given size, turnover and growth on each node.

Unlike the other clients, a pod that gets no address keeps trying, as the kubelet does. The population only
decides when pods start and stop, so the same schedule can drive simulated and real daemons.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from heapq import heappop, heappush
from itertools import count
from random import Random
from typing import Protocol

RETRY_S = 10.0
"""Seconds until a pod that got no address tries again, which is about the kubelet's backoff."""
TICK_S = 0.1
"""The interval at which a stage calls `Pods.advance`."""


class Runtime(Protocol):
    """The container runtimes of all nodes. No method blocks."""

    def add_pod(self, node: str, pod: str, done: Callable[[bool], None]) -> None:
        """Requests an address for a pod, and later calls `done` with whether the pod got one."""

    def delete_pod(self, pod: str) -> None:
        """Releases the address of a pod."""


class Pods:
    """
    Starts and stops pods on a schedule. `now` returns the seconds since the start of the run.

    A runtime with threads passes the `lock` that it holds while it calls `advance` or a `done` callback.
    """

    def __init__(
        self,
        runtime: Runtime,
        now: Callable[[], float],
        rng: Random,
        lock: AbstractContextManager[object] | None = None,
    ) -> None:
        self.pending_count = 0
        """The number of pods that are waiting for an address."""
        self._runtime = runtime
        self._now = now
        self._rng = rng
        self._lock = lock or nullcontext()
        self._running: dict[str, list[str]] = {}
        """The pods that have an address, by node."""
        self._schedule: list[tuple[float, int, Callable[[], object]]] = []
        self._numbers = count(1)
        self._turnover_per_s = 0.0
        self._replacements_due = 0.0
        self._advanced_at = now()
        self._is_stopped = False

    def scale(self, nodes: Sequence[str], change: int, seconds: float) -> None:
        """Adds `change` pods to each node, or removes them if it is negative, evenly over some time."""
        for node in nodes:
            for number in range(abs(change)):
                delay_s = seconds * (number + self._rng.random()) / abs(change)
                self._after(delay_s, partial(self._start if change > 0 else self._stop_one, node))

    def set_turnover(self, per_s: float) -> None:
        """Sets the fraction of the running pods that are replaced on their nodes each second."""
        self._turnover_per_s = per_s

    def stop(self) -> None:
        """Ends all changes and retries. The running pods keep their addresses."""
        self._is_stopped = True

    def advance(self) -> None:
        """Starts, stops and replaces the pods that are due."""
        if self._is_stopped:
            return
        now, sizes = self._now(), [len(pods) for pods in self._running.values()]
        self._replacements_due += (now - self._advanced_at) * self._turnover_per_s * sum(sizes)
        self._advanced_at = now
        self._replacements_due, due = math.modf(self._replacements_due)
        for node in self._rng.choices(list(self._running), sizes, k=int(due)) if due else ():
            if self._stop_one(node):
                self._start(node)
        while self._schedule and self._schedule[0][0] <= now:
            heappop(self._schedule)[2]()

    def _after(self, delay_s: float, action: Callable[[], object]) -> None:
        with self._lock:
            heappush(self._schedule, (self._now() + delay_s, next(self._numbers), action))

    def _start(self, node: str) -> None:
        self.pending_count += 1
        self._request(node, f"replica{next(self._numbers)}")

    def _request(self, node: str, pod: str) -> None:
        def done(is_served: bool) -> None:
            if is_served:
                self.pending_count -= 1
                self._running.setdefault(node, []).append(pod)
            else:
                self._after(RETRY_S, partial(self._request, node, pod))

        self._runtime.add_pod(node, pod, done)

    def _stop_one(self, node: str) -> bool:
        """Deletes a random running pod of a node, and returns whether there was one."""
        pods = self._running.get(node)
        if not pods:
            return False
        self._runtime.delete_pod(pods.pop(int(self._rng.random() * len(pods))))
        return True
