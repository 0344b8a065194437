"""The store of a real daemon is restored from a backup, or copied. The other daemons detect that."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay
from weaveipam.core.protocol.records import RollbackMark
from weaveipam.daemon.storage.store import STORE_NAME, Store

pytestmark = pytest.mark.slow


@pytest.fixture
def trio(relay: Relay, tmp_path: Path, start_daemon: Callable[[DaemonPlan], Daemon]) -> dict[str, Daemon]:
    """Daemons a, b and c, ready."""
    plans = plan_cluster(["a", "b", "c"], relay, tmp_path, ("pods=10.32.0.0/24",))
    daemons = {plan.name: start_daemon(plan) for plan in plans}
    for daemon in daemons.values():
        daemon.wait_ready()
    return daemons


def give(daemon: Daemon, key: str, *, durable: bool = True) -> str:
    """The address that a key gets."""
    answer = daemon.ask("POST", "/v1/allocations", {"key": key, "durable": durable})
    (one,) = answer["addresses"]
    return str(one["address"])


def mark_of_a(daemon: Daemon) -> int:
    """The rollback mark of daemon a in the store of a running daemon."""
    with TemporaryDirectory() as copy:
        for path in (daemon.plan.directory / "data").glob(f"{STORE_NAME}*"):
            shutil.copy(path, copy)
        opened = Store.open(Path(copy, STORE_NAME))
        opened.store.close()
    marks = (record for record in opened.records if isinstance(record, RollbackMark))
    return max((record.counter for record in marks if record.peer.name == "a"), default=0)


def give_witnessed(trio: dict[str, Daemon], *keys: str) -> set[str]:
    """The addresses that keys get at daemon a. Waits until all daemons have stored its raised mark."""
    a = trio["a"]
    before = mark_of_a(a)
    given = {give(a, key) for key in keys}
    a.wait(lambda: all(mark_of_a(daemon) > before for daemon in trio.values()), "witnessed")
    return given


def wal(daemon: Daemon) -> Path:
    """The write-ahead log of a daemon's store. It has all changes since the last checkpoint."""
    return daemon.plan.directory / "data" / f"{STORE_NAME}-wal"


def test_a_restored_data_directory_gives_nothing_twice(trio: dict[str, Daemon], tmp_path: Path) -> None:
    """A daemon detects restored data before it serves, so addresses allocated since then stay in use."""
    a = trio["a"]
    give(a, "before")
    data, saved = a.plan.directory / "data", tmp_path / "saved"
    a.terminate()
    shutil.copytree(data, saved)
    a.start()
    a.wait_ready()
    since = give_witnessed(trio, *(f"since-{number}" for number in range(5)))
    a.terminate()
    shutil.rmtree(data)
    shutil.copytree(saved, data)
    a.start()
    a.wait_ready()

    assert since.isdisjoint(give(a, f"after-{number}") for number in range(20))
    assert '"event": "next-life"' in a.log.read_text()
    assert "before" in {allocation["key"] for allocation in a.ask("GET", "/v1/allocations")}


def test_a_marked_data_directory_gets_a_new_identity(trio: dict[str, Daemon]) -> None:
    """
    Marking a data directory changes the identity once, even if repeated, and keeps the allocations.

    The command refuses while the daemon runs.
    """
    a = trio["a"]
    address, before = give(a, "before"), a.ask("GET", "/v1/status")["incarnation"]
    data = a.plan.directory / "data"

    def mark(place: Path = data) -> subprocess.CompletedProcess[str]:
        socket = str(a.plan.directory / "other.sock")
        command = [
            sys.executable,
            "-m",
            "weaveipam",
            "restored",
            "--data-dir",
            str(place),
            "--socket",
            socket,
        ]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    assert "Stop it first" in mark().stderr
    a.terminate()
    assert "contains no weaveipam database" in mark(data / "typo").stderr
    assert [0, 0] == [mark().returncode, mark().returncode]
    for _ in range(2):
        a.start()
        a.wait_ready()
        assert before != a.ask("GET", "/v1/status")["incarnation"]
        assert address == give(a, "before")
        a.terminate()

    assert 1 == a.log.read_text().count('"event": "next-life"')


def test_a_log_without_its_end_is_found_out(trio: dict[str, Daemon]) -> None:
    """A store with a truncated log opens without an error, but other daemons detect the missing changes."""
    a = trio["a"]
    give_witnessed(trio, "before")
    size = wal(a).stat().st_size
    since = give_witnessed(trio, *(f"since-{number}" for number in range(5)))
    a.kill()
    assert wal(a).stat().st_size > size
    os.truncate(wal(a), size + 100)
    a.start()
    a.wait_ready()

    assert since.isdisjoint(give(a, f"after-{number}") for number in range(20))
    assert '"event": "next-life"' in a.log.read_text()
    assert '"event": "store-set-aside"' not in a.log.read_text()


def test_a_copied_data_directory_does_not_serve(
    trio: dict[str, Daemon], relay: Relay, tmp_path: Path, start_daemon: Callable[[DaemonPlan], Daemon]
) -> None:
    """A copied daemon takes a new identity and waits, because its name is in use. The original continues."""
    a = trio["a"]
    give_witnessed(trio, "before")
    other = plan_cluster(["a", "b", "c", "d"], relay, tmp_path, ())[3]
    shutil.copytree(a.plan.directory / "data", other.directory / "data")
    copy = start_daemon(replace(other, name="a", seeds=a.plan.seeds))
    wanted = "Give this daemon another --name"
    copy.wait(lambda: wanted in copy.ask("GET", "/v1/status")["why_not_ready"], "refused")

    assert '"event": "next-life"' in copy.log.read_text()
    assert not copy.ask("GET", "/v1/status")["ready"]
    a.wait(lambda: '"event": "clone"' in a.log.read_text(), "told of its copy")
    assert give(a, "after")
