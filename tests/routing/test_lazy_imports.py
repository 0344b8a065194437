"""The modules that the routes process imports."""

from __future__ import annotations

import os
import subprocess
import sys


def test_the_process_imports_little() -> None:
    """The routes process imports no event loop or database, because it runs on every node."""
    program = (
        "from weaveipam.routing.lazy_imports import import_messages_only; import_messages_only()\n"
        "import sys, weaveipam.cli.routes, weaveipam.routing.main\n"
        "print(*({'asyncio', 'sqlite3', 'structlog', 'aiohttp', 'weaveipam.core.node'} & sys.modules.keys()))"
    )
    environ = {name: value for name, value in os.environ.items() if not name.startswith("COVERAGE_")}
    outcome = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True, env=environ
    )

    assert outcome.stdout == "\n"
