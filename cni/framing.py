"""
Encodes and decodes CNI calls and replies, for the Unix socket and the spool.

A request consists of the magic `wip1`, the size of the environment, the size of the input, the environment as
NUL-terminated `KEY=VALUE` strings, and the input. A reply consists of `wip1`, the status, the size of the
text, and the text. Sizes are in bytes, and all integers are unsigned, 32 bits wide and big-endian.

If you change this format, change `native/request.c` and `native/daemon.c` too.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from weaveipam.errors import WeaveipamError

if TYPE_CHECKING:
    from cni.codes import CniError

MAGIC = b"wip1"
HEAD = struct.Struct(">4sII")
"""The header of requests and replies: the magic and two integers."""

ENVIRON_BYTES_MAX = 64 << 10
"""The maximum total size of the CNI variables. containerd sends about 300 bytes."""

INPUT_BYTES_MAX = 1 << 20
"""The maximum size of a network configuration. With a previous result, a few kilobytes are typical."""

REQUEST_BYTES_MAX = HEAD.size + ENVIRON_BYTES_MAX + INPUT_BYTES_MAX

AGAIN = 256
"""
The reply status which means that nothing was done, and that the call may be retried.

It is greater than any exit status. The CNI binary handles it like an unreachable daemon: it writes a DEL to
the spool, and retries other calls until its timeout.
"""


@dataclass(frozen=True, slots=True)
class Call:
    """One invocation of the plugin by a container runtime."""

    environ: Mapping[str, str]
    """The variables that start with `CNI_`. Bytes that are not valid UTF-8 become lone surrogates."""
    stdin: bytes


@dataclass(frozen=True, slots=True)
class CniReply:
    """The output and the exit status for the CNI binary."""

    status: int
    """The exit status: 0 for success, or 1 for an error."""
    stdout: bytes
    is_retryable: bool = False
    """Whether the same call may succeed later without anyone fixing anything."""
    error: CniError | None = None
    """The error that `stdout` describes, if the call failed."""


class FramingError(WeaveipamError):
    """The data is not a request that our CNI binary would send or spool."""


def request_size(head: bytes) -> int:
    """
    Returns the size of a whole request, given its first `HEAD.size` bytes.

    Raises:
        FramingError: the bytes are not a request header, or the request is too large.
    """
    magic, environ_bytes, input_bytes = HEAD.unpack_from(head)
    if magic != MAGIC:
        raise FramingError(f"a request starts with {MAGIC!r}, not {magic!r}")
    if environ_bytes > ENVIRON_BYTES_MAX or input_bytes > INPUT_BYTES_MAX:
        raise FramingError(f"a request of {environ_bytes} and {input_bytes} bytes")
    return HEAD.size + int(environ_bytes) + int(input_bytes)


def decode_request(request: bytes) -> Call:
    """
    Decodes a complete request.

    Raises:
        FramingError: the bytes are not exactly one valid request.
    """
    if len(request) < HEAD.size or len(request) != request_size(request):
        raise FramingError(f"{len(request)} bytes are not a complete request")
    _, environ_bytes, _ = HEAD.unpack_from(request)
    stop = HEAD.size + environ_bytes
    environ: dict[str, str] = {}
    for variable in request[HEAD.size : stop].decode("utf-8", "surrogateescape").split("\0"):
        name, equals, value = variable.partition("=")
        if variable and not equals:
            raise FramingError(f"a variable without a value: {name[:40]!r}")
        if variable:
            environ[name] = value
    return Call(environ, request[stop:])


def encode_request(call: Call) -> bytes:
    """Encodes a call so that `decode_request` can read it."""
    pairs = (f"{name}={value}\0" for name, value in call.environ.items())
    environ = "".join(pairs).encode("utf-8", "surrogateescape")
    return HEAD.pack(MAGIC, len(environ), len(call.stdin)) + environ + call.stdin


def encode_reply(status: int, stdout: bytes) -> bytes:
    """Encodes a reply. `status` is an exit status or `AGAIN`, and `stdout` is the text to print."""
    return HEAD.pack(MAGIC, status, len(stdout)) + stdout
