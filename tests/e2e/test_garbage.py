"""A working daemon receives bytes that are not valid packets."""

from __future__ import annotations

import random
import socket
import threading
from contextlib import suppress
from typing import Self, get_args

import pytest

from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.flood import Flood, Kind
from support.patience import PATIENCE_S

pytestmark = pytest.mark.slow


class Garbage:
    """Sends random datagrams and streams while its context is open."""

    def __init__(self, target: str) -> None:
        host, _, port = target.rpartition(":")
        self._target = host, int(port)
        self._chance = random.Random(7)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self.sent_count = 0

    def _run(self) -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as datagrams:
            while not self._stop.wait(0.001):
                for _ in range(20):
                    size_bytes = self._chance.choice((0, 1, 20, 1400, 9000))
                    datagrams.sendto(self._chance.randbytes(size_bytes), self._target)
                    self.sent_count += 1
                with suppress(OSError), socket.create_connection(self._target, timeout=2) as stream:
                    stream.sendall(self._chance.randbytes(64))

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()


def test_adds_go_on_under_a_flood_of_garbage(trio: Cluster) -> None:
    """Under a flood of invalid packets, the daemon counts them and still responds to each ADD."""
    trio.wait_agreed()
    with Garbage(trio.daemons["a"].plan.place.bind) as garbage:
        for n in range(40):
            trio.runtimes["a"].add(f"c{n}")
        trio.daemons["a"].wait(lambda: garbage.sent_count > 20, "flooded")
    trio.wait_agreed()

    assert garbage.sent_count > 20
    assert trio.responses.assigned_count == 40
    metrics = trio.daemons["a"].ask("GET", "/metrics")
    assert [line for line in metrics.splitlines() if "bad-packet" in line]


def test_who_sends_garbage_on_a_stream_is_hung_up_on(trio: Cluster) -> None:
    """The daemon closes and counts a connection that sends an invalid packet."""
    host, _, port = trio.daemons["a"].plan.place.bind.rpartition(":")
    with socket.create_connection((host, int(port)), timeout=PATIENCE_S) as stranger:
        stranger.sendall(b"\0\0\0\x07garbage")
        assert b"" == stranger.recv(1)

    assert 'refused_total{reason="garbage"} 1.0' in trio.daemons["a"].ask("GET", "/metrics")


def dropped(cluster: Cluster, reason: str) -> float:
    """How many packets a daemon has dropped for a reason."""
    metrics: str = cluster.daemons["a"].ask("GET", "/metrics")
    name = f'weaveipam_gossip_dropped_total{{reason="{reason}"}} '
    return float(next(line for line in metrics.splitlines() if line.startswith(name)).removeprefix(name))


@pytest.mark.parametrize("kind", get_args(Kind))
def test_adds_go_on_while_one_host_sends_all_it_can(trio: Cluster, kind: Kind) -> None:
    """Each ADD succeeds while one address sends as much as it can. The daemon counts dropped packets."""
    trio.wait_agreed()
    log_bytes = trio.daemons["a"].log.stat().st_size
    with Flood("127.0.0.2", trio.daemons["a"].plan.place.bind, kind) as flood:
        for n in range(40):
            trio.runtimes["a"].add(f"c{n}")
        trio.daemons["a"].wait(
            lambda: dropped(trio, "datagram-flood") + dropped(trio, "kernel") > 1000, "flooded"
        )
    trio.wait_agreed()

    assert trio.responses.assigned_count == 40
    assert flood.sent_count > 1000
    assert dropped(trio, "datagram-flood") + dropped(trio, "kernel") > 0
    assert trio.daemons["a"].log.stat().st_size - log_bytes < 100_000
