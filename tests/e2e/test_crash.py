"""Real daemons that are killed or lose their store. No acknowledged allocation is lost or duplicated."""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from simulations.testbeds.hosts.cluster import Cluster, HostRuntime
from simulations.testbeds.hosts.conflist import PluginError
from simulations.testbeds.hosts.processes import Daemon

pytestmark = pytest.mark.slow

SEED = 20
KILLS = 6


class Load:
    """Containers that start and stop on one host, up to 16 concurrently, as fast as the CNI plugin allows."""

    def __init__(self, runtime: HostRuntime, label: str, chance: random.Random) -> None:
        self.runtime = runtime
        self._label = label
        self._chance = chance
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def _run(self) -> None:
        number = 0
        while not self._stop.is_set():
            number += 1
            with suppress(PluginError):  # the daemon was down for longer than the program waits
                self.runtime.add(f"{self._label}-{number}")
                held = self.runtime.containers()
                if len(held) > 16 or self._chance.random() < 0.2:
                    self.runtime.delete(self._chance.choice(held))

    def __enter__(self) -> None:
        self._thread.start()

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()


def test_kill_at_random_times_keeps_every_acknowledged_allocation(
    build_cluster: Callable[..., Cluster],
) -> None:
    """Daemons that are killed under load still have all acknowledged allocations after a restart."""
    trio = build_cluster("a", "b", "c", pool="10.32.0.0/26")  # small, so that ranges move all the time
    chance = random.Random(SEED)
    names = list(trio.daemons)
    loads = [
        Load(trio.runtimes[name], f"load-{name}", random.Random(SEED + n)) for n, name in enumerate(names)
    ]
    with ExitStack() as stack:
        for load in loads:
            stack.enter_context(load)
        for _ in range(KILLS):
            time.sleep(chance.uniform(0.05, 0.4))  # the kill must come at a random time
            daemon = trio.daemons[chance.choice(names)]
            daemon.kill()
            daemon.start()
            daemon.wait_ready()
    trio.wait_agreed()

    for runtime in trio.runtimes.values():
        for container in runtime.containers():
            runtime.check(container)
    assert trio.responses.duplicates == []
    assert trio.responses.assigned_count > 3 * KILLS


def lose_store(daemon: Daemon, *, corrupt: bool) -> None:
    """Deletes or overwrites the store of a killed daemon."""
    data = daemon.plan.directory / "data"
    stored = [path for path in data.rglob("*") if path.is_file()]
    assert stored, f"nothing is stored in {data}"
    for path in stored:
        if corrupt:
            path.write_bytes(b"\xa5" * max(4096, path.stat().st_size))
        else:
            path.unlink()


@pytest.mark.parametrize("corrupt", [False, True], ids=["deleted", "corrupt"])
def test_a_lost_store_means_a_new_incarnation(trio: Cluster, *, corrupt: bool) -> None:
    """A daemon without its store takes a new identity, reports that, and takes no addresses over."""
    trio.wait_agreed()
    for n in range(5):
        for name, runtime in trio.runtimes.items():
            runtime.add(f"{name}{n}")
    daemon = trio.daemons["b"]
    before = daemon.ask("GET", "/v1/status")["incarnation"]
    lost = [run for run in trio.rings()[0] if run["owner"] == "b"]
    daemon.kill()
    daemon.log.rename(daemon.log.with_suffix(".first"))
    lose_store(daemon, corrupt=corrupt)
    daemon.start()
    daemon.wait_ready()

    after = daemon.ask("GET", "/v1/status")["incarnation"]
    daemon.wait(lambda: trio.rings()[1] == trio.rings()[0], "in agreement on the ring")
    assert after > before
    assert "new-incarnation" in daemon.log_tail(1000)
    assert corrupt == ("store-set-aside" in daemon.log_tail(1000))
    assert lost == [run for run in trio.rings()[0] if run["owner_incarnation"] == before]
    trio.runtimes["b"].add("again")
    assert trio.responses.duplicates == []


@pytest.mark.essential("cni")
def test_a_deletion_with_the_daemon_down_is_kept(build_cluster: Callable[..., Cluster]) -> None:
    """A DEL succeeds while the daemon is down, and the daemon applies it before its first request."""
    cluster = build_cluster("a")
    daemon, runtime = cluster.daemons["a"], cluster.runtimes["a"]
    runtime.add("c1")
    runtime.add("c2")
    daemon.kill()
    runtime.delete("c1")
    spooled = spool(daemon)
    daemon.start()
    daemon.wait_ready()

    keys = [allocation["key"] for allocation in daemon.ask("GET", "/v1/allocations")]
    assert (len(spooled), spool(daemon), keys) == (1, [], ["cni/demo/c2/eth0"])


def spool(daemon: Daemon) -> list[Path]:
    """The spooled deletions, which are beside the sockets."""
    return sorted(path for path in (daemon.plan.directory / "spool").rglob("*") if path.is_file())
