"""Conditions of WeavePools. `test_controller` checks on API servers that objects and pools are made equal."""

from __future__ import annotations

from weaveipam.controller.pools.sync import applied_condition, deleting_condition, was_applied
from weaveipam.kube.client import Object
from weaveipam.kube.objects import Condition, with_conditions


def test_conditions_say_whether_the_cluster_has_the_settings() -> None:
    """The conditions show the settings as applied for a disabled or deleting pool, but not a rejected one."""
    item: Object = {"metadata": {"name": "pods", "generation": 1}, "spec": {}}
    refused = Condition("Ready", is_true=False, reason="InUse", message="")
    conditions = {
        condition.reason: was_applied({**item, "status": {"conditions": with_conditions(item, condition)}})
        for condition in (
            applied_condition({}),
            applied_condition({"disabled": True}),
            deleting_condition(item, "1 is in use"),
            refused,
        )
    }

    assert {"Ready": True, "Disabled": True, "Deleting": True, "InUse": False} == conditions
    assert not was_applied(item)
