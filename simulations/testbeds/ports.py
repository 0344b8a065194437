"""Ports on loopback for programs that start later, or start several times."""

from __future__ import annotations

import random
import socket
from contextlib import ExitStack, suppress

_PORTS = range(20_000, 30_000)
"""Below the ports that the kernel chooses for other sockets, and below the node ports of Kubernetes."""


def free_port() -> int:
    """
    A port that is free for datagrams and streams. No other call gets it while this process runs.

    Raises:
        OSError: none was found.
    """
    for port in random.SystemRandom().sample(_PORTS, 100):
        with suppress(OSError), ExitStack() as sockets:
            reservation = sockets.enter_context(socket.socket(socket.AF_UNIX))
            reservation.bind(f"\0weaveipam-port-{port}")
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                sockets.enter_context(socket.socket(type=kind)).bind(("127.0.0.1", port))
            reservation.detach()  # so it stays open
            return port
    raise OSError("found no free port on 127.0.0.1")
