"""
Imports pyroute2's messages without the rest of it, because this process runs on every node.

`import pyroute2` loads clients for all netlink protocols, and asyncio: 11 MB, and a quarter of a second of
processor time.  Python does not run a package that is in `sys.modules` already, but still finds its modules.
"""

from __future__ import annotations

import importlib.util
import sys

_PACKAGE = "pyroute2"


def import_messages_only() -> None:
    """Call this before anything imports pyroute2, in a process that only needs its messages."""
    spec = importlib.util.find_spec(_PACKAGE)
    assert spec is not None, "it is installed with this program"
    sys.modules.setdefault(_PACKAGE, importlib.util.module_from_spec(spec))
