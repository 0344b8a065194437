"""Files of a daemon on Kubernetes. tests/e2e/test_kubernetes.py has the rest."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from weaveipam.core.protocol.values import Endpoint
from weaveipam.daemon.kubernetes.bootstrap import read_peers, write_peers

PEERS = (Endpoint("192.0.2.1", 6783), Endpoint("2001:db8::1", 6783))


def test_the_last_list_of_peers_is_stored(tmp_path: Path) -> None:
    """
    The peer list is stored for a start without the API server.

    A missing or damaged file reads as empty.
    """
    file = tmp_path / "peers"
    assert () == read_peers(file)
    write_peers(file, PEERS)
    assert PEERS == read_peers(file)
    file.write_text("what?")
    assert () == read_peers(file)
    write_peers(tmp_path / "missing" / "peers", PEERS)


@pytest.mark.slow
def test_kubernetes_needs_a_pod(tmp_path: Path) -> None:
    """Outside a pod, a daemon in Kubernetes mode does not start, and the error names the missing variable."""
    command = [
        "weaveipam",
        "agent",
        "--kubernetes",
        f"--data-dir={tmp_path}",
        f"--socket={tmp_path}/api.sock",
    ]
    ended = subprocess.run(
        [sys.executable, "-m", *command],
        capture_output=True,
        text=True,
        env={"PATH": "/usr/bin"},
        check=False,
    )

    assert 0 != ended.returncode
    assert "KUBERNETES_SERVICE_HOST" in ended.stderr
