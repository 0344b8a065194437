"""The manifests for the claims of machines are safe to remove, and work with `clusterctl move`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from weaveipam import __version__

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
CLUSTERCTL = "clusterctl.cluster.x-k8s.io"


def definitions(file: Path) -> list[dict[str, Any]]:
    """The CustomResourceDefinitions in a file."""
    items = yaml.safe_load_all(file.read_text())
    return [item for item in items if item and item["kind"] == "CustomResourceDefinition"]


def test_no_kustomization_has_the_definitions_of_pools() -> None:
    """No kustomization has the pool CRDs, or `kubectl delete -k` would delete running machines' pools."""
    included = {
        (file.parent / name).resolve()
        for file in DEPLOY.rglob("kustomization.yaml")
        for name in yaml.safe_load(file.read_text()).get("resources", ())
    }

    assert DEPLOY / "management" / "controller.yaml" in included
    assert not {file for file in included if file.is_relative_to(DEPLOY / "claims")}


@pytest.mark.parametrize(("file", "always"), [("cluster-api.yaml", True), ("metal3.yaml", False)])
def test_clusterctl_moves_the_same_objects_as_before(file: str, always: bool) -> None:
    """
    The CRDs have the labels that clusterctl needs to move objects.

    Metal3's move only with their Cluster.
    """
    labels = [item["metadata"]["labels"] for item in definitions(DEPLOY / "claims" / file)]

    assert {(True, always)} == {
        (CLUSTERCTL in each, f"{CLUSTERCTL}/move-hierarchy" in each) for each in labels
    }


def test_the_management_image_has_the_version() -> None:
    """The management image has the current version, so that a checkout installs its own release."""
    images = yaml.safe_load((DEPLOY / "management" / "kustomization.yaml").read_text())["images"]

    assert [__version__] == [image["newTag"] for image in images]
