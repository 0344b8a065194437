"""Floods a test daemon with datagrams from outside its cluster, as fast as one process can send them."""

from __future__ import annotations

import argparse
import signal
import socket
import subprocess
import sys
from random import Random
from types import FrameType
from typing import Literal, Self, TypeAlias, get_args

from ring.ring import Peer
from weaveipam.core.protocol.codec import encode_packet
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.membership import Ping
from weaveipam.core.protocol.values import Endpoint

Kind: TypeAlias = Literal["noise", "foreign"]
"""The kind of flood: random bytes, or well-formed packets from many different daemons of another cluster."""

PACKETS = 1000
"""The number of distinct packets, which are sent in a loop."""
CLOSE_S = 10.0
"""Seconds to wait for the flooding process to exit."""


class Flood:
    """A context manager that floods the daemon at `target` (`HOST:PORT`) from the address `source`."""

    def __init__(self, source: str, target: str, kind: Kind) -> None:
        self._command = [sys.executable, "-m", __name__, source, target, kind]
        self._process: subprocess.Popen[bytes] | None = None
        self.sent_count = 0
        """The number of datagrams sent. It is set when the `with` block ends."""

    def __enter__(self) -> Self:
        self._process = subprocess.Popen(self._command, stdout=subprocess.PIPE)
        assert self._process.stdout is not None
        self._process.stdout.readline()  # wait until the flood has started
        return self

    def __exit__(self, *_: object) -> None:
        assert self._process is not None
        self._process.terminate()
        self.sent_count = int(self._process.communicate(timeout=CLOSE_S)[0])


def packets(kind: Kind) -> list[bytes]:
    """Generates the packets for a kind of flood. They are the same on every call."""
    rng = Random(7)
    if kind == "noise":
        return [rng.randbytes(rng.randrange(1, DATAGRAM_BYTES_MAX)) for _ in range(PACKETS)]
    senders = [Peer(f"stranger-{number}", rng.getrandbits(60)) for number in range(PACKETS)]
    headers = [Header(b"elsewise", sender, Endpoint("127.0.0.3", 1)) for sender in senders]
    return [encode_packet(header, [Ping(1, header.sender, 1)]) for header in headers]


def main() -> None:
    """Sends datagrams until SIGTERM arrives, and then prints how many were sent."""
    parser = argparse.ArgumentParser(description="send garbage to a daemon until SIGTERM")
    parser.add_argument("source", help="a local address to send from")
    parser.add_argument("target", help="HOST:PORT")
    parser.add_argument("kind", choices=get_args(Kind))
    options = parser.parse_args()
    host, _, port = options.target.rpartition(":")
    content, target = packets(options.kind), (host, int(port))
    is_stopping = False

    def stop(_number: int, _frame: FrameType | None) -> None:
        nonlocal is_stopping
        is_stopping = True

    signal.signal(signal.SIGTERM, stop)
    sent_count = 0
    print("sending", flush=True)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.bind((options.source, 0))
        while not is_stopping:
            for packet in content:
                sender.sendto(packet, target)
            sent_count += len(content)
    print(sent_count)


if __name__ == "__main__":
    main()
