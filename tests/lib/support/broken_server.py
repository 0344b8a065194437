"""An HTTP server whose connections break."""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing

_HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"
_STARTS = (
    b"",
    b"HTTP/1.1 2",
    _HEAD,
    _HEAD + b"Content-Length: 9\r\n\r\n",
    _HEAD + b'Content-Length: 9\r\n\r\n{"a":',
    _HEAD + b"Transfer-Encoding: chunked\r\n\r\n",
    _HEAD + b'Transfer-Encoding: chunked\r\n\r\n9\r\n{"a":',
    _HEAD + b"Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n",
    b"another protocol\r\n\r\n",
)


class BrokenServer:
    """A server that sends only the start of each response."""

    def __init__(self) -> None:
        self.start: bytes | None = None
        """What it sends before it closes the connection. None: it does not even read the request."""
        self._resets = False

    def breaks(self) -> Iterator[None]:
        """Switches to the next way of breaking the connection in each iteration."""
        for resets in (False, True):
            for start in (None, *_STARTS):
                self.start, self._resets = start, resets
                yield

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Handles one connection."""
        with closing(writer):
            if self._resets:
                linger = struct.pack("ii", 1, 0)
                writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
            if self.start is not None:
                await reader.readuntil(b"\r\n\r\n")
                writer.write(self.start)


@asynccontextmanager
async def broken_server(listening: socket.socket) -> AsyncIterator[BrokenServer]:
    """Serves a socket in this context, and closes it."""
    server = BrokenServer()
    async with await asyncio.start_server(server.answer, sock=listening):
        yield server
