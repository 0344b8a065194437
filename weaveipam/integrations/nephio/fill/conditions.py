"""The conditions in the Kptfile of a package, which its readiness gates wait for."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

Condition = dict[str, str]


def condition_type(namespace: str, name: str) -> str:
    """The type of the condition for a claim. The injector of k8s-ipam uses the same."""
    return f"ipam.{name}.{namespace}.Injected"


def condition(problem: str | None) -> Condition:
    """The fields of the condition for a claim that has an address, or a problem."""
    if problem is None:
        return {"status": "True", "reason": "ResourceInjected", "message": "The claim has its address."}
    return {"status": "False", "reason": "ErrorDuringInjection", "message": problem}


RELEASED: Condition = {"status": "False", "reason": "Released", "message": "The claim has no address."}


def with_conditions(status: Any, conditions: Mapping[str, Condition]) -> dict[str, Any]:
    """The status of a Kptfile with these conditions, by their type. Other conditions keep their place."""
    old: dict[str, Any] = status if isinstance(status, dict) else {}
    listed = old.get("conditions")
    missing = dict(conditions)
    result = [
        entry | missing.pop(str(entry.get("type")), {}) if isinstance(entry, dict) else entry
        for entry in (listed if isinstance(listed, list) else [])
    ]
    return old | {"conditions": result + [{"type": name, **fields} for name, fields in missing.items()]}
