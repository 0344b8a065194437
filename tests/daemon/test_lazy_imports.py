"""The modules that a daemon imports."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

UNUSED = (
    "pygments",
    "pyroute2",
    "rich",
    "simulations",
    "tomlkit",
    "unittest",
    "weaveipam.controller",
    "yaml",
)
"""Of other commands, or of libraries that do more than the daemon needs."""
PRIVATE_MIB_MAX = 60
"""The limit after all imports. Python 3.11 needs 39. A store, peers and pods add about 6 MiB."""
PROGRAM = """
import os, sys
from weaveipam.daemon.lazy_imports import lean_imports
import weaveipam.cli.agent
with lean_imports():
    import weaveipam.daemon.main, weaveipam.kube.client, weaveipam.kube.watch
print(*sys.modules)
print(open('/proc/self/smaps_rollup').read())
print(os.environ.get('SSL_CERT_FILE'))
"""


@pytest.mark.slow
def test_a_daemon_on_kubernetes_imports_only_what_it_uses() -> None:
    """A daemon imports no modules of other commands, uses limited memory, and keeps its environment."""
    environ = {**os.environ, "SSL_CERT_FILE": "/some/file"}
    ran = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True, env=environ
    )
    modules, memory, *_ = ran.stdout.split("\n", 1)
    private = next(int(line.split()[1]) for line in memory.splitlines() if line.startswith("Anonymous:"))

    assert set() == set(UNUSED).intersection(modules.split())
    if "COVERAGE_PROCESS_CONFIG" not in environ:  # `make coverage` loads its own modules into the process
        assert private < PRIVATE_MIB_MAX * 1024
    assert ran.stdout.endswith("/some/file\n")
