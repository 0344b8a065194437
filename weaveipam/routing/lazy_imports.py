"""
Keeps OpenSSL, and all of pyroute2 except its message classes, out of the routes process.

`import pyroute2` loads asyncio and the clients for all netlink protocols, which costs 11 MB and a quarter of
a second of CPU time on every node. Python does not execute the `__init__.py` of a package that is already in
`sys.modules`, but still finds its submodules.
"""

from __future__ import annotations

import importlib.util
import sys

_PACKAGE = "pyroute2"


def hide_openssl() -> None:
    """
    Makes the standard library work as in a Python without OpenSSL, which saves 5 MiB.

    The routes process connects only to Unix sockets, and `hashlib` falls back to Python's own algorithms.
    Some distributions omit those, in which case this function does nothing.
    """
    if importlib.util.find_spec("_sha3") is not None:
        for name in ("ssl", "_hashlib"):
            sys.modules.setdefault(name, None)  # type: ignore[arg-type] # None makes an import fail


def reveal_ssl() -> None:
    """Lets modules that are imported from now on use TLS, after `hide_openssl`."""
    if sys.modules.get("ssl") is None:
        sys.modules.pop("ssl", None)


def import_messages_only() -> None:
    """
    Registers an empty `pyroute2` package, so that importing a submodule does not load the others.

    Call this before anything imports pyroute2, and only in a process that needs nothing but its message
    classes.
    """
    spec = importlib.util.find_spec(_PACKAGE)
    assert spec is not None, "it is installed with this program"
    sys.modules.setdefault(_PACKAGE, importlib.util.module_from_spec(spec))
