"""
Tests connectivity from inside pods, by pinging other pods and sending HTTP requests to Services.

The test process enters the pod's network namespace to send the packets, so nothing has to run in the pod.
"""

from __future__ import annotations

import http.client
import select
import socket
import struct
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from threading import Event

from simulations.testbeds.kubernetes.node_namespaces import in_network

_ECHO_REQUEST, _ECHO_REPLY = 8, 0
_HEADER = struct.Struct("!BBHHH")
"""The ICMP echo header: type, code, checksum, identifier and sequence number (RFC 792)."""
_IDENTIFIER = 0x7769
_INTERVAL_S = 0.2
_BYTES_MAX = 2048


def unreachable(namespace: Path, targets: Collection[str], timeout_s: float) -> dict[str, str]:
    """
    Pings IPv4 addresses from a network namespace, and returns the reason for each one that fails.

    Each address is pinged every 0.2 s until it replies or the timeout expires.
    """
    return in_network(namespace, lambda: _ping_all(set(targets), timeout_s))


def fetch(namespace: Path, address: str, port: int, timeout_s: float) -> str | None:
    """Sends an HTTP GET from a network namespace, and returns the reason if it fails, or else None."""

    def get() -> str | None:
        connection = http.client.HTTPConnection(address, port, timeout=timeout_s)
        try:
            connection.request("GET", "/")
            status = connection.getresponse().status
        except OSError as error:
            return str(error) or type(error).__name__
        finally:
            connection.close()
        return None if status == http.HTTPStatus.OK else f"HTTP status {status}"

    return in_network(namespace, get)


def count_lost(namespace: Path, target: str, stop: Event, interval_s: float = 0.05) -> tuple[int, int]:
    """
    Pings an address until `stop` is set, and returns the numbers of pings sent and lost.

    Outstanding replies are awaited for one second after the last ping.
    """
    return in_network(namespace, lambda: _count_pings(target, stop, interval_s))


def _ping_all(waiting: set[str], timeout_s: float) -> dict[str, str]:
    reasons = dict.fromkeys(waiting, f"no response within {timeout_s:g} s")
    deadline = time.monotonic() + timeout_s
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as raw:
        sequence = 0
        while waiting and time.monotonic() < deadline:
            sequence += 1
            for target in sorted(waiting):
                try:
                    raw.sendto(_request(sequence), (target, 0))
                except OSError as error:  # there may be no route yet
                    reasons[target] = str(error)
            for sender, _ in _replies(raw, time.monotonic() + _INTERVAL_S, len(waiting)):
                waiting.discard(sender)
    return {target: reasons[target] for target in sorted(waiting)}


def _count_pings(target: str, stop: Event, interval_s: float) -> tuple[int, int]:
    replied: set[int] = set()
    sent = 0
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as raw:
        while not stop.is_set():
            sent += 1
            due = time.monotonic() + interval_s
            with suppress(OSError):  # a ping that cannot be sent counts as lost
                raw.sendto(_request(sent & 0xFFFF), (target, 0))
            replied.update(number for sender, number in _replies(raw, due) if sender == target)
            time.sleep(max(0.0, due - time.monotonic()))
        replied.update(number for sender, number in _replies(raw, time.monotonic() + 1) if sender == target)
    return sent, sent - len(replied)


def _replies(raw: socket.socket, deadline: float, enough: int | None = None) -> Iterator[tuple[str, int]]:
    """Yields each reply's sender and sequence number, until the deadline or until `enough` have arrived."""
    count = 0
    while (left_s := deadline - time.monotonic()) > 0 and count != enough:
        if not select.select([raw], [], [], left_s)[0]:
            return
        packet, (sender, _) = raw.recvfrom(_BYTES_MAX)
        header_bytes = (packet[0] & 0x0F) * 4
        kind, _, _, identifier, sequence = _HEADER.unpack_from(packet, header_bytes)
        if (kind, identifier) == (_ECHO_REPLY, _IDENTIFIER):
            count += 1
            yield str(sender), sequence


def _request(sequence: int) -> bytes:
    total = sum(struct.unpack("!4H", _HEADER.pack(_ECHO_REQUEST, 0, 0, _IDENTIFIER, sequence)))
    checksum = ~((total >> 16) + (total & 0xFFFF)) & 0xFFFF
    return _HEADER.pack(_ECHO_REQUEST, 0, checksum, _IDENTIFIER, sequence)
