"""
A netlink client for nftables.

The `nft` binary is avoided, because each run would cost more than the change that it makes, and because it
stores annotations that the host's own, older `nft` may not understand. A netlink object is a mapping from
attribute numbers to values. The numbers are from `linux/netfilter/nf_tables.h`, and attribute 1 is the
table's name in every request and top-level object.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple, TypeAlias

from weaveipam.routing.kernel.netlink import HEADER, attributes, split_messages

NEW_TABLE, GET_TABLE, DELETE_TABLE, NEW_CHAIN, GET_CHAIN, NEW_RULE, GET_RULE = 0, 1, 2, 3, 4, 6, 7
NEW_SET, GET_SET, NEW_ELEMENT, GET_ELEMENT, DELETE_ELEMENT, _GET_GENERATION = 9, 10, 12, 13, 14, 16
INET, NETDEV = 1, 5
"""The table families for both IP versions, and for the frames of single devices."""
DUMP = 0x300

_NETLINK_NETFILTER, _SUBSYSTEM = 12, 10
_REQUEST, _INTERRUPTED, _CREATE_AT_END, _NESTED = 0x1, 0x10, 0xC00, 0x8000
_ERROR, _DONE, _BEGIN, _END = 2, 3, 16, 17
_GENERAL = struct.Struct("!BBH")
"""`nfgenmsg`: family, version and resource ID."""
_ATTRIBUTE = struct.Struct("=HH")
_SEND_BUFFER_FORCE = 32
_RECEIVE_BYTES_MAX = 1 << 16
_TIMEOUT_S = 10.0

Attributes: TypeAlias = Mapping[int, "int | str | bytes | Attributes | list[Attributes]"]
"""An object to encode. Integers have 32 bits."""


class Change(NamedTuple):
    """One message of a transaction."""

    kind: int
    family: int
    values: Attributes


class Connection(socket.socket):
    """A netlink socket for the nftables subsystem. All methods raise OSError if the kernel rejects them."""

    subsystem = _SUBSYSTEM
    """The netfilter subsystem that `request` addresses."""
    _commits = 0
    """The number of transactions that this process has committed."""
    _commits_lock = threading.Lock()

    def __init__(self) -> None:
        super().__init__(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
        self.settimeout(_TIMEOUT_S)

    def request(
        self, kind: int, family: int, values: Attributes, flags: int = 0
    ) -> Iterator[tuple[int, dict[int, bytes]]]:
        """
        Sends a request, and yields the family and the attributes of each response.

        The caller must consume all responses before it sends the next request.
        """
        self.send(_message(kind, family, values, flags, self.subsystem))
        while True:
            for message_type, response_flags, payload in self._receive():
                # Chains that kube-proxy adds during a dump do not matter, but a missed rule does.
                if kind == GET_RULE and response_flags & _INTERRUPTED:
                    raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))
                if message_type in {_ERROR, _DONE}:
                    return
                yield payload[0], attributes(payload, _GENERAL.size)
            if not flags:
                return

    def commit(self, changes: Iterable[Change]) -> None:
        """Applies changes atomically."""
        marker = _GENERAL.pack(0, 0, _SUBSYSTEM)
        messages = (
            _message(*change, 0 if change.kind in {DELETE_TABLE, DELETE_ELEMENT} else _CREATE_AT_END)
            for change in changes
        )
        batch = b"".join((_frame(_BEGIN, 0, marker), *messages, _frame(_END, 0, marker)))
        with suppress(PermissionError):  # in a user namespace, the default size has to suffice
            self.setsockopt(socket.SOL_SOCKET, _SEND_BUFFER_FORCE, len(batch))
        with Connection._commits_lock:
            self.send(batch)
            # The kernel responds to a transaction only with errors, which precede the next response.
            self._generation()
            Connection._commits += 1

    def foreign_generation(self) -> int:
        """Returns a number that changes with every transaction, except those made with `commit`."""
        with Connection._commits_lock:
            return self._generation() - Connection._commits

    def _generation(self) -> int:
        ((_, values),) = self.request(_GET_GENERATION, 0, {})
        return int.from_bytes(values[1])

    def _receive(self) -> Iterator[tuple[int, int, bytes]]:
        for kind, flags, _, _, payload in split_messages(self.recv(_RECEIVE_BYTES_MAX)):
            if kind in {_ERROR, _DONE} and (code := -struct.unpack_from("=i", payload)[0]):
                raise OSError(code, os.strerror(code))
            yield kind, flags, payload


def generation() -> int | None:
    """Returns a number that changes whenever another process changes a table, or None without nftables."""
    with suppress(OSError), Connection() as connection:
        return connection.foreign_generation()
    return None


def delete_table(family: int, name: str) -> bool:
    """Deletes a table, and returns whether it existed."""
    with suppress(OSError), Connection() as connection:
        # Look first, because a failed transaction blocks those of other programs for milliseconds.
        (_,) = connection.request(GET_TABLE, family, {1: name})
        connection.commit([Change(DELETE_TABLE, family, {1: name})])
        return True
    return False


def items(nested: bytes) -> Iterator[dict[int, bytes]]:
    """Yields the attributes of each item in a nested list attribute."""
    start = 0
    while start < len(nested):
        length = _ATTRIBUTE.unpack_from(nested, start)[0]
        yield attributes(nested[start : start + length], _ATTRIBUTE.size)
        start += length + -length % 4


def _message(kind: int, family: int, values: Attributes, flags: int, subsystem: int = _SUBSYSTEM) -> bytes:
    return _frame(subsystem << 8 | kind, flags, _GENERAL.pack(family, 0, 0) + _encode(values))


def _frame(kind: int, flags: int, body: bytes) -> bytes:
    return HEADER.pack(HEADER.size + len(body), kind, _REQUEST | flags, 0, 0) + body


def _encode(values: Attributes) -> bytes:
    parts = []
    for number, value in values.items():
        match value:
            case bytes():
                flags, body = 0, value
            case int():
                flags, body = 0, value.to_bytes(4, signed=True)
            case str():
                flags, body = 0, value.encode(errors="surrogateescape") + b"\0"
            case list():
                flags, body = _NESTED, b"".join(_encode({1: item}) for item in value)
            case _:
                flags, body = _NESTED, _encode(value)
        parts += [_ATTRIBUTE.pack(_ATTRIBUTE.size + len(body), flags | number), body, bytes(-len(body) % 4)]
    return b"".join(parts)
