"""
Reports the process's state to systemd, and sends its watchdog keep-alives.

This implements the sd_notify protocol, in which each message is a datagram with `NAME=value` lines, sent to
the Unix socket `$NOTIFY_SOCKET`. If that variable is not set, nothing is sent.
"""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Mapping


class Notifier:
    """An sd_notify client. It ignores socket errors, because systemd detects missing messages itself."""

    def __init__(self, environ: Mapping[str, str]) -> None:
        """
        Reads the environment variables that systemd sets.

        Args:
            environ: The process environment. `NOTIFY_SOCKET` is a path, or `@` and the name of an abstract
                socket. `WATCHDOG_USEC` is the watchdog timeout in microseconds. `WATCHDOG_PID` is the process
                that the watchdog applies to, and defaults to this process.
        """
        path = environ.get("NOTIFY_SOCKET", "")
        self._address = "\0" + path[1:] if path.startswith("@") else path
        usec = environ.get("WATCHDOG_USEC", "")
        ours = environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        self.watchdog_s: float | None = int(usec) / 1e6 if ours and usec.isdecimal() and int(usec) else None
        """Seconds without a keep-alive after which systemd kills the process, or None if it never does."""

    def ready(self, status: str) -> None:
        """Reports that the process accepts requests, so that systemd starts the units ordered after it."""
        self.status(status)
        self._send("READY=1")

    def stopping(self) -> None:
        """Reports that the process is shutting down."""
        self._send("STOPPING=1")

    def status(self, text: str) -> None:
        """Sets the line that `systemctl status` shows."""
        self._send("STATUS=" + " ".join(text.split()))

    def keep_alive(self) -> None:
        """Resets the watchdog's timer."""
        self._send("WATCHDOG=1")

    def _send(self, line: str) -> None:
        if self._address:
            with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
                sock.setblocking(False)
                sock.sendto(line.encode(), self._address)
