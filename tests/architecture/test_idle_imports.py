"""The heavy modules that each long-running process must not import, because they are most of its memory."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

NOWHERE = "grpc jsonpath pygments rich simulations tomlkit unittest"
NOT_IN_CONTROLLERS = "cryptography prometheus_client pyroute2 sqlite3 weaveipam.core.node"
UNUSED = {
    "daemon": "cryptography.x509 pyroute2 weaveipam.controller weaveipam.integrations.netbox yaml",
    "routes": "_hashlib _ssl aiohttp asyncio cryptography msgpack pyroute2.iproute sqlite3 structlog "
    "weaveipam.core.protocol.requests yaml",
    "leader": NOT_IN_CONTROLLERS,
    "standby": f"{NOT_IN_CONTROLLERS} weaveipam.controller.leader weaveipam.controller.services",
}
PROGRAM = """
import sys
from weaveipam.cli import main
try:
    main()
finally:
    {later}
    print(*(name for name, module in sys.modules.items() if module))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("process", "command", "main_module"),
    [
        ("daemon", "agent --kubernetes --name a --pool pods=10.32.0.0/16", "weaveipam.daemon.main"),
        ("routes", "routes --no-pod-network", "weaveipam.routing.main"),
        ("leader", "controller", "weaveipam.controller.leader"),
        ("standby", "controller", "weaveipam.controller.main"),
    ],
)
def test_a_process_imports_only_what_it_uses(
    tmp_path: Path, process: str, command: str, main_module: str
) -> None:
    """A command that stops right after its imports, for lack of a cluster or socket, has no unused module."""
    (file := tmp_path / "file").touch()
    program = PROGRAM.format(later=f"import {main_module}" if process == "leader" else "")
    ran = subprocess.run(
        [sys.executable, "-c", program, *command.split(), "--socket", file / "s"],
        capture_output=True,
        text=True,
        check=False,
        env={"KUBECONFIG": str(tmp_path / "missing")},
    )
    modules = set(ran.stdout.split())

    assert main_module in modules, ran.stderr
    assert set() == modules.intersection(f"{NOWHERE} {UNUSED[process]}".split())
