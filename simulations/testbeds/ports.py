"""Reserves loopback ports for processes that start later, or that restart on the same port."""

from __future__ import annotations

import random
import socket
from contextlib import ExitStack, suppress

_PORTS = range(20_000, 30_000)
"""The candidate ports, which lie below both the kernel's ephemeral range and Kubernetes' NodePort range."""


def free_port() -> int:
    """
    Returns a port that is free for both TCP and UDP, and reserves it until this process exits.

    The reservation is an abstract Unix socket, so concurrent test processes never get the same port.

    Raises:
        OSError: no free port was found.
    """
    for port in random.SystemRandom().sample(_PORTS, 100):
        with suppress(OSError), ExitStack() as sockets:
            reservation = sockets.enter_context(socket.socket(socket.AF_UNIX))
            reservation.bind(f"\0weaveipam-port-{port}")
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                sockets.enter_context(socket.socket(type=kind)).bind(("127.0.0.1", port))
            reservation.detach()  # keep the socket open, and with it the reservation
            return port
    raise OSError("found no free port on 127.0.0.1")
