"""
Measures TCP between the pods of two nodes, beside Flannel and beside a bare VXLAN device.

One thread drives both ends, and the kernel delivers each packet within the sender's system call. So the
results show the CPU cost of the whole path, without the noise of the scheduler.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from time import perf_counter
from typing import NamedTuple

from simulations.bench.bench import Bench, FailedError
from simulations.bench.overlays import Endpoint, bare_pods, flannel_pods, weaveipam_pods
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.third_party import find_supplied

TITLE = "Traffic between pods"
OURS, FLANNEL, BARE = "weaveipam", "Flannel", "bare VXLAN"
ROUNDS, OPERATIONS = 200, 100
"""The networks take turns in short rounds, so that a slow phase of the machine affects them equally."""
CHUNK_BYTES = 60_000
FLANNEL_SHARE_MIN = 0.95
_TIMEOUT = struct.pack("ll", 10, 0)
"""A `timeval` for `SO_RCVTIMEO`. Python's own timeouts would add a system call to each operation."""
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


class Costs(NamedTuple):
    """The seconds for one operation of each kind."""

    chunk_s: float
    round_trip_s: float
    connection_s: float


READINGS: Sequence[tuple[str, str, Callable[[float], float]]] = (
    ("throughput", "Gbit/s", lambda seconds: 8e-9 * CHUNK_BYTES / seconds),
    ("round trip", "s", float),
    ("new connections", "/s", lambda seconds: 1 / seconds),
)
"""For each field of `Costs`, the text and unit of its row, and the conversion to that unit."""


@contextmanager
def _connection(listener: socket.socket) -> Iterator[tuple[socket.socket, socket.socket]]:
    with socket.socket() as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)  # frees the port immediately
        client.connect(listener.getsockname())
        server = listener.accept()[0]
        with server, client:
            yield client, server


def _time(operation: Callable[[], object]) -> float:
    began = perf_counter()
    for _ in range(OPERATIONS):
        operation()
    return (perf_counter() - began) / OPERATIONS


def time_round(listener: socket.socket) -> Costs:
    """Measures the path from the current network namespace to a listening socket."""
    chunk = bytearray(CHUNK_BYTES)

    def transfer() -> None:
        client.sendall(chunk)
        server.recv_into(chunk, CHUNK_BYTES, socket.MSG_WAITALL)

    def exchange() -> None:
        client.send(b"x")
        server.send(server.recv(1))
        client.recv(1)

    def connect() -> None:
        with _connection(listener):
            pass

    with _connection(listener) as (client, server):
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for end in (client, server):
            end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, _TIMEOUT)
        _time(transfer)  # ends the slow start
        return Costs(_time(transfer), _time(exchange), _time(connect))


def measure(bench: Bench) -> list[Table]:
    """Measures all networks in turn, including Flannel if `flanneld` is supplied. Raises FailedError."""
    if why := why_unavailable():
        raise FailedError(why)
    builders: dict[str, Callable[[ExitStack, Path], list[Endpoint]]] = {OURS: weaveipam_pods, BARE: bare_pods}
    if flanneld := find_supplied("flanneld"):
        builders[FLANNEL] = partial(flannel_pods, flanneld)
    with ExitStack() as stack:
        paths = {}
        for number, (name, build) in enumerate(builders.items()):
            bench.progress(f"starting {name}")
            (directory := bench.directory / str(number)).mkdir()
            paths[name] = build(stack, directory)
        return [_table(compare_paths(bench, paths))]


def compare_paths(bench: Bench, paths: Mapping[str, Sequence[Endpoint]]) -> list[dict[str, Costs]]:
    """Times the path between each client and its server in turn, and returns each round's costs by name."""
    with ExitStack() as stack:
        timers = {}
        for name, (client, server) in paths.items():
            listener = within(server.namespace, partial(socket.create_server, (server.address, 0)))
            timers[name] = client.namespace, partial(time_round, stack.enter_context(listener))
        return [{name: within(*timer) for name, timer in timers.items()} for _ in range(bench.scaled(ROUNDS))]


def _table(rounds: list[dict[str, Costs]]) -> Table:
    columns, rows = (OURS, FLANNEL, BARE), []
    for index, (text, unit, convert) in enumerate(READINGS):
        values = {name: convert(median(it[name][index] for it in rounds)) for name in rounds[0]}
        speeds = {name: median(it[name][index] / it[OURS][index] for it in rounds) for name in rounds[0]}
        rows += [
            Row(text=text, unit=unit, values=[*map(values.get, columns)], more_is_better=unit != "s"),
            Row(
                text=f"{text}, our speed beside it",
                unit="x",
                values=[None, speeds.get(FLANNEL), speeds[BARE]],
                bar=[None, FLANNEL_SHARE_MIN, None],
                more_is_better=True,
            ),
        ]
    text = (
        "Medians for TCP between pods on two nodes, through VXLAN and without kube-proxy. One CPU core does"
        " the work of both nodes. The bare device has no firewall rules and no connection tracking."
    )
    return Table(title=TITLE, text=text, columns=columns, rows=rows)
