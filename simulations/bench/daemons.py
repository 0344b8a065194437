"""Helpers that create, start, fill and call real daemon processes for benchmarks."""

from __future__ import annotations

import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from cni.framing import HEAD, Call, encode_request
from ring.address import Family, Range, parse_address
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonError, DaemonPlan, HttpError
from simulations.testbeds.ports import free_port
from simulations.testbeds.waiting import WaitTimeoutError, wait_until
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Leased
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.daemon.storage.store import STORE_NAME, Store

RANGE = "10.96.0.0/12"
"""The range of a benchmark daemon's default pool, which has a million addresses."""
PREFIX_LENGTH = 12
PRESET = "lan"
"""The gossip timings used in production, rather than the faster ones used in tests."""
CONFIG = b'{"cniVersion": "1.0.0", "name": "bench", "type": "bridge", "ipam": {"type": "weaveipam"}}'
"""The network configuration that a container runtime passes to the CNI plugin."""
SEEDS = 3
"""The number of daemons that bootstrap a cluster. The other daemons join it."""
POLL_S = 0.002
"""Seconds between readiness probes while a daemon starts."""
_READY_S_MAX = 60.0


def single_daemon(directory: Path, name: str = "bench") -> Daemon:
    """
    Returns a daemon for a single-node cluster, without starting it.

    Its files are kept in `directory / name`, and its only pool is also called `name`.
    """
    endpoint = f"127.0.0.1:{free_port()}"
    return Daemon(
        DaemonPlan(
            name=name,
            directory=directory / name,
            place=Place(endpoint, endpoint, None),
            seeds=(name,),
            pools=(f"{name}={RANGE}",),
            preset=PRESET,
        )
    )


def cluster_daemons(directory: Path, count: int, ranges: str) -> list[Daemon]:
    """
    Returns `count` daemons that form one cluster, without starting them.

    Each daemon has its own loopback address. The cluster has one pool, `pods`, with the given ranges.
    """
    names, port = [f"n{number}" for number in range(1, count + 1)], free_port()
    endpoints = [f"127.0.1.{number}:{port}" for number in range(1, count + 1)]
    return [
        Daemon(
            DaemonPlan(
                name=name,
                directory=directory / name,
                place=Place(endpoint, endpoint, None),
                join=tuple(peer for peer in endpoints[:SEEDS] if peer != endpoint),
                seeds=tuple(sorted(names[:SEEDS])) if name in names[:SEEDS] else (),
                pools=(f"pods={ranges}",) if name in names[:SEEDS] else (),
                preset=PRESET,
            )
        )
        for name, endpoint in zip(names, endpoints, strict=True)
    ]


def start_all(daemons: Sequence[Daemon]) -> float:
    """
    Starts all the daemons, and returns the seconds until every one of them is ready to allocate.

    Raises:
        DaemonError: a daemon did not become ready.
    """
    began = time.perf_counter()
    for daemon in daemons:
        daemon.start()
    for daemon in daemons:
        daemon.wait_ready(_READY_S_MAX)
    return time.perf_counter() - began


def start(daemon: Daemon) -> float:
    """
    Starts the daemon's process, and returns the seconds until it is ready to allocate.

    Raises:
        DaemonError: the daemon did not become ready.
    """

    def is_ready() -> bool:
        daemon.assert_running()
        return daemon.ask("GET", "/readyz") is not None

    began = time.perf_counter()
    daemon.start()
    with suppress(WaitTimeoutError):
        wait_until(is_ready, ignoring=(OSError, HttpError), timeout_s=_READY_S_MAX, pause_s=POLL_S)
        return time.perf_counter() - began
    raise DaemonError(f"{daemon.name} is not ready after {_READY_S_MAX:g} s:\n{daemon.log_tail()}")


def call(daemon: Daemon, verb: str, container: str) -> float:
    """
    Sends a CNI request directly to the daemon's socket, without running the CNI plugin.

    Returns:
        The seconds from connecting until the reply has arrived.

    Raises:
        DaemonError: the daemon rejected the request.
    """
    environ = {
        "CNI_COMMAND": verb,
        "CNI_CONTAINERID": container,
        "CNI_NETNS": "/var/run/netns/bench",
        "CNI_IFNAME": "eth0",
        "CNI_PATH": "/opt/cni/bin",
    }
    request = encode_request(Call(environ, CONFIG))
    began = time.perf_counter()
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(daemon.cni_socket))
        connection.sendall(request)
        reply = b"".join(iter(lambda: connection.recv(65536), b""))
    took = time.perf_counter() - began
    _, status, _ = HEAD.unpack_from(reply)
    if status != 0:
        raise DaemonError(f"{daemon.name} rejected {verb} {container}: {reply[HEAD.size :].decode()}")
    return took


def add_allocations(daemon: Daemon, count: int) -> None:
    """Writes `count` pod allocations into the store of a stopped daemon that has run before."""
    store = Store.open(daemon.plan.directory / "data" / STORE_NAME).store
    store.write([Persist(tuple(_allocation_records(daemon.name, count)), (), Durability.HOST)])
    store.close()


def _allocation_records(pool: str, count: int) -> Iterator[Leased]:
    _, first = parse_address(RANGE.partition("/")[0])
    for index in range(1, count + 1):
        assigned = Assigned(pool, Family.V4, Range(first + index, first + index + 1), PREFIX_LENGTH, None)
        yield Leased(Allocation(f"cni/held/{index:064x}/eth0", "default", (assigned,), durable=False))
