"""Which addresses belong to this host."""

from __future__ import annotations

import socket

import pytest

from weaveipam.daemon.transport.host_addresses import is_local_address, reachable_addresses

FAMILIES = [(socket.AF_INET, "198.51.100.7"), (socket.AF_INET6, "2001:db8:7::7")]


@pytest.mark.parametrize("host", ["127.0.0.1", "127.1.2.3", "::1"])
def test_loopback_is_here(host: str) -> None:
    """All loopback addresses count, even those that no interface lists."""
    assert is_local_address(host)


@pytest.mark.parametrize(("family", "elsewhere"), FAMILIES)
def test_an_address_of_an_interface_is_here(family: socket.AddressFamily, elsewhere: str) -> None:
    """
    Addresses of interfaces count, and are not loopback.

    An address of a documentation network does not count.
    """
    assert all(is_local_address(host) for host in reachable_addresses(family))
    assert not {"127.0.0.1", "::1", elsewhere} & {*reachable_addresses(family)}
    assert not is_local_address(elsewhere)
