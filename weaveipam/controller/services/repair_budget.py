"""
Limits how often the controller restores its labels, annotations and finalizer on a Service.

Many Kubernetes operators remove all metadata that they did not write. Nothing depends on our metadata,
because the status contains the same facts, so the controller gives up after a few repairs instead of
fighting.

This module performs no I/O.
"""

from __future__ import annotations

from weaveipam.kube.informer import Key

REPAIRS_MAX = 6
BUDGET_RESET_S = 3600.0
"""Seconds after its last repair at which a Service's budget is reset."""


class RepairBudget:
    """Counts the recent repairs of each Service."""

    def __init__(self) -> None:
        self._repairs: dict[Key, tuple[int, float]] = {}
        """For each Service, the number of repairs and the time of the last one."""

    def spend(self, key: Key, now: float) -> bool:
        """Returns whether one more repair is allowed, and counts it if so."""
        count, last_at = self._repairs.get(key, (0, now))
        if now - last_at >= BUDGET_RESET_S:
            count = 0
        if count >= REPAIRS_MAX:
            return False
        self._repairs[key] = count + 1, now
        return True

    def forget(self, key: Key) -> None:
        """Forgets a deleted Service."""
        self._repairs.pop(key, None)
