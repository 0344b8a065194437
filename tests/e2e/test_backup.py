"""A cluster of real daemons is backed up, loses every data directory, and is restored."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeAlias

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay
from support.lone_daemon import wait_settled

pytestmark = pytest.mark.slow

Form: TypeAlias = Callable[[str], list[Daemon]]

POOLS: list[dict[str, Any]] = [
    {"name": "vms", "ranges": ["10.34.0.0/24", "fd34::/64"], "reserve": ["10.34.0.200-10.34.0.209"]},
    {"name": "fixed", "ranges": ["10.35.0.0/24"], "preallocate": {"printer": "10.35.0.9"}, "vlan": 7},
    {"name": "red", "network": "red", "ranges": ["10.34.0.0/24"], "exclude": ["10.34.0.8/29"]},
    {"name": "site", "ranges": ["10.48.0.0/16"], "kind": "aggregate"},
    {"name": "rack", "ranges": ["10.48.1.0/24"], "kind": "network"},
    {"name": "limited", "ranges": ["10.36.0.0/24"], "node_limit": 1},
    {"name": "retired", "ranges": ["10.37.0.0/24"]},
]
DURABLE: list[dict[str, Any]] = [
    {"key": "labelled", "pool": "vms", "labels": {"owner": "Zoë", "empty": ""}},
    {"key": "dual", "pool": "vms", "family": "dual"},
    {"key": "reserved", "address": "10.34.0.205"},
    {"key": "block", "pool": "vms", "prefix_length": 29},
    {"key": "preallocated", "pool": "fixed", "name": "printer"},
    {"key": "labelled", "network": "red"},
    {"key": "loopback", "address": "10.48.9.9", "kind": "loopback"},
    {"key": "in-rack", "pool": "rack"},
    *({"key": f"limited-{number}", "pool": "limited"} for number in range(3)),
    {"key": "old", "pool": "retired"},
    {"key": "everywhere", "pool": "vms", "cluster_key": True, "labels": {"a": "b"}},
    {"key": "database", "pool": "vms", "sticky": True, "name": "db"},
    {"key": "lease", "pool": "vms", "ttl": 3600},
    *({"key": f"vm-{number}", "pool": "pods"} for number in range(30)),
]


@pytest.fixture
def form(relay: Relay, tmp_path: Path, start_daemon: Callable[[DaemonPlan], Daemon]) -> Form:
    """Forms a cluster with pool `pods`, and one daemon for each letter."""

    def start(names: str) -> list[Daemon]:
        plans = plan_cluster(list(names), relay, tmp_path, ("pods=10.32.0.0/24",))
        daemons = [start_daemon(plan) for plan in plans]
        for daemon in daemons:
            wait_settled(daemon)
        return daemons

    return start


def run(daemon: Daemon, *words: str | Path, status: int = 0) -> Any:
    """The JSON output of a command that exits with this status."""
    done = forks.run("--socket", daemon.socket, "-o", "json", *words)
    assert status == done.returncode, done.stderr + done.stdout
    return json.loads(done.stdout) if done.stdout else done.stderr


def allocate(daemon: Daemon, **fields: Any) -> str:
    """The first address of an allocation."""
    return str(daemon.ask("POST", "/v1/allocations?wait=30", fields)["addresses"][0]["address"])


def state(daemon: Daemon) -> tuple[Any, ...]:
    """The networks, pools and allocations of the cluster, without nodes and times."""
    fields = ("network", "key", "addresses", "name", "cluster_key", "durable", "labels", "ttl")
    return (
        [network["name"] for network in daemon.ask("GET", "/v1/networks")],
        [pool["definition"] for pool in daemon.ask("GET", "/v1/pools")],
        {
            (each["network"], each["key"]): {field: each[field] for field in fields}
            for each in run(daemon, "allocations", "--all")
        },
    )


def destroy(daemons: list[Daemon]) -> None:
    """Kills all daemons, and deletes their data directories."""
    for daemon in daemons:
        daemon.kill()
        shutil.rmtree(daemon.plan.directory / "data")


def wait_for_pools(daemons: list[Daemon]) -> None:
    """Waits until all daemons know the pools of the first."""

    def definitions(daemon: Daemon) -> list[Any]:
        return [pool["definition"] for pool in daemon.ask("GET", "/v1/pools")]

    daemons[0].wait(lambda: all(definitions(each) == definitions(daemons[0]) for each in daemons), "in sync")


@pytest.mark.parametrize("names", ["ab", "d"])
def test_a_backup_survives_the_loss_of_every_disk(form: Form, tmp_path: Path, names: str) -> None:
    """A new cluster of another size gets the same networks, pools, durable allocations and sticky names."""
    old, file = form("abc"), tmp_path / "backup.json"
    old[0].ask("POST", "/v1/networks?wait=30", {"name": "red"})
    for pool in POOLS:
        old[0].ask("POST", "/v1/pools?wait=30", pool)
    wait_for_pools(old)
    for number, fields in enumerate(DURABLE):
        allocate(old[number % 3], durable=True, **fields)
    old[0].ask("POST", "/v1/pools/retired/disable?wait=30")
    wait_for_pools(old)
    allocate(old[1], key="stopped", pool="pods", sticky=True, name="shop/web-0")
    old[1].ask("DELETE", "/v1/allocations/stopped")
    allocate(old[2], key="sticky-pod", pool="pods", sticky=True, name="shop/web-1")
    allocate(old[2], key="plain-pod", pool="pods")
    run(old[1], "backup", file)
    for pod in ("sticky-pod", "plain-pod"):  # pods do not outlive their hosts
        old[2].ask("DELETE", f"/v1/allocations/{pod}")
    before = state(old[0])
    destroy(old)
    new = form(names)
    empty = state(new[0])

    predicted = run(new[0], "backup", "restore", file, "--dry-run")
    assert empty == state(new[0])
    restored = run(new[0], "backup", "restore", file)
    wait_for_pools(new)
    repeated = run(new[-1], "backup", "restore", file)

    count = len(DURABLE) + 2
    assert before == state(new[-1])
    assert predicted == {**restored, "dry_run": True}
    assert {"restored": count, "present": 0, "failed": 0} == restored["allocations"]
    assert {"restored": 0, "present": count, "failed": 0} == repeated["allocations"]
    assert {"restored": 0, "present": len(POOLS) + 1, "failed": 0} == repeated["pools"]
    kept = before[2]["default", "name/shop/web-0"]["addresses"][0]["address"]
    assert kept == allocate(new[-1], key="new-pod", pool="pods", sticky=True, name="shop/web-0")
    assert (tmp_path / "keyring").read_text().split()[-1] not in file.read_text()


def test_local_keys_return_to_their_node_or_are_renamed(form: Form, tmp_path: Path) -> None:
    """Three nodes have the same key. With --node it stays on its node; at one daemon the copies differ."""
    old, file = form("abc"), tmp_path / "backup.json"
    had = [allocate(daemon, key="vm", durable=True) for daemon in old]
    run(old[0], "backup", file)
    destroy(old)
    a, b = form("ab")

    assert 1 == run(b, "backup", "restore", file, "--node", "b")["allocations"]["restored"]
    assert 2 == run(a, "backup", "restore", file)["allocations"]["restored"]
    assert 3 == run(b, "backup", "restore", file)["allocations"]["present"]

    assert had == [allocate(a, key="vm"), allocate(b, key="vm"), allocate(a, key="vm of c")]


def test_an_incomplete_backup_is_not_written(form: Form, tmp_path: Path) -> None:
    """While a member is down, the command fails, names the member, and keeps the earlier file."""
    (a, _, c), file = form("abc"), tmp_path / "backup.json"
    allocate(c, key="vm", durable=True)
    run(a, "backup", file)
    earlier = file.read_bytes()
    c.kill()

    assert "did not respond: c" in run(a, "backup", file, status=1)
    assert earlier == file.read_bytes()


def test_dense_addresses_move_between_daemons_in_blocks(form: Form, tmp_path: Path) -> None:
    """A restore of every second address does not split the ring at each address."""
    (a, b), file = form("ab"), tmp_path / "list.json"
    wanted = [f"10.32.0.{number}" for number in range(64, 192, 2)]
    file.write_text(json.dumps([{"key": each, "addresses": [{"address": each}]} for each in wanted]))

    assert len(wanted) == run(a, "import", "addresses", file)["taken"]

    assert sorted(wanted) == sorted(key for _, key in state(b)[2])
    assert len(a.ask("GET", "/v1/ring")) < len(wanted) / 4


@pytest.mark.parametrize("names", ["abc", "a"])
def test_idle_names_survive_snapshots_of_all_hosts(form: Form, names: str) -> None:
    """Every elector takes a new identity, but keeps its records of names until the old ones are removed."""
    daemons = form(names)
    for daemon in daemons:
        for name in ("idle", "released"):
            allocate(daemon, key="vm", sticky=True, name=f"{name}-{daemon.name}")
            daemon.ask("DELETE", "/v1/allocations/vm")
        run(daemon, "release", "--key", f"name/released-{daemon.name}")
        allocate(daemon, key="running", sticky=True, durable=True, name=f"used-{daemon.name}")
    first = daemons[0]

    def addresses() -> dict[str, str]:
        listed = first.ask("GET", "/v1/cluster/allocations")["allocations"]
        return {f"{each['name']} {each['key']}": each["addresses"][0]["address"] for each in listed}

    before = addresses()
    for daemon in daemons:
        daemon.terminate()
    for daemon in daemons:
        (daemon.plan.directory / "data" / "restored").touch()
        daemon.start()
    removal = ("--socket", first.socket, "peer", "remove", *names, "--survivors", ",".join(names))
    first.wait(lambda: forks.run(*removal).returncode == 0, "rid of the earlier identities", 90)

    assert 2 * len(names) == len(before)
    first.wait(lambda: addresses() == before, "keeping the same names")


def test_the_snapshot_of_one_host_does_not_revive_a_released_name(form: Form, tmp_path: Path) -> None:
    """The restored elector still has its record of the name, but the other electors know the release."""
    a, b, _ = form("abc")
    for name in ("kept", "released"):
        allocate(a, key="vm", sticky=True, name=name)
        a.ask("DELETE", "/v1/allocations/vm")
    data, snapshot = a.plan.directory / "data", tmp_path / "snapshot"
    a.terminate()
    shutil.copytree(data, snapshot)
    a.start()
    a.wait_ready()
    run(a, "release", "--key", "name/released")
    a.terminate()
    shutil.rmtree(data)
    shutil.copytree(snapshot, data)
    (data / "restored").touch()
    a.start()
    a.wait_ready()
    removal = ("--socket", a.socket, "peer", "remove", "a")
    a.wait(lambda: forks.run(*removal).returncode == 0, "rid of its earlier identity", 90)

    b.wait(lambda: bool(state(b)[2]), "listing the names again")
    assert [("default", "name/kept")] == list(state(b)[2])
