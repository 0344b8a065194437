"""Ports for programs that start later."""

import socket

import pytest

from simulations.testbeds.ports import free_port


def test_a_port_is_free_and_reserved() -> None:
    """A program can listen on a reserved port, and no other call can reserve that port."""
    port = free_port()

    socket.create_server(("127.0.0.1", port)).close()
    with socket.socket(socket.AF_UNIX) as other, pytest.raises(OSError, match="in use"):
        other.bind(f"\0weaveipam-port-{port}")
