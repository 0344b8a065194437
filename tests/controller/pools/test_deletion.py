"""Objects of pools that wait for their deletion. `test_controller` checks the deletion on API servers."""

from __future__ import annotations

from typing import Any

from weaveipam.controller.pools.deletion import (
    WHEN_UNUSED,
    build_replacement,
    is_marked_for_deletion,
    pending_deletion_message,
)


def test_a_deleted_object_is_created_again_with_a_note() -> None:
    """
    A deleted WeavePool whose pool remains is recreated with its labels, annotations and settings.

    Its message includes the command that keeps the pool.
    """
    about = {
        "name": "vms",
        "uid": "u",
        "resourceVersion": "5",
        "labels": {"a": "b"},
        "annotations": {"c": "d"},
    }
    item: dict[str, Any] = {"metadata": about, "spec": {"ranges": ["10.0.0.0/24"]}, "status": {}}

    new = build_replacement(item)

    assert {"name", "labels", "annotations"} == new["metadata"].keys()
    assert {"c": "d", WHEN_UNUSED: "true"}.items() <= new["metadata"]["annotations"].items()
    assert item["spec"] == new["spec"]
    assert (False, True) == (is_marked_for_deletion(item), is_marked_for_deletion(new))
    assert f"kubectl annotate weavepool vms {WHEN_UNUSED}-" in pending_deletion_message(
        new, "1 address is in use"
    )
    disabled = {**new, "spec": {**new["spec"], "disabled": True}}
    assert (True, False) == tuple(
        "spec.disabled" in pending_deletion_message(each, "1 is in use") for each in (new, disabled)
    )


def test_argo_cd_does_not_track_the_replacement() -> None:
    """The replacement lacks Argo CD's annotation and label, so Argo CD applies a revert."""
    about = {
        "name": "vms",
        "labels": {"app.kubernetes.io/instance": "network", "team": "net"},
        "annotations": {"argocd.argoproj.io/tracking-id": "network:weaveipam.io/WeavePool:/vms"},
    }

    new = build_replacement({"metadata": about, "spec": {"ranges": ["10.0.0.0/24"]}})["metadata"]

    assert {"team": "net"} == new["labels"]
    assert "argocd" not in str(new["annotations"])
