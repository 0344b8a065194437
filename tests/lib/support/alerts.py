"""Evaluates the shipped alerting rules on the metrics of daemons, with Prometheus's `promtool`."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.daemon.check.cluster import ClusterChecks

RULES = Path(__file__).resolve().parents[3] / "deploy" / "monitoring" / "rules.yaml"

needs_promtool = pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed")


class FixedScan(ClusterChecks):
    """A cluster that always has the same problems."""

    def __init__(self, *problems: ClusterProblem) -> None:
        self._problems = problems

    async def scan(self, *, cached: bool) -> Sequence[ClusterProblem]:  # noqa: ARG002 - an override
        """The problems."""
        return self._problems

    def scan_for_metrics(self) -> Sequence[ClusterProblem]:
        """The problems."""
        return self._problems


def firing(clusters: Mapping[str, Sequence[str]], minutes: int = 62) -> dict[str, dict[str, str]]:
    """
    The severity of each alert that fires in each cluster, if its metrics stay the same for some minutes.

    Each cluster has the response to `GET /metrics` of each of its daemons.
    """
    used = set(re.findall(r"weaveipam_\w+", RULES.read_text()))
    series = []
    for job, expositions in clusters.items():
        for instance, text in enumerate(expositions):
            for sample in (it for family in text_string_to_metric_families(text) for it in family.samples):
                labels = {**sample.labels, "job": job, "instance": instance}
                selector = ",".join(f'{name}="{value}"' for name, value in labels.items())
                # A constant counter raises no alert.
                if sample.name in used and not sample.name.endswith(("_total", "_bucket")):
                    values = f"{sample.value}+0x{minutes}"
                    series.append({"series": f"{sample.name}{{{selector}}}", "values": values})
    # The test expects no samples, so promtool fails, and prints those that it got.
    query = {"expr": 'ALERTS{alertstate="firing"} or vector(1)', "eval_time": f"{minutes}m"}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump({"rule_files": [str(RULES)], "tests": [test]}, file)
        file.flush()
        done = subprocess.run(
            ["promtool", "test", "rules", file.name], capture_output=True, text=True, check=False
        )
    output = done.stdout + done.stderr
    assert "{} 1" in output, output
    alerts: dict[str, dict[str, str]] = {job: {} for job in clusters}
    for name, job, severity in re.findall(
        r'alertname="(\w+)"[^}]* job="(.*?)"[^}]* severity="(\w+)"', output
    ):
        alerts[job][name] = severity
    return alerts
