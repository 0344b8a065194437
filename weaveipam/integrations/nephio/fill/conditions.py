"""Builds the per-claim conditions in a kpt package's Kptfile, on which its readiness gates wait."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

Condition = dict[str, str]


def condition_type(namespace: str, name: str) -> str:
    """Returns the condition type for a claim, in the same format as k8s-ipam's injector."""
    return f"ipam.{name}.{namespace}.Injected"


def condition(problem: str | None) -> Condition:
    """Returns the condition for a claim that failed with `problem`, or that succeeded if that is None."""
    if problem is None:
        return {"status": "True", "reason": "ResourceInjected", "message": "The claim has its address."}
    return {"status": "False", "reason": "ErrorDuringInjection", "message": problem}


RELEASED: Condition = {"status": "False", "reason": "Released", "message": "The claim has no address."}


def with_conditions(status: Any, conditions: Mapping[str, Condition]) -> dict[str, Any]:
    """
    Returns a Kptfile's status with `conditions`, which are keyed by type, updated or appended.

    Existing conditions keep their positions.
    """
    old: dict[str, Any] = status if isinstance(status, dict) else {}
    listed = old.get("conditions")
    missing = dict(conditions)
    result = [
        entry | missing.pop(str(entry.get("type")), {}) if isinstance(entry, dict) else entry
        for entry in (listed if isinstance(listed, list) else [])
    ]
    return old | {"conditions": result + [{"type": name, **fields} for name, fields in missing.items()]}
