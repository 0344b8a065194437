"""The CRDs match the settings and counts that the program knows."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaveipam.config import pools, ranges
from weaveipam.controller.pools.spec import camel
from weaveipam.controller.pools.status import ABBREVIATED_COUNTS, COUNTS

FILE = Path(__file__).resolve().parents[2] / "deploy" / "kubernetes" / "objects.yaml"

pytestmark = pytest.mark.sources


def schemas() -> dict[str, Any]:
    """The schema of each kind, by its name."""
    return {
        each["spec"]["names"]["kind"]: each["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
        for each in yaml.safe_load_all(FILE.read_text())
    }


def undescribed(schema: dict[str, Any], path: str) -> Iterator[str]:
    """The fields without a description."""
    for name, field in schema.get("properties", {}).items():
        if "description" not in field:
            yield f"{path}.{name}"
        yield from undescribed(field, f"{path}.{name}")
        yield from undescribed(field.get("items", {}), f"{path}.{name}")


def test_a_pool_object_has_all_keys_of_a_pool() -> None:
    """
    A WeavePool has the same keys as a pool in a file.

    Only ranges with settings have a key of their own.
    """
    spec = schemas()["WeavePool"]["properties"]["spec"]["properties"]

    assert {*map(camel, pools.KEYS), "subnets"} == spec.keys()
    assert set(map(camel, ranges._RANGE_KEYS)) == spec["subnets"]["items"]["properties"].keys()


def test_a_pool_object_has_all_counts() -> None:
    """The status of a WeavePool has each count for both families, and summary fields for display."""
    status = schemas()["WeavePool"]["properties"]["status"]["properties"]

    assert set(COUNTS) == status["ipv4"]["properties"].keys() == status["ipv6"]["properties"].keys()
    assert set(ABBREVIATED_COUNTS) <= status.keys()


@pytest.mark.parametrize("part", ["spec", "status"])
@pytest.mark.parametrize("kind", ["WeavePool", "WeaveReservation"])
def test_every_field_is_explained(kind: str, part: str) -> None:
    """`kubectl explain` describes each field."""
    assert [] == [*undescribed(schemas()[kind]["properties"][part], f"{kind}.{part}")]
