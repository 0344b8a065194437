"""
Measures the latency of CNI ADD while the daemon is under heavy gossip load.

A real daemon receives a stream of datagrams. Each contains an ownership change, which the daemon must
validate, merge, persist and forward.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from statistics import median
from threading import Event, Thread

from ring.address import parse_range
from ring.ring import Peer, Run, Token
from simulations.bench.bench import Bench
from simulations.bench.callers import SOURCE, Program, build, write_config
from simulations.bench.daemons import RANGE, cluster_daemons, start_all
from simulations.bench.plugins import OURS, install
from simulations.bench.results import Row, Table
from simulations.bench.timing import percentile
from simulations.testbeds.hosts.processes import Daemon
from weaveipam.core.protocol.codec import encode_packet
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Endpoint, RingId

ROUNDS = 10
CALLS = 200
"""The number of ADDs per round, both with and without gossip."""
DATAGRAMS_PER_S = 200
"""
The datagrams sent to the daemon per second. An idle daemon receives one or two, which contain no changes.
"""
RUN_ADDRESSES = 64
"""The number of addresses in each range whose owner changes."""
GROWTH_MAX = 2.0
"""The maximum factor by which gossip may increase the 99th percentile of the ADD latency."""


class FakeMember:
    """A fake member that sends ownership changes for the upper half of the pool, one per datagram."""

    def __init__(self, daemon: Daemon) -> None:
        host, _, port = daemon.plan.place.bind.rpartition(":")
        self._target = (host, int(port))
        self._cluster_id = bytes.fromhex(daemon.ask("GET", "/v1/status")["cluster_id"])
        self._numbers = count(1)

    @contextmanager
    def gossiping(self) -> Iterator[None]:
        """Sends datagrams from a background thread for the duration of the `with` block."""
        stopped = Event()
        thread = Thread(target=self._send_changes, args=(stopped,))
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    def _send_changes(self, stopped: Event) -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
            sender.bind(("127.0.0.3", 0))
            header = Header(self._cluster_id, Peer("talker", 1), Endpoint(*sender.getsockname()))
            due = time.monotonic()
            while not stopped.wait(max(0.0, due - time.monotonic())):
                sender.sendto(encode_packet(header, [self._next_change()]), self._target)
                due += 1 / DATAGRAMS_PER_S

    def _next_change(self) -> Ownership:
        """Returns a change that assigns a range to a former member, with a newer epoch than any before."""
        family, whole = parse_range(RANGE)
        number, range_count = next(self._numbers), whole.size // 2 // RUN_ADDRESSES
        # Work downwards from the end of the pool, and start again at the end after reaching its middle.
        start = whole.stop - (1 + number % range_count) * RUN_ADDRESSES
        former_member = Peer(f"gone-{number % 100}", 1)
        return Ownership(
            RingId(DEFAULT_NETWORK, family),
            (Run(start, start + RUN_ADDRESSES, Token(0, 1000 + number), former_member, former_member),),
        )


def measure(bench: Bench) -> list[Table]:
    """Measures ADDs with and without gossip load, alternating between the two."""
    seconds: dict[str, list[float]] = {"quiet": [], f"{DATAGRAMS_PER_S:,} changes a second": []}
    with ExitStack() as stack:
        daemon, other = cluster_daemons(bench.directory, 2, RANGE)
        for member in (daemon, other):
            stack.enter_context(member)
        start_all((daemon, other))
        other.kill()  # otherwise it would contradict the fake changes to its half of the pool
        config = write_config(bench.directory / "conf", {"type": OURS, "socket": str(daemon.cni_socket)})
        program = Program(install(bench.directory), config, build(SOURCE, bench.directory / "callers"))
        fake_member = FakeMember(daemon)
        for _ in range(bench.scaled(ROUNDS)):
            for name in seconds:
                with ExitStack() as gossip_load:
                    if name != "quiet":
                        gossip_load.enter_context(fake_member.gossiping())
                    seconds[name] += program.call("ADD", 0, CALLS).seconds
                    program.call("DEL", 0, CALLS)
    p99_s = [percentile(durations, 0.99) for durations in seconds.values()]
    rows = [
        Row(text="ADD", unit="s", values=[median(durations) for durations in seconds.values()]),
        Row(text="ADD, p99", unit="s", values=p99_s),
        Row(
            text="beside a quiet one",
            unit="x",
            values=[latency_s / p99_s[0] for latency_s in p99_s],
            bar=GROWTH_MAX,
        ),
    ]
    text = (
        "Time from the start of the CNI plugin to its exit, with one caller. Each datagram changes the"
        " owner of a range, and the daemon validates, stores and forwards that change."
    )
    return [Table(title="ADD beside gossip", text=text, columns=[*seconds], rows=rows)]
