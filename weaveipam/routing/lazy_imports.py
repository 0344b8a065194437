"""
Lets the routes process import pyroute2's message classes without the rest of pyroute2.

`import pyroute2` loads asyncio and the clients for all netlink protocols, which costs 11 MB and a quarter of
a second of CPU time on every node. Python does not execute the `__init__.py` of a package that is already in
`sys.modules`, but still finds its submodules.
"""

from __future__ import annotations

import importlib.util
import sys

_PACKAGE = "pyroute2"


def import_messages_only() -> None:
    """
    Registers an empty `pyroute2` package, so that importing a submodule does not load the others.

    Call this before anything imports pyroute2, and only in a process that needs nothing but its message
    classes.
    """
    spec = importlib.util.find_spec(_PACKAGE)
    assert spec is not None, "it is installed with this program"
    sys.modules.setdefault(_PACKAGE, importlib.util.module_from_spec(spec))
