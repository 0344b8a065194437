"""Reading objects of the API server in the controller."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.controller.nodes.controller import node_of


@pytest.mark.parametrize(
    ("spec", "is_leaving", "is_out_of_service"),
    [
        ({}, False, False),
        ({"unschedulable": True}, False, False),
        ({"taints": [{"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"}]}, True, False),
        ({"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}, False, True),
        ({"taints": [{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}]}, False, False),
    ],
)
def test_a_node_is_read(spec: dict[str, Any], is_leaving: bool, is_out_of_service: bool) -> None:
    """A host counts as powered off only if an operator has confirmed it, not because it is unreachable."""
    about = {"name": "n1", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"}
    node = node_of({"metadata": about, "spec": spec})

    assert ("n1", "u", 1767225600.0, is_leaving, is_out_of_service, True, False) == node


@pytest.mark.parametrize(("ready", "is_reporting"), [("True", True), ("False", True), ("Unknown", False)])
def test_a_silent_kubelet_is_noticed(ready: str, is_reporting: bool) -> None:
    """An unresponsive kubelet is distinguished from a node that is only waiting for its network."""
    about = {"name": "n1", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"}
    status = {"conditions": [{"type": "Ready", "status": ready}]}

    assert is_reporting == node_of({"metadata": about, "status": status}).is_reporting
