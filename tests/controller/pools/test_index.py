"""Objects that describe the same pool."""

from __future__ import annotations

from weaveipam.controller.pools.index import PoolIndex
from weaveipam.kube.client import Object


def item(name: str, created: str, pool: str = "") -> Object:
    """A WeavePool."""
    about = {"name": name, "creationTimestamp": f"2026-01-01T00:00:0{created}Z"}
    return {"metadata": about, "spec": {"name": pool} if pool else {}}


def test_one_object_counts() -> None:
    """The WeavePool with the pool's name takes precedence over older ones. When it goes, the next applies."""
    index = PoolIndex()
    for one in (item("b", "2", "pods"), item("a", "3", "pods"), item("pods", "4")):
        assert index.note(("", one["metadata"]["name"]), one) == ""

    assert [("", "pods"), ("", "b"), ("", "a")] == index.of("pods")
    assert index.note(("", "pods"), None) == "pods"
    assert index.note(("", "b"), item("b", "2", "other")) == "pods"
    assert [("", "a")] == index.of("pods")
    assert [] == index.of("unknown")
