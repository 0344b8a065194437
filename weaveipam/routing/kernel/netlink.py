"""
A small rtnetlink client that reads and changes the kernel's links, addresses, neighbours and routes.

pyroute2 only encodes most requests. They travel over a plain socket, so that many changes can be
sent in one batch. The kernel acknowledges each change separately, and still applies the others if one fails.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, NamedTuple, TypeAlias

from pyroute2.netlink import (
    NLM_F_ACK,
    NLM_F_DUMP,
    NLM_F_DUMP_INTR,
    NLM_F_REQUEST,
    NLMSG_DONE,
    NLMSG_ERROR,
    rtnl,
)
from pyroute2.netlink.rtnl.ifaddrmsg import ifaddrmsg
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg
from pyroute2.netlink.rtnl.ndmsg import ndmsg
from pyroute2.netlink.rtnl.rtmsg import rtmsg

HEADER = struct.Struct("=IHHII")
"""The header of every message: length, type, flags, sequence number and port. See netlink(7)."""
FAMILIES: Mapping[int, int] = {4: socket.AF_INET, 6: socket.AF_INET6}
"""The kernel's address family for each IP version."""
HOST_LENGTHS: Mapping[int, int] = {socket.AF_INET: 32, socket.AF_INET6: 128}
"""The prefix length of a single address, by address family."""
ATTEMPTS_MAX = 5
"""How many times to request a dump that concurrent changes keep interrupting."""

_MESSAGES: Mapping[int, Any] = {
    **dict.fromkeys((rtnl.RTM_NEWLINK, rtnl.RTM_DELLINK, rtnl.RTM_GETLINK), ifinfmsg),
    **dict.fromkeys((rtnl.RTM_NEWADDR, rtnl.RTM_DELADDR, rtnl.RTM_GETADDR), ifaddrmsg),
    **dict.fromkeys((rtnl.RTM_NEWNEIGH, rtnl.RTM_DELNEIGH, rtnl.RTM_GETNEIGH), ndmsg),
    **dict.fromkeys((rtnl.RTM_NEWROUTE, rtnl.RTM_DELROUTE, rtnl.RTM_GETROUTE), rtmsg),
}
_ERROR = struct.Struct("=i")
ATTRIBUTE = struct.Struct("=HH")
_ATTRIBUTE_TYPE_MASK = 0x3FFF
"""The mask for an attribute's type number. The remaining bits are flags that describe its encoding."""
_SOL_NETLINK, _NETLINK_CAP_ACK, _NETLINK_GET_STRICT_CHK = 270, 10, 12
_RECEIVE_BYTES_MAX = 1 << 18
_BATCH_MAX = 64
"""The most changes in one batch, so that their acknowledgements fit into a default-sized receive buffer."""
_TIMEOUT_S = 10.0


Entry: TypeAlias = tuple[int, int, int, int, bytes]
"""A received message: type, flags, sequence number, sender's port, and payload."""


class Request(NamedTuple):
    """An rtnetlink request."""

    kind: int
    """The message type, an `RTM_*` constant."""
    fields: Mapping[str, int]
    """The fields of the fixed-size header, under pyroute2's names. Omitted fields are 0."""
    attributes: Sequence[tuple[str, Any]] = ()
    flags: int = 0
    """Additional `NLM_F_*` flags. `Netlink` adds the request, dump and acknowledgement flags itself."""


class Netlink(socket.socket):
    """A netlink socket in the network namespace of the thread that creates it."""

    def __init__(self) -> None:
        """
        Opens the socket.

        Raises:
            OSError: the socket cannot be created or bound.
        """
        self._sequence = 0
        super().__init__(socket.AF_NETLINK, socket.SOCK_RAW)
        self.settimeout(_TIMEOUT_S)
        self.bind((0, 0))
        self.port: int = self.getsockname()[0]
        """The netlink port of this socket, which appears in the notifications about the changes it makes."""
        with suppress(OSError):  # omit the copy of the request from acknowledgements
            self.setsockopt(_SOL_NETLINK, _NETLINK_CAP_ACK, 1)
        with suppress(OSError):  # before Linux 4.20, dumps are unfiltered and the caller filters them
            self.setsockopt(_SOL_NETLINK, _NETLINK_GET_STRICT_CHK, 1)

    def read(self, request: Request, keep: Callable[[bytes], bool] = bool) -> list[bytes]:
        """
        Requests a dump, and returns the payloads of the entries for which `keep` returns True.

        Raises:
            OSError: the kernel rejects the request, or concurrent changes interrupted every attempt.
        """
        for _ in range(ATTEMPTS_MAX):
            self.send(self._encode(request, NLM_F_DUMP))
            entries: list[bytes] = []
            is_consistent = True
            for kind, flags, payload in self._responses():
                is_consistent = is_consistent and not flags & NLM_F_DUMP_INTR
                if kind == NLMSG_DONE:
                    break
                if kind == NLMSG_ERROR:
                    raise parse_error(payload) or OSError(
                        errno.EPROTO, "the kernel did not send the requested list"
                    )
                if keep(payload):
                    entries.append(payload)
            if is_consistent:
                return entries
        raise OSError(errno.EAGAIN, "the kernel's tables change faster than they can be read")

    def get(self, request: Request) -> bytes | None:
        """
        Returns the payload of the requested entry, or None if it does not exist.

        Raises:
            OSError: the kernel rejects the request for any other reason.
        """
        self.send(self._encode(request, 0))
        for kind, _, payload in self._responses():
            if kind != NLMSG_ERROR:
                return payload
            error = parse_error(payload)
            if error is not None and error.errno not in {errno.ENODEV, errno.ENOENT}:
                raise error
            break
        return None

    def change(self, requests: Sequence[Request | bytes]) -> list[OSError | None]:
        """
        Applies changes in batches. Returns the error of each request, or None where it succeeded.

        A request can also be the result of `encode_change` or `pack_change`.

        Raises:
            OSError: the kernel does not respond.
        """
        results: list[OSError | None] = []
        for start in range(0, len(requests), _BATCH_MAX):
            first = self._sequence + 1
            batch = b"".join(
                self._number(request if isinstance(request, bytes) else encode_change(request))
                for request in requests[start : start + _BATCH_MAX]
            )
            self.send(batch)
            responses: dict[int, OSError | None] = {}
            while len(responses) <= self._sequence - first:
                for kind, _, number, _, payload in self._receive():
                    if kind == NLMSG_ERROR and number >= first:
                        responses[number] = parse_error(payload)
            results += [responses[number] for number in sorted(responses)]
        return results

    def apply(self, request: Request | bytes, ignored_errno: int = 0) -> None:
        """
        Applies one change, which must succeed.

        Raises:
            OSError: the kernel rejects the change with an errno other than `ignored_errno`.
        """
        error = self.change([request])[0]
        if error is not None and error.errno != ignored_errno:
            raise error

    def _encode(self, request: Request, flags: int) -> bytes:
        kind, fields, values, more = request
        return self._number(_encode_query(kind, tuple(fields.items()), tuple(values), flags | more))

    def _number(self, message: bytes) -> bytes:
        """Returns a message with the next sequence number."""
        self._sequence += 1
        return (
            HEADER.pack(*HEADER.unpack_from(message)[:3], self._sequence, self.port) + message[HEADER.size :]
        )

    def _responses(self) -> Iterator[tuple[int, int, bytes]]:
        """Yields the type, flags and payload of each response to the latest request, and skips older ones."""
        while True:
            for kind, flags, number, _, payload in self._receive():
                if number == self._sequence:
                    yield kind, flags, payload

    def _receive(self) -> Iterator[Entry]:
        return split_messages(self.recv(_RECEIVE_BYTES_MAX))


class Subscription(socket.socket):
    """
    A netlink socket that receives the notifications about links and addresses, and those of `groups`.

    It is readable while notifications are pending. The constructor raises OSError if it cannot subscribe.
    """

    def __init__(self, groups: int = 0) -> None:
        super().__init__(socket.AF_NETLINK, socket.SOCK_RAW)
        self.setblocking(False)
        self.bind((0, rtnl.RTMGRP_LINK | rtnl.RTMGRP_IPV4_IFADDR | rtnl.RTMGRP_IPV6_IFADDR | groups))

    def drain(self) -> Iterator[Entry | None]:
        """Yields the pending notifications. None means that some were lost because the buffer overflowed."""
        while True:
            try:
                yield from split_messages(self.recv(_RECEIVE_BYTES_MAX))
            except BlockingIOError:
                return
            except OSError:
                yield None


def encode_change(request: Request) -> bytes:
    """Encodes a request for `Netlink.change`, which is worthwhile if the request is sent repeatedly."""
    return _encode(request, NLM_F_ACK)


def pack_change(kind: int, flags: int, header: bytes, values: Mapping[int, bytes]) -> bytes:
    """Encodes a request from its packed parts, for changes that are too many for pyroute2's slow encoder."""
    body = header + b"".join(map(pack_attribute, values, values.values()))
    return HEADER.pack(HEADER.size + len(body), kind, NLM_F_REQUEST | NLM_F_ACK | flags, 0, 0) + body


def pack_attribute(number: int, value: bytes) -> bytes:
    """Encodes an attribute, with its padding."""
    return ATTRIBUTE.pack(ATTRIBUTE.size + len(value), number) + value + bytes(-len(value) % 4)


@lru_cache(maxsize=256)  # periodic reads repeat their requests, and encoding takes longer than the kernel
def _encode_query(
    kind: int, fields: tuple[tuple[str, int], ...], values: tuple[tuple[str, Any], ...], flags: int
) -> bytes:
    return _encode(Request(kind, dict(fields), values), flags)


def _encode(request: Request, flags: int) -> bytes:
    message = _MESSAGES[request.kind]()
    for name, value in request.fields.items():
        message[name] = value
    message["attrs"] = [list(attribute) for attribute in request.attributes]
    message["header"]["type"] = request.kind
    message["header"]["flags"] = NLM_F_REQUEST | flags | request.flags
    message.encode()
    encoded = bytes(message.data)
    return encoded + bytes(-len(encoded) % 4)


def split_messages(data: bytes) -> Iterator[Entry]:
    """Splits a received datagram into netlink messages."""
    position = 0
    while position + HEADER.size <= len(data):
        length, kind, flags, sequence, port = HEADER.unpack_from(data, position)
        yield kind, flags, sequence, port, data[position + HEADER.size : position + length]
        # Messages are padded to a multiple of 4 bytes.
        position += length + -length % 4


def split_attributes(entry: bytes, start: int = 0) -> Iterator[tuple[int, bytes]]:
    """Yields the type number and the value of each attribute of an entry, from the offset `start`."""
    while start + ATTRIBUTE.size <= len(entry):
        length, number = ATTRIBUTE.unpack_from(entry, start)
        if length < ATTRIBUTE.size:
            break
        yield number & _ATTRIBUTE_TYPE_MASK, entry[start + ATTRIBUTE.size : start + length]
        start += length + -length % 4


def attributes(entry: bytes, start: int = 0) -> dict[int, bytes]:
    """Returns the attributes of an entry by type number. pyroute2 takes fifty times as long."""
    return dict(split_attributes(entry, start))


def integer(value: bytes | None) -> int:
    """Decodes a number in the host's byte order. A missing attribute is 0."""
    return int.from_bytes(value or b"", sys.byteorder)


def string(value: bytes | None) -> str:
    """Decodes a string attribute. A missing one is empty."""
    return (value or b"").rstrip(b"\0").decode(errors="surrogateescape")


def parse_error(payload: bytes) -> OSError | None:
    """Returns the error in an `NLMSG_ERROR` payload, or None if the message acknowledges success."""
    code = -_ERROR.unpack_from(payload)[0]
    return OSError(code, os.strerror(code)) if code else None
