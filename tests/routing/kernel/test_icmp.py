"""Encoding and decoding ICMP echo packets."""

from __future__ import annotations

import socket

import pytest

from weaveipam.routing.kernel.icmp import ECHO_FORMATS


def test_an_empty_request_has_its_checksum() -> None:
    """The checksum of an empty echo request is the complement of its type."""
    assert bytes.fromhex("0800f7ff00000000") == ECHO_FORMATS[4].request()


@pytest.mark.parametrize("packet", [b"", b"\x45", b"\x45" + bytes(26), b"\x81" + bytes(6)])
def test_a_short_packet_is_no_reply(packet: bytes) -> None:
    """A short packet is not taken for a reply, because a raw socket gets whatever other hosts send."""
    assert [None, None] == [echo.reply_in(packet) for echo in ECHO_FORMATS.values()]


@pytest.mark.root
@pytest.mark.parametrize(
    ("version", "family", "host"), [(4, socket.AF_INET, "127.0.0.1"), (6, socket.AF_INET6, "::1")]
)
def test_the_kernel_answers_a_request(version: int, family: socket.AddressFamily, host: str) -> None:
    """The kernel replies to a request. The socket also gets its own request, which is not a reply."""
    echo = ECHO_FORMATS[version]
    with socket.socket(family, socket.SOCK_RAW, echo.protocol) as raw:
        raw.settimeout(10)
        raw.sendto(echo.request(0xABCD, 7, b"our data"), (host, 0))
        replies = (echo.reply_in(raw.recv(256)) for _ in range(1000))

        assert (7, b"our data") in replies
