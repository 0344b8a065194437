"""
A netlink client for nftables and conntrack.

The `nft` binary is avoided, because each run would cost more than the change that it makes, and because it
stores annotations that the host's own, older `nft` may not understand.
"""

from __future__ import annotations

import errno
import os
import re
import socket
import struct
import threading
from collections.abc import Collection, Generator, Iterable, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from pyroute2.netlink import (
    NLM_F_APPEND,
    NLM_F_CREATE,
    NLM_F_DUMP,
    NLM_F_DUMP_INTR,
    NLM_F_REQUEST,
    NLMSG_DONE,
    NLMSG_ERROR,
)

from weaveipam.routing.kernel import nft_schema
from weaveipam.routing.kernel.netlink import HEADER, parse_error, split_messages
from weaveipam.routing.kernel.nft_schema import Object, Schema, Values

_NETLINK_NETFILTER, _SUBSYS_NFTABLES, _BATCH_BEGIN, _BATCH_END, _SO_SNDBUFFORCE = 12, 10, 16, 17, 32
_NFGENMSG = struct.Struct("!BBH")
"""The family, version and resource ID."""
_RECEIVE_BYTES_MAX = 1 << 16
_TIMEOUT_S = 10.0


class Kind(NamedTuple):
    """A kind of object. `new` is the message type that creates one. The next two types get and delete one."""

    new: int
    schema: Schema
    subsystem: int = _SUBSYS_NFTABLES

    def create(self, family: int, **values: Any) -> bytes:
        """Returns the message that creates an object, for `Connection.commit`."""
        return self._message(self.new, NLM_F_CREATE | NLM_F_APPEND, family, values)

    def get(self, family: int, flags: int, values: Values) -> bytes:
        return self._message(self.new + 1, flags, family, values)

    def delete(self, family: int, **values: Any) -> bytes:
        return self._message(self.new + 2, 0, family, values)

    def _message(self, number: int, flags: int, family: int, values: Values) -> bytes:
        body = _NFGENMSG.pack(family, 0, 0) + nft_schema.encode(self.schema, values)
        return _frame(self.subsystem << 8 | number, flags, body)


TABLES = Kind(0, nft_schema.TABLE)
CHAINS = Kind(3, nft_schema.CHAIN)
RULES = Kind(6, nft_schema.RULE)
SETS = Kind(9, nft_schema.SET)
SET_ELEMENTS = Kind(12, nft_schema.ELEMENTS)
_GENERATIONS = Kind(15, {"id": (1, int)})


class Connection(socket.socket):
    """A netlink socket for netfilter. All methods raise OSError if the kernel rejects them."""

    _commits = 0
    """The number of transactions that this process has committed."""
    _commits_lock = threading.Lock()

    def __init__(self) -> None:
        super().__init__(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
        self.settimeout(_TIMEOUT_S)

    def get(self, kind: Kind, family: int, **values: Any) -> Object:
        """Returns one object. Raises FileNotFoundError if it does not exist."""
        self.send(kind.get(family, 0, values))
        return next(self._responses(kind))

    def dump(self, kind: Kind, family: int, **values: Any) -> Iterator[Object]:
        """Yields the matching objects. The caller must consume all of them before its next request."""
        self.send(kind.get(family, NLM_F_DUMP, values))
        return self._responses(kind)

    def dump_encoded(self, kind: Kind, family: int, **values: Any) -> Iterator[bytes]:
        """As `dump`, but leaves it to the caller to decode the few objects that it needs."""
        self.send(kind.get(family, NLM_F_DUMP, values))
        return self._payloads(kind)

    def search(self, kind: Kind, family: int, needles: Collection[bytes]) -> Iterator[Object]:
        """As `dump`, but quickly skips the objects whose encoding contains none of the `needles`."""
        wanted = re.compile(b"|".join(map(re.escape, needles)))
        return (Object(kind.schema, it) for it in self.dump_encoded(kind, family) if wanted.search(it))

    def commit(self, changes: Iterable[bytes], *, is_trial: bool = False) -> None:
        """Applies changes to nftables atomically. In a trial, the kernel only checks them."""
        marker = _NFGENMSG.pack(0, 0, _SUBSYS_NFTABLES)
        end = b"" if is_trial else _frame(_BATCH_END, 0, marker)
        batch = b"".join((_frame(_BATCH_BEGIN, 0, marker), *changes, end))
        with suppress(PermissionError):  # in a user namespace, the default size has to suffice
            self.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, len(batch))
        with Connection._commits_lock:
            self.send(batch)
            # The kernel responds to a transaction only with errors, which precede the next response.
            self.get(_GENERATIONS, 0)
            Connection._commits += not is_trial

    def foreign_generation(self) -> int:
        """Returns a number that changes with every transaction, except those made with `commit`."""
        with Connection._commits_lock:
            return int(self.get(_GENERATIONS, 0)["id"]) - Connection._commits

    def _responses(self, kind: Kind) -> Iterator[Object]:
        return (Object(kind.schema, payload) for payload in self._payloads(kind))

    def _payloads(self, kind: Kind) -> Iterator[bytes]:
        while True:
            for message_type, flags, _, _, payload in split_messages(self.recv(_RECEIVE_BYTES_MAX)):
                # Chains that kube-proxy adds during a dump do not matter, but a missed rule does.
                if kind is RULES and flags & NLM_F_DUMP_INTR:
                    raise OSError(errno.EAGAIN, os.strerror(errno.EAGAIN))
                if message_type in {NLMSG_ERROR, NLMSG_DONE}:
                    if error := parse_error(payload):
                        raise error
                    return
                yield payload[_NFGENMSG.size :]


def generation() -> int | None:
    """Returns a number that changes whenever another process changes a table, or None without nftables."""
    with suppress(OSError), Connection() as connection:
        return connection.foreign_generation()
    return None


def read_elements(family: int, table: str, name: str) -> Generator[Object, None, None]:
    """Yields the elements of a set or map, and reads only as many as the caller consumes."""
    with Connection() as connection:
        for page in connection.dump(SET_ELEMENTS, family, table=table, set=name):
            yield from page["elements"]


def _frame(kind: int, flags: int, body: bytes) -> bytes:
    return HEADER.pack(HEADER.size + len(body), kind, NLM_F_REQUEST | flags, 0, 0) + body
