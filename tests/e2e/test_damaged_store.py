"""Bits flip in the store of a real daemon. Its keys keep their addresses, and `check` reports the damage."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay
from weaveipam.daemon.storage.store import STORE_NAME

pytestmark = pytest.mark.slow

KEYS = {"first": "pods", "second": "later", "third": "pods", "fourth": "later"}
"""The pool of each key. The pool `later` is created after the cluster has formed."""
LATER = {"name": "later", "ranges": ["10.40.0.0/24"]}

Start = Callable[[str], list[Daemon]]


@pytest.fixture
def start(relay: Relay, tmp_path: Path, start_daemon: Callable[[DaemonPlan], Daemon]) -> Start:
    """Starts a cluster with both pools, and with a daemon for each letter."""

    def start_cluster(names: str) -> list[Daemon]:
        daemons = [*map(start_daemon, plan_cluster(names, relay, tmp_path, ("pods=10.32.0.0/24",)))]
        for daemon in daemons:
            daemon.wait_ready()
        daemons[0].ask("POST", "/v1/pools", LATER)
        return daemons

    return start_cluster


def allocate(daemon: Daemon, keys: dict[str, str]) -> dict[str, str]:
    """The addresses that keys get from their pools."""
    bodies = {key: {"key": key, "pools": [pool], "durable": True} for key, pool in keys.items()}
    return {
        key: daemon.ask("POST", "/v1/allocations", body)["addresses"][0]["address"]
        for key, body in bodies.items()
    }


def use_name(daemon: Daemon, name: str) -> str:
    """The address of a sticky name, which is idle afterwards."""
    body = {"key": "pod", "name": name, "sticky": True, "pools": ["pods"], "durable": False}
    address: str = daemon.ask("POST", "/v1/allocations", body)["addresses"][0]["address"]
    daemon.ask("DELETE", "/v1/allocations/pod")
    return address


def flip_bit(daemon: Daemon, kind: str) -> Path:
    """Restarts a daemon with one bit flipped in the first record of a kind. Returns the path of its store."""
    assert 0 == daemon.terminate()
    path = daemon.plan.directory / "data" / STORE_NAME
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("VACUUM")  # leaves no outdated copy of the record in the file
        (value,) = connection.execute("SELECT value FROM records WHERE kind = ?", (kind,)).fetchone()
    content = bytearray(path.read_bytes())
    content[content.index(value[:16]) + 12] ^= 4
    path.write_bytes(content)
    daemon.start()
    return path


def findings(daemon: Daemon, *flags: str, kind: str = "store-damaged") -> list[str]:
    """The details of the findings of one kind in the output of `weaveipam check`."""
    problems = json.loads(forks.run("--socket", daemon.socket, "check", "-o", "json", *flags).stdout)
    return [problem["detail"] for problem in problems if problem["kind"] == kind]


def remove_earlier_identity(daemon: Daemon, incarnation: str, *flags: str) -> None:
    """Runs `weaveipam peer remove`, and waits until the daemon is ready."""
    ran = forks.run("--socket", daemon.socket, "peer", "remove", f"a#{incarnation}", *flags)
    assert 0 == ran.returncode, ran.stderr
    daemon.wait_ready()


@pytest.mark.parametrize("kind", ["Acquaintance", "Born", "Chartered", "Identity", "Owned"])
def test_keys_keep_their_addresses(start: Start, kind: str) -> None:
    """
    Keys keep their addresses whichever other kind of record is damaged.

    No other key gets those addresses, even after the old identity is removed.
    """
    a, b, _ = start("abc")
    before, incarnation = allocate(a, KEYS), a.ask("GET", "/v1/status")["incarnation"]
    sticky = use_name(a, "db")

    flip_bit(a, kind)
    a.wait_ready()

    assert a.ask("GET", "/v1/status")["incarnation"] > incarnation
    assert before == allocate(a, KEYS)
    remove_earlier_identity(a, incarnation)
    a.wait(lambda: not any(a.ask("GET", "/v1/conflicts").values()), "the owner of its keys' addresses")
    assert before == allocate(a, KEYS)
    others = allocate(b, {f"{pool}-{number}": pool for pool in ("pods", "later") for number in range(150)})
    assert set(before.values()).isdisjoint(others.values())
    assert sticky == use_name(b, "db")
    assert 1 == len(findings(a))


def test_a_lost_durable_allocation_returns_from_its_replica(start: Start) -> None:
    """The removal of the earlier identity restores the record that the recovery could not read."""
    a, b, _ = start("abc")
    body = {"key": "vm", "pools": ["pods"], "durable": True, "cluster_key": True}
    before = a.ask("POST", "/v1/allocations", body)["addresses"]
    incarnation = a.ask("GET", "/v1/status")["incarnation"]
    flip_bit(a, "Leased")
    a.wait_ready()
    assert [] == a.ask("GET", "/v1/allocations")

    remove_earlier_identity(a, incarnation)

    b.wait(lambda: before == b.ask("POST", "/v1/allocations", body)["addresses"], "giving the same address")


def test_check_reports_the_damage_until_the_file_is_removed(start: Start) -> None:
    """`check` reports the damage on all members, even after a restart. The electors return the allocation."""
    a, b, _ = start("abc")
    before = allocate(a, KEYS)
    path = flip_bit(a, "Leased")
    a.wait_ready()
    assert 0 == a.terminate()
    a.start()
    a.wait_ready()

    a.wait(lambda: len(before) == len(a.ask("GET", "/v1/allocations")), "told of the lost allocation")
    held = {entry["key"]: entry["addresses"][0]["address"] for entry in a.ask("GET", "/v1/allocations")}
    assert before == held
    (detail,) = findings(a)
    assert "(allocations: 3). Records that may be lost: up to 1." in detail
    assert f"{path}.corrupt-1" in detail
    b.wait(lambda: [detail] == findings(b, "--all"), "told of the damage")

    path.with_name(f"{STORE_NAME}.corrupt-1").unlink()
    assert [] == findings(a) == findings(b, "--all")


@pytest.mark.parametrize(
    "kinds", [("Identity", "Owned"), ("Owned", "Owned"), ("Chartered",), ("Born",)], ids="-".join
)
def test_a_cluster_of_one_recovers(start: Start, kinds: tuple[str, ...]) -> None:
    """A single daemon keeps its pools and idle names unless its configuration is damaged, even repeatedly."""
    (a,) = start("a")
    before, sticky = allocate(a, KEYS), use_name(a, "db")
    for kind in kinds:
        incarnation = a.ask("GET", "/v1/status")["incarnation"]
        flip_bit(a, kind)
        if kind != "Born":  # without that record, the daemon forms a new cluster
            a.wait(lambda: "--survivors" in a.ask("GET", "/v1/status")["why_not_ready"], "advising a removal")
            remove_earlier_identity(a, incarnation, "--survivors", "a")
        a.wait_ready()
        if kind in {"Born", "Chartered"}:
            a.ask("POST", "/v1/pools", LATER)

        assert before == allocate(a, KEYS)
        assert set(before.values()).isdisjoint(
            allocate(a, {f"{kind}-1": "pods", f"{kind}-2": "later"}).values()
        )
    if {"Born", "Chartered"}.isdisjoint(kinds):
        assert sticky == use_name(a, "db")
    assert len(kinds) == len(findings(a))


def acknowledge_after_restart(daemon: Daemon, kind: str) -> str:
    """Checks that a finding survives a restart, and ends with its file. Returns its detail."""
    (detail,) = findings(daemon, kind=kind)
    daemon.kill()
    daemon.start()
    daemon.wait_ready()
    assert [detail] == findings(daemon, "--all", kind=kind)

    Path(detail.partition("move or delete ")[2].removesuffix(" on this node")).unlink()
    daemon.kill()
    daemon.start()
    daemon.wait_ready()
    assert 0 == forks.run("--socket", daemon.socket, "check", "--all").returncode
    return detail


def test_check_reports_a_flipped_bit_in_the_journal(start: Start) -> None:
    """`check` reports a damaged journal, as SQLite drops all later commits and one host has no replica."""
    (a,) = start("a")
    allocate(a, {"unrelated": "pods", **KEYS})
    a.kill()
    wal = a.plan.directory / "data" / f"{STORE_NAME}-wal"
    content = bytearray(wal.read_bytes())
    content[content.index(b"unrelated")] ^= 1
    wal.write_bytes(content)
    a.start()
    a.wait_ready()

    assert "most recent changes were lost" in acknowledge_after_restart(a, "store-cut")


def test_check_reports_a_removal_of_most_electors(start: Start) -> None:
    """`check` reports the removal of a majority of the electors, as the survivor may have missed records."""
    a, b, c = start("abc")
    use_name(b, "db")
    b.kill()
    c.kill()
    ran = forks.run("--socket", a.socket, "peer", "remove", "b", "c", "--survivors", "a", "--timeout", "60")
    assert 0 == ran.returncode, ran.stderr

    assert "c (removed with half or more" in acknowledge_after_restart(a, "records-may-be-lost")
