"""
Encodes and decodes CNI calls and replies, for the unix socket and the spool.

A request is `wip1`, u32 bytes of environment, u32 bytes of input, the environment as `K=V` strings that end
with NUL, and the input. A reply is `wip1`, u32 status, u32 bytes of text, and the text.  Integers are
big-endian. If you change this, change `native/request.c` and `native/daemon.c` too.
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
"""The head of requests and replies: `wip1`, and two integers."""

ENVIRON_BYTES_MAX = 64 << 10
"""Most bytes of all CNI variables. Those of containerd have about 300."""

INPUT_BYTES_MAX = 1 << 20
"""Most bytes of a network configuration. With a previous result, some kilobytes are usual."""

REQUEST_BYTES_MAX = HEAD.size + ENVIRON_BYTES_MAX + INPUT_BYTES_MAX

AGAIN = 256
"""
A status in a reply that means: nothing was done, and the call may be tried again.

It is above all exit statuses.  The CNI program handles it as if the daemon could not be reached: it records a
deletion in the spool, and repeats other calls until its time is over.
"""


@dataclass(frozen=True, slots=True)
class Call:
    """The call of a container runtime."""

    environ: Mapping[str, str]
    """The variables that start with `CNI_`. Bytes that are not UTF-8 become lone surrogates."""
    stdin: bytes


@dataclass(frozen=True, slots=True)
class CniReply:
    """Output and exit status for the CNI program."""

    status: int
    """0, or 1 for an error."""
    stdout: bytes
    again: bool = False
    """Whether the same call may succeed later without any correction."""
    error: CniError | None = None
    """The error that `stdout` describes, if the call failed."""


class FramingError(WeaveipamError):
    """Bytes that our CNI program never sends or spools."""


def request_size(head: bytes) -> int:
    """
    The size of a whole request, from its first `HEAD.size` bytes.

    Raises:
        FramingError: this is not the start of a request, or the request is too large.
    """
    magic, environ_bytes, input_bytes = HEAD.unpack_from(head)
    if magic != MAGIC:
        raise FramingError(f"a request starts with {MAGIC!r}, not {magic!r}")
    if environ_bytes > ENVIRON_BYTES_MAX or input_bytes > INPUT_BYTES_MAX:
        raise FramingError(f"a request of {environ_bytes} and {input_bytes} bytes")
    return HEAD.size + int(environ_bytes) + int(input_bytes)


def decode_request(request: bytes) -> Call:
    """
    Decodes a whole request.

    Raises:
        FramingError: the bytes are not one request.
    """
    if len(request) < HEAD.size or len(request) != request_size(request):
        raise FramingError(f"{len(request)} bytes are no whole request")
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
    """Encodes an exit status, or `AGAIN`, and the text to print."""
    return HEAD.pack(MAGIC, status, len(stdout)) + stdout
