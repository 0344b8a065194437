"""Runs a part of Kubernetes's `e2e.test`, and reads its report."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import NamedTuple

from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.kubernetes.programs import program
from support.kubernetes_page import User

DIRECTORY = "kubernetes-e2e"
"""The supplied directory with `e2e.test`, `ginkgo` and the programs of the test images."""
_PROCESSES = 2 * (os.cpu_count() or 1) + 2
"""How many tests run at a time. They mostly wait."""


class Selection(NamedTuple):
    """The SIG Network tests whose names match the regular expression `focus`, but not `skip`."""

    focus: str
    skip: str


class Results(NamedTuple):
    """The outcome of the selected tests."""

    passed: list[str]
    failed: dict[str, str]
    """The message of each test that failed, by name."""
    skipped: list[str]
    """The tests that skipped themselves."""


def run_suite(user: User, binaries: Path, client: Path, selection: Selection) -> Results:
    """Runs tests from the network namespace `client`. Their log and report stay in the user's directory."""
    report = user.checkout / "e2e.json"
    command: list[Path | str] = [
        binaries / "ginkgo",
        f"--procs={_PROCESSES}",
        "--timeout=2h",
        "--no-color",
        "--label-filter=sig-network",
        f"--focus={selection.focus}",
        f"--skip={selection.skip}",
        f"--output-dir={report.parent}",
        f"--json-report={report.name}",
        binaries / "e2e.test",
        "--",
        "--provider=local",
        f"--kubeconfig={user.cluster.layout.kubeconfig()}",
        f"--kubectl-path={program('kubectl')}",
        f"--num-nodes={len(user.nodes)}",
        "--disable-log-dump",
    ]
    environ = {"PATH": os.environ["PATH"], "HOME": str(user.checkout)}
    with (user.checkout / "e2e.log").open("w") as log:
        in_network(client, lambda: subprocess.run(command, env=environ, stdout=log, stderr=log, check=False))
    assert report.exists(), f"the suite did not start: see {log.name}"
    return _read_report(report)


def _read_report(path: Path) -> Results:
    (suite,) = json.loads(path.read_text())
    results = Results([], {}, [])
    for test in suite["SpecReports"]:
        name = " ".join([*(test["ContainerHierarchyTexts"] or ()), test["LeafNodeText"]])
        message = test.get("Failure", {}).get("Message")
        if test["State"] not in {"passed", "skipped", "pending"}:
            results.failed[name or test["LeafNodeType"]] = message
        elif test["State"] == "passed" and test["LeafNodeType"] == "It":
            results.passed.append(name)
        elif message:
            results.skipped.append(name)
    return results
