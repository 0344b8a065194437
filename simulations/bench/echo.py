"""
A stub server that immediately responds to every CNI call with the same result.

It gives a lower bound for the latency of any daemon. Run it with `python -m simulations.bench.echo SOCKET`.
"""

from __future__ import annotations

import asyncio
import sys
from typing import cast

import uvloop

from cni.framing import HEAD, encode_reply, request_size

RESULT = b'{"cniVersion": "1.0.0", "ips": [{"address": "10.0.0.2/16", "gateway": "10.0.0.1"}]}\n'


class _Echo(asyncio.Protocol):
    """A connection that reads one request, sends the fixed result and closes."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._request = b""

    def data_received(self, data: bytes) -> None:
        self._request += data
        if len(self._request) >= HEAD.size and len(self._request) >= request_size(self._request):
            self._transport.write(encode_reply(0, RESULT))
            self._transport.close()


async def serve(path: str) -> None:
    """Serves the Unix socket at `path` until cancelled, and prints a line once it is listening."""
    server = await asyncio.get_running_loop().create_unix_server(_Echo, path, backlog=512)
    print("serving", flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    uvloop.run(serve(sys.argv[1]))
