"""A cluster of real daemons is backed up, loses every data directory, and is restored."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeAlias

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import WEAVEIPAM, Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay
from support.lone_daemon import wait_settled
from weaveipam.cli.backup.file import Backup, encode_backup
from weaveipam.core.replication.elector import PAGE
from weaveipam.integrations.migration.allocation_records import read_record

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
    """The first address of an allocation, which is not durable unless `fields` say so, like a pod's."""
    return str(
        daemon.ask("POST", "/v1/allocations?wait=30", {"durable": False, **fields})["addresses"][0]["address"]
    )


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
    """A local key that three nodes had returns to each node that exists, and the third copy is renamed."""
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
    """While a member is down, `backup` fails, names the member, and keeps the earlier file."""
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
    """
    After all hosts roll back, each elector keeps its name records until the old identities are removed.

    Every elector takes a new identity.
    """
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
    removal = ("--socket", str(first.socket), "peer", "remove", *names, "--survivors", ",".join(names))
    first.wait(lambda: forks.run(*removal).returncode == 0, "rid of the earlier identities", 90)

    assert 2 * len(names) == len(before)
    first.wait(lambda: addresses() == before, "keeping the same names")


def test_the_snapshot_of_one_host_does_not_revive_a_released_name(form: Form, tmp_path: Path) -> None:
    """A released name stays released although a restored elector has its record, because the others know."""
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


def places(daemon: Daemon) -> dict[str, tuple[str, str]]:
    """The node and the first address of each key in the cluster."""
    listed = daemon.ask("GET", "/v1/cluster/allocations")["allocations"]
    return {each["key"]: (each["node"], each["addresses"][0]["range"]) for each in listed}


def holds(daemon: Daemon) -> dict[str, list[str]]:
    """The held addresses, by pool."""
    return {pool["name"]: pool["hold"] for pool in daemon.ask("GET", "/v1/pools") if pool["hold"]}


def write_backup(file: Path, pool: dict[str, Any], keys: dict[str, tuple[str, str]]) -> None:
    """Writes the backup of another cluster. `keys` has the format that `places` returns."""
    records = [
        read_record({"key": key, "node": node, "addresses": [{"range": address}], "durable": True})
        for key, (node, address) in keys.items()
    ]
    file.write_bytes(encode_backup(Backup("", "0" * 16, "", [], [pool], records)))


def test_a_file_of_an_earlier_release_is_restored_whole(form: Form, tmp_path: Path) -> None:
    """One command restores a file of 0.4.0 with each allocation on its node, so a new backup equals it."""
    original, again = Path(__file__).parents[1] / "cli" / "backup" / "format-1.json", tmp_path / "again.json"
    first, *_ = form("abc")

    predicted = run(first, "backup", "restore", original, "--dry-run")
    assert {**predicted, "dry_run": False} == run(first, "backup", "restore", original)
    run(first, "backup", again)

    for field in ("networks", "pools", "allocations"):
        assert json.loads(original.read_text())[field] == json.loads(again.read_text())[field]
    assert {} == holds(first)


@pytest.mark.parametrize("pool_exists", [False, True])
def test_waiting_clients_get_no_address_of_the_backup(
    form: Form, tmp_path: Path, *, pool_exists: bool
) -> None:
    """
    No client gets an address from the backup during a restore, or after the restore is killed.

    This also holds if the pool was restored before.
    """
    daemons, file = form("abc"), tmp_path / "backup.json"
    pool = {"name": "vms", "ranges": ["10.40.0.0/20"]}
    keys = {f"vm{it}": ("abc"[it // 1300], f"10.40.{it // 256}.{it % 256}") for it in range(2, 3900)}
    write_backup(file, pool, keys)
    if pool_exists:
        daemons[0].ask("POST", "/v1/pools?wait=30", pool)
    command = [*WEAVEIPAM, "--socket", str(daemons[0].socket), "backup", "restore", str(file)]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as restore:
        daemons[0].wait(lambda: all(map(holds, daemons)), "holding the addresses")
        restore.kill()
    pods = [allocate(daemon, key=f"pod-{daemon.name}", pool="vms") for daemon in daemons]

    assert not {address for _, address in keys.values()}.intersection(pods)
    assert 0 == run(daemons[0], "backup", "restore", file)["allocations"]["failed"]
    assert keys.items() <= places(daemons[0]).items()
    assert {} == holds(daemons[0])


def test_a_held_block_is_collected_from_several_owners(form: Form, tmp_path: Path) -> None:
    """Blocks are restored although they span owners, because each daemon starts with a third of the pool."""
    (a, _, _), file = form("abc"), tmp_path / "backup.json"
    keys = {"low": ("c", "10.32.0.64/26"), "high": ("a", "10.32.0.128/26"), "one": ("b", "10.32.0.16/28")}
    write_backup(file, {"name": "pods", "ranges": ["10.32.0.0/24"]}, keys)

    run(a, "backup", "restore", file)

    assert keys == places(a)


def test_a_key_on_another_node_is_reported_and_moved_on_request(form: Form, tmp_path: Path) -> None:
    """
    A restore reports a key that exists on the wrong node, and moves it when `--node` is given.

    A restore leaves this state if the key's node has not joined the cluster yet.
    """
    (a, b), file = form("ab"), tmp_path / "backup.json"
    write_backup(file, {"name": "pods", "ranges": ["10.32.0.0/24"]}, {"vm": ("b", "10.32.0.9")})
    allocate(a, key="vm", address="10.32.0.9", durable=True)

    (conflict,) = run(a, "backup", "restore", file, status=1)["conflicts"]
    assert "restore with --node b" in conflict["detail"]
    run(a, "backup", "restore", file, "--node", "b")

    assert ({"vm": ("b", "10.32.0.9")}, {}) == (places(a), holds(a))
    assert "10.32.0.9" == allocate(b, key="vm")


def test_a_key_is_not_moved_without_a_quorum(form: Form, tmp_path: Path) -> None:
    """A restore moves no key without a quorum, as the pool could not hold its address during the move."""
    (a, b, c, _), file = form("abcd"), tmp_path / "backup.json"
    write_backup(file, {"name": "pods", "ranges": ["10.32.0.0/24"]}, {"vm": ("d", "10.32.0.9")})
    allocate(c, key="vm", address="10.32.0.9", durable=True)
    for daemon in (a, b):
        kill_and_wait(daemon, c)

    (conflict,) = run(c, "backup", "restore", file, "--node", "d", status=1)["conflicts"]

    assert ("not-ready", True) == (conflict["reason"], "quorum" in conflict["detail"])
    assert ["vm"] == [each["key"] for each in c.ask("GET", "/v1/allocations")]


def test_a_per_node_pool_is_restored_into_a_smaller_cluster(form: Form, tmp_path: Path) -> None:
    """In a `per_node` pool, a key whose node lacks its block stays held, and the dry run predicts that."""
    (a, b), file = form("ab"), tmp_path / "backup.json"
    keys = {"a": ("a", "10.42.0.2"), "gone": ("c", "10.42.0.66"), "misplaced": ("a", "10.42.0.34")}
    write_backup(file, {"name": "vms", "ranges": ["10.42.0.0/24"], "per_node": ["/27"]}, keys)

    predicted = run(a, "backup", "restore", file, "--dry-run", status=1)
    restored = run(a, "backup", "restore", file, status=1)

    assert predicted == {**restored, "dry_run": True}
    assert ["misplaced"] == [row["name"] for row in restored["conflicts"]]
    assert {"vms": ["10.42.0.34"]} == holds(a)
    (gone,) = a.ask("GET", "/v1/cluster/lookup/gone")["found"]
    assert ("10.42.0.66", "10.42.0.65") == (gone["addresses"][0]["address"], gone["addresses"][0]["gateway"])
    assert "10.42.0.35" == allocate(b, key="new", pool="vms")
    run(b, "backup", "restore", file, "--node", "a")
    assert (("b", "10.42.0.34"), {}) == (places(a)["misplaced"], holds(b))


def test_nodes_take_the_blocks_of_their_restored_keys(form: Form, tmp_path: Path) -> None:
    """
    Nodes take the blocks of their restored keys, even if the blocks are not in the order of the names.

    A node without keys avoids the block of an absent node.
    """
    (a, b, c), file = form("abc"), tmp_path / "backup.json"
    keys = {"on-a": ("a", "10.42.0.130"), "on-c": ("c", "10.42.0.2"), "gone": ("d", "10.42.0.34")}
    write_backup(file, {"name": "vms", "ranges": ["10.42.0.0/24"], "per_node": ["/27"]}, keys)

    predicted = run(a, "backup", "restore", file, "--dry-run")

    assert predicted == {**run(a, "backup", "restore", file), "dry_run": True}
    assert (keys["on-a"], keys["on-c"], {}) == (places(a)["on-a"], places(a)["on-c"], holds(a))
    new = [allocate(daemon, key="new", pool="vms") for daemon in (a, b, c)]
    assert ["10.42.0.131", "10.42.0.66", "10.42.0.3"] == new


def test_the_keys_of_a_member_that_is_down_stay_held(form: Form, tmp_path: Path) -> None:
    """
    A restore holds the addresses of a dead member's keys, and the addresses that the member owns.

    The dry run predicts both, and a later restore finishes the job.
    """
    (a, _, c), file = form("abc"), tmp_path / "backup.json"
    keys = {"good": ("a", "10.32.0.5"), "on-c": ("c", "10.32.0.6"), "owned-by-c": ("a", "10.32.0.250")}
    write_backup(file, {"name": "pods", "ranges": ["10.32.0.0/24"]}, keys)
    kill_and_wait(c, a)

    for words in (("--dry-run",), ()):
        result = run(a, "backup", "restore", file, *words, status=1)
        assert {"on-c": "not-ready", "owned-by-c": "not-owner"} == {
            row["name"]: row["reason"] for row in result["conflicts"]
        }
        assert {"pods": ["10.32.0.6", "10.32.0.250"]} == result["holds"]
    c.start()
    c.wait_ready()
    run(c, "backup", "restore", file)

    assert (keys, {}) == (places(c), holds(c))


def kill_and_wait(daemon: Daemon, witness: Daemon) -> None:
    """Kills a daemon, and waits until another one sees it as dead."""
    daemon.kill()
    dead = (daemon.name, "dead")
    witness.wait(
        lambda: dead in [(it["name"], it["state"]) for it in witness.ask("GET", "/v1/members")], "alone"
    )


@pytest.mark.parametrize(("names", "down"), [("abc", 2), ("ab", 0), ("ab", 1)])
def test_replicas_replace_a_member_that_is_down(form: Form, tmp_path: Path, names: str, down: int) -> None:
    """
    A backup from replicas names a dead member and has its durable allocations and sticky names.

    It does not contain what the member has released.
    """
    daemons, whole, file = form(names), tmp_path / "whole.json", tmp_path / "backup.json"
    lost, other = daemons[down], daemons[down - 1]
    allocate(other, key="elsewhere", durable=True)
    allocate(lost, key="released", durable=True)
    lost.ask("DELETE", "/v1/allocations/released")
    allocate(lost, key="vm", durable=True, labels={"a": "b"})
    allocate(lost, key="everywhere", durable=True, cluster_key=True)
    allocate(lost, key="pod", sticky=True, name="db")
    target = f"/v1/cluster/replicas?node={lost.name}"
    other.wait(
        lambda: {"vm", "everywhere", "name/db"} == {it["key"] for it in other.ask("GET", target)}, "sure"
    )
    run(other, "backup", whole)
    kill_and_wait(lost, other)

    assert "--from-replicas" in run(other, "backup", file, status=1)
    for words in ((file, "--from-replicas"), ("--from-replicas", file)):
        run(other, "backup", *words)
        saved = json.loads(file.read_text())
        assert [lost.name] == saved["from_replicas"]
        assert json.loads(whole.read_text())["allocations"] == saved["allocations"]


def test_replicas_are_read_in_pages_and_need_a_quorum(form: Form, tmp_path: Path) -> None:
    """A backup from replicas needs a quorum, because a minority of the electors may lack records."""
    (a, b, c), file = form("abc"), tmp_path / "backup.json"
    keys = {f"vm{it}": ("c", f"10.40.{it // 256}.{it % 256}") for it in range(2, PAGE + 100)}
    write_backup(file, {"name": "vms", "ranges": ["10.40.0.0/20"]}, keys)
    run(a, "backup", "restore", file)
    a.wait(lambda: len(a.ask("GET", "/v1/cluster/replicas?node=c")) == len(keys), "sure of the replicas")
    kill_and_wait(c, a)

    assert keys.keys() == {each["key"] for each in run(a, "backup", "--from-replicas")["allocations"]}
    kill_and_wait(b, a)
    assert "Start or upgrade b, c" in run(a, "backup", "--from-replicas", status=1)


def test_a_cluster_wide_key_is_released_through_any_daemon(form: Form) -> None:
    """Any daemon releases a cluster-wide key, but fails rather than leak it while the holder is down."""
    a, b, c = form("abc")
    for daemon in (b, c):
        allocate(daemon, key=f"vm/{daemon.name}", durable=True, cluster_key=True)

    assert ["vm/b"] == [each["key"] for each in run(a, "release", "--key", "vm/b")["released"]]
    assert {"released": []} == run(a, "release", "--key", "vm/b")
    assert {"vm/c"} == places(a).keys()
    kill_and_wait(c, a)
    assert "no response from c" in run(a, "release", "--key", "vm/c", status=1)
    assert {"released": []} == run(a, "release", "--key", "unknown")
