"""The benchmark of large clusters, and the memory limits that it checks."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import yaml

from simulations.bench import large_clusters
from simulations.bench.bench import Bench
from simulations.bench.published import BENCHMARKS_PAGE
from simulations.testbeds.apiserver import PROGRAMS, find_programs

ROOT = Path(__file__).parents[3]


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.sources
@pytest.mark.skipif(len(find_programs(os.environ)) < len(PROGRAMS), reason="no kube-apiserver is installed")
def test_real_nodes_follow_the_mock_members(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Real nodes join the mock members and follow every change, and each published row is measured."""
    monkeypatch.chdir(ROOT)
    bench = Bench(tmp_path_factory.mktemp("large"), lambda _: None, share=0.03)

    (table,) = large_clusters.measure(bench, [large_clusters.TARGET_SIZE])

    (excerpt,) = (excerpt for excerpt in BENCHMARKS_PAGE.excerpts if excerpt.title == table.title)
    assert table.columns == ["30 nodes, 60 Services"]
    assert {(table.title, row.text) for row in table.rows} == excerpt.rows.keys()


@pytest.mark.sources
def test_the_memory_targets_are_the_limits_of_the_manifests() -> None:
    """The benchmark compares each process's peak memory with the default limit of its container."""
    limits = {
        container["name"]: container["resources"]["limits"]["memory"]
        for name in ("daemonset.yaml", "controller.yaml")
        for item in yaml.safe_load_all((ROOT / "deploy" / "kubernetes" / name).read_text())
        if item["kind"] in {"DaemonSet", "Deployment"}
        for container in item["spec"]["template"]["spec"]["containers"]
    }
    limits["daemon"] = limits.pop("weaveipam")

    assert limits == {name: f"{limit >> 20}Mi" for name, limit in large_clusters.LIMITS_BYTES.items()}
