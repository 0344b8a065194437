"""The fixture `steps` counts all the work that it is given, and nothing else."""

import gc
import os
import subprocess
import sys
from collections.abc import Callable

import pytest

from support.cost_defects import DEFECTS, VARIABLE


def test_iterations_are_counted_but_not_collections(steps: Callable[[Callable[[], object]], int]) -> None:
    """A comprehension costs a step per entry, even while the collector has a callback, as hypothesis adds."""
    count = 10 * gc.get_threshold()[0]
    gc.callbacks.append(lambda _phase, _details: None)
    try:
        few = steps(lambda: [[] for _ in range(1)])
        many = steps(lambda: [[] for _ in range(count)])
    finally:
        gc.callbacks.pop()

    assert many - few == count - 1


@pytest.mark.nightly
@pytest.mark.computes
@pytest.mark.parametrize("test", DEFECTS)
def test_a_test_of_cost_fails_with_its_defect(test: str, pytestconfig: pytest.Config) -> None:
    """The test fails at its comparison of costs, and not because the defect has changed a result."""
    command = [sys.executable, "-m", "pytest", "-n0", "-m", "", "-p", "support.cost_defects", f"tests/{test}"]
    environment = {**os.environ, VARIABLE: test}

    ran = subprocess.run(
        command, cwd=pytestconfig.rootpath, env=environment, capture_output=True, text=True, check=False
    )

    if "1 skipped" in ran.stdout:
        pytest.skip("the test of cost cannot run here")
    failures = [line for line in ran.stdout.splitlines() if line.startswith("E ") and "assert " in line]
    assert failures, ran.stdout
    assert any(sign in failures[0] for sign in (" < ", " >= ", " == ")), ran.stdout
