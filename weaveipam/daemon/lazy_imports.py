"""Context managers that reduce the startup time and memory use of the daemon and the controller."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

_LEAN_ENVIRON = {"SSL_CERT_FILE": os.devnull, "SSL_CERT_DIR": os.devnull, "FROZENLIST_NO_EXTENSIONS": "1"}
"""Stops OpenSSL from loading the host's CA certificates, and aiohttp from loading the C++ runtime."""


@contextmanager
def lean_imports() -> Iterator[None]:
    """
    Speeds up the daemon's imports, because new pods have to wait until the daemon has started.

    This saves 4 MiB of memory and 20% of the CPU time. It prevents structlog from importing rich to format
    stack traces, because the daemon logs them as plain text. It also prevents aiohttp from loading all of the
    host's CA certificates twice, so every HTTPS request must bring its own TLS context.
    """
    hides_rich = "rich" not in sys.modules
    before = {name: os.environ.get(name) for name in _LEAN_ENVIRON}
    if hides_rich:
        sys.modules["rich"] = None  # type: ignore[assignment] # tells importlib that there is no such package
    os.environ.update(_LEAN_ENVIRON)
    try:
        with long_lived_objects():
            yield
    finally:
        for name, value in before.items():
            del os.environ[name]
            if value is not None:
                os.environ[name] = value
        if hides_rich:
            del sys.modules["rich"]


@contextmanager
def long_lived_objects() -> Iterator[None]:
    """
    Disables the garbage collector while long-lived objects are created, and then freezes all objects.

    Otherwise the collector would scan all allocations repeatedly while they are loaded, and periodically
    afterwards. With a million allocations, a scan takes a second, during which the daemon serves no requests.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
