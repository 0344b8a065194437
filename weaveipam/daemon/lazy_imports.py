"""Saves memory and time when the daemon imports its libraries."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

_NO_AUTHORITIES = {"SSL_CERT_FILE": os.devnull, "SSL_CERT_DIR": os.devnull}
"""Makes OpenSSL find no certificate authorities of the host."""


@contextmanager
def lean_imports() -> Iterator[None]:
    """
    Imports in this context take 4 MiB less, and a fifth less processor time, for which new pods wait.

    structlog would import rich to draw stack traces, which the daemon logs as text.  aiohttp would read all
    certificate authorities of the host, twice; the daemon only trusts those that it names itself.
    """
    hides_rich = "rich" not in sys.modules
    before = {name: os.environ.get(name) for name in _NO_AUTHORITIES}
    if hides_rich:
        sys.modules["rich"] = None  # type: ignore[assignment] # tells importlib that there is no such package
    os.environ.update(_NO_AUTHORITIES)
    try:
        with lasting():
            yield
    finally:
        for name, value in before.items():
            del os.environ[name]
            if value is not None:
                os.environ[name] = value
        if hides_rich:
            del sys.modules["rich"]


@contextmanager
def lasting() -> Iterator[None]:
    """
    The garbage collector ignores all objects that exist when this context ends.

    Otherwise it would look through all allocations again and again while they are read, and later now and
    then. With a million allocations that takes a second, in which the daemon answers no request.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
