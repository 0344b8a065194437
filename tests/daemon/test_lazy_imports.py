"""The cost and the side effects of a daemon's imports."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

PRIVATE_MIB_MAX = 60
"""The limit after all imports. Python 3.11 needs 39. A store, peers and pods add about 6 MiB."""
PROGRAM = """
import os
from weaveipam.daemon.lazy_imports import lean_imports
import weaveipam.cli.agent
with lean_imports():
    import weaveipam.daemon.main, weaveipam.kube.client, weaveipam.kube.watch
print(open('/proc/self/smaps_rollup').read())
print(os.environ.get('SSL_CERT_FILE'))
"""


@pytest.mark.slow
def test_the_imports_of_a_daemon_are_small() -> None:
    """A daemon's imports use limited memory, and leave its environment unchanged."""
    environ = {**os.environ, "SSL_CERT_FILE": "/some/file"}
    ran = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, check=True, env=environ
    )
    private = next(int(line.split()[1]) for line in ran.stdout.splitlines() if line.startswith("Anonymous:"))

    if "COVERAGE_PROCESS_CONFIG" not in environ:  # `make coverage` loads its own modules into the process
        assert private < PRIVATE_MIB_MAX * 1024
    assert ran.stdout.endswith("/some/file\n")
