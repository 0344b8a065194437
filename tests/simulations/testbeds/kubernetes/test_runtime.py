"""Nodes run containerd 2, or the tests say that they do not."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import runtime
from simulations.testbeds.kubernetes.programs import node_plugins


@pytest.mark.usefixtures("kubernetes_machine")
def test_nodes_have_the_plugins_that_containerd_2_needs() -> None:
    """Containerd 2 can call the nodes' plugins with CNI 1.1.0. A skip's reason names the older containerd."""
    if runtime.version().startswith("1."):
        pytest.skip(f"nodes run containerd {runtime.version()}; `make kubernetes` installs containerd 2")

    said = subprocess.run([node_plugins() / "loopback"], check=True, capture_output=True, text=True).stderr

    assert "1.1.0" in said


@pytest.mark.slow
def test_without_a_mirror_nothing_is_installed(tmp_path: Path) -> None:
    """Without a mirror, the message reports which containerd the nodes use instead, and why."""
    done = subprocess.run(
        [sys.executable, "-m", runtime.__name__, tmp_path],
        check=False,
        capture_output=True,
        text=True,
        env={"PATH": str(tmp_path)},
    )

    assert 1 == done.returncode
    assert "nodes use this machine's containerd: apt has no Debian mirror" in done.stderr
    assert [] == list(tmp_path.iterdir())
