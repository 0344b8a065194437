"""Creates the event loop of a long-running process."""

from __future__ import annotations

import asyncio


def new_event_loop() -> asyncio.AbstractEventLoop:
    """
    Returns uvloop's event loop if that package is installed, and otherwise asyncio's own.

    uvloop is faster, and does not keep a buffer of 256 KiB resident for each TLS connection.
    """
    try:
        import uvloop  # noqa: PLC0415 - an optional package
    except ImportError:
        return asyncio.new_event_loop()
    return uvloop.new_event_loop()
