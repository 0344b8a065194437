"""Listing the pods that have addresses, from the cached results of libcni."""

from __future__ import annotations

import base64
import json
from pathlib import Path

import pytest

from cni.attached_pods import attached_pods


def cache(root: Path, container: str, pod: str | None, plugin: str = "weaveipam") -> Path:
    """Writes the cached result of a container, and creates its network namespace, which it returns."""
    network = {"name": "net", "plugins": [{"type": "ptp", "ipam": {"type": plugin}}]}
    sandbox = f"/var/run/netns/{container}"
    names = [] if pod is None else [["K8S_POD_NAMESPACE", "shop"], ["K8S_POD_NAME", pod]]
    document = {
        "kind": "cniCacheV1",
        "containerId": container,
        "config": base64.b64encode(json.dumps(network, indent=2).encode()).decode(),
        "ifName": "eth0",
        "networkName": "net",
        "cniArgs": names,
        "result": {"interfaces": [{"name": "veth1"}, {"name": "eth0", "sandbox": sandbox}]},
    }
    results = root / "var/lib/cni/results"
    results.mkdir(parents=True, exist_ok=True)
    (results / f"net-{container}-eth0").write_text(json.dumps(document))
    namespace = root / "run/netns" / container
    namespace.parent.mkdir(parents=True, exist_ok=True)
    namespace.touch()
    return namespace


def test_pods_are_named(tmp_path: Path) -> None:
    """Pods are listed by name, and other containers by id. Those of other plugins are left out."""
    cache(tmp_path, "c1", "web-1")
    cache(tmp_path, "c2", None)
    cache(tmp_path, "c3", "other", plugin="host-local")

    assert attached_pods(tmp_path) == ["c2", "shop/web-1"]


def test_pods_that_are_gone_do_not_count(tmp_path: Path) -> None:
    """A pod whose network namespace is gone is not listed, because only its cached result is left."""
    cache(tmp_path, "c1", "web-1").unlink()

    assert attached_pods(tmp_path) == []


@pytest.mark.parametrize("content", ["", "{}", "[]", '{"config": "%"}', '{"config": "e30=", "result": 1}'])
def test_other_files_are_ignored(tmp_path: Path, content: str) -> None:
    """Incomplete files and files in another format are ignored."""
    cache(tmp_path, "c1", "web-1")
    (tmp_path / "var/lib/cni/results/other").write_text(content)

    assert attached_pods(tmp_path) == ["shop/web-1"]


def test_a_host_without_pods(tmp_path: Path) -> None:
    """Without a directory of results, the list is empty."""
    assert attached_pods(tmp_path) == []
