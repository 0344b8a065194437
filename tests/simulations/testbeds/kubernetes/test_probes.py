"""Probes from inside a network namespace, and counts of those without a reply."""

from __future__ import annotations

import http.server
import os
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.node_namespaces import CLONE_NEWNET, in_network
from simulations.testbeds.kubernetes.probes import count_lost, fetch, unreachable
from simulations.testbeds.kubernetes.processes import Records, spawn

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(os.geteuid() != 0, reason="entering a network namespace needs root"),
]

HERE = Path("/proc/self/ns/net")


@pytest.fixture
def silent(tmp_path: Path) -> Iterator[Path]:
    """A network namespace in which even the loopback device is down."""
    records = Records(tmp_path / "processes")
    records.add("sleep", in_network(HERE, lambda: spawn(["sleep", "60"], tmp_path / "log"), CLONE_NEWNET))
    yield Path(f"/proc/{records.pid('sleep')}/ns/net")
    records.end(["sleep"])


def test_a_host_that_answers_is_reachable() -> None:
    """The loopback address answers echo requests."""
    assert {} == unreachable(HERE, ["127.0.0.1"], 5.0)


def test_a_host_without_a_route_is_named_with_the_reason(silent: Path) -> None:
    """The result has an entry for each unreachable address."""
    assert {"127.0.0.1"} == unreachable(silent, ["127.0.0.1"], 0.1).keys()


def test_lost_requests_are_counted(silent: Path) -> None:
    """With loopback up, no request is lost. With loopback down, all are lost."""
    stop = threading.Event()
    threading.Timer(0.1, stop.set).start()
    sent, lost = count_lost(HERE, "127.0.0.1", stop, 0.01)
    assert (True, 0) == (sent > 1, lost)

    stop.clear()
    threading.Timer(0.05, stop.set).start()
    sent, lost = count_lost(silent, "127.0.0.1", stop, 0.01)
    assert sent == lost


def test_a_server_answers_or_the_reason_is_told(silent: Path) -> None:
    """The result is None if the HTTP server answers, and the reason otherwise."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), http.server.SimpleHTTPRequestHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        port = server.server_address[1]

        assert fetch(HERE, "127.0.0.1", port, 5.0) is None
        assert fetch(silent, "127.0.0.1", port, 0.1)
        server.shutdown()
