"""Lends empty API servers to tests. A reset takes a fraction of the five CPU seconds that a start takes."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import PROGRAMS, ApiServer, find_programs

KUBECTL_CACHE = "cache"
"""The directory beside a server's kubeconfig in which kubectl remembers the server's CRDs."""

_idle: list[tuple[ApiServer, ExitStack]] = []
"""The servers that no test uses, each with the stack that stops it."""


@contextmanager
def empty_api_server() -> Iterator[ApiServer]:
    """Lends an API server for exclusive use. The test is skipped if a binary is missing."""
    server, cleanup = _idle.pop() if _idle else _start()
    with cleanup:
        yield server
        if not server.was_stopped:  # otherwise it may have other flags, certificates or revisions
            server.reset()
            shutil.rmtree(server.kubeconfig.with_name(KUBECTL_CACHE), ignore_errors=True)
            _idle.append((server, cleanup.pop_all()))


def stop_idle_servers() -> None:
    """Stops the servers that this process has kept for later tests."""
    while _idle:
        _idle.pop()[1].close()


def _start() -> tuple[ApiServer, ExitStack]:
    if missing := [name for name in PROGRAMS if name not in find_programs(os.environ)]:
        pytest.skip(f"not in $KUBEBUILDER_ASSETS nor on PATH: {', '.join(missing)}; see `make kubernetes`")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="apiserver-")))
        # Without compaction, no result depends on the server's age.
        server = ApiServer(folder, flags=["--etcd-compaction-interval=0"])
        return stack.enter_context(server), stack.pop_all()
