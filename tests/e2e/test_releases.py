"""Compatibility with real daemons of recent releases, and with the data that older ones leave."""

from __future__ import annotations

import asyncio
import json
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, aclosing, suppress
from dataclasses import replace
from datetime import datetime
from functools import cache, partial
from itertools import count, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from cni.framing import HEAD, Call, encode_request
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import HttpError
from simulations.testbeds.hosts.relay import Relay
from support.releases import (
    LATE_0_1,
    PREVIOUS,
    RELEASE_0_2,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
    RELEASE_0_11,
    RELEASE_0_12,
    AnyRelease,
    check_out,
)
from weaveipam import AsyncClient, Client, IncompleteError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.records import Record, StoredName
from weaveipam.daemon.storage.store import STORE_NAME, Store

pytestmark = pytest.mark.slow


class Host(AnyRelease):
    """A daemon that can run any release, and its clients."""

    def allocate(self, key: str, **more: object) -> str:
        """The address that a key gets."""
        body = {"key": key, "pools": ["pods"], **more}
        return str(self.ask("POST", "/v1/allocations", body)["addresses"][0]["address"])

    def use(self, name: str) -> str:
        """The address of a sticky name, which is idle again afterwards."""
        address = self.allocate(f"pod-{name}", name=name, sticky=True)
        self.ask("DELETE", f"/v1/allocations/pod-{name}")
        return address

    def run_pod(self, pod: str, *pools: str) -> list[str]:
        """Starts and stops a sticky pod with one Multus network for each pool, and returns its addresses."""
        results = [self._call("ADD", pod, number, pool) for number, pool in enumerate(pools, 1)]
        for number, pool in enumerate(pools, 1):
            self._call("DEL", pod, number, pool)
        return [json.loads(result)["ips"][0]["address"] for result in results]

    def _call(self, verb: str, pod: str, number: int, pool: str) -> bytes:
        environ = {"CNI_COMMAND": verb, "CNI_CONTAINERID": pod, "CNI_IFNAME": f"net{number}"}
        environ |= {"CNI_NETNS": "/x", "CNI_ARGS": f"K8S_POD_NAMESPACE=shop;K8S_POD_NAME={pod}"}
        config = {"cniVersion": "1.0.0", "name": pool, "ipam": {"pools": [pool], "sticky": True}}
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as reply:
            connection.connect(str(self.cni_socket))
            connection.sendall(encode_request(Call(environ, json.dumps(config).encode())))
            _, status, size = HEAD.unpack(reply.read(HEAD.size))
            output = reply.read(size)
        assert status == 0, output
        return output

    def held(self) -> dict[str, str]:
        """The addresses of the daemon's keys."""
        return {item["key"]: item["addresses"][0]["address"] for item in self.ask("GET", "/v1/allocations")}

    def durable_keys(self) -> set[str]:
        """The keys of the daemon's durable allocations."""
        return {item["key"] for item in self.ask("GET", "/v1/allocations") if item["durable"]}

    def pools(self) -> set[str]:
        """The names of the daemon's pools."""
        return {pool["name"] for pool in self.ask("GET", "/v1/pools")}

    def stored(self) -> set[str]:
        """The kinds of records in the daemon's store."""
        return {type(record).__name__ for record in self._records()}

    def replicas(self) -> set[str]:
        """The keys of the allocations that the daemon stores as an elector."""
        names = (record.name for record in self._records() if isinstance(record, StoredName))
        return {name.kept.key for name in names if name.kept}

    def wait_for_replicas(self, keys: set[str]) -> None:
        """Waits until the daemon stores the replicas of exactly these keys."""
        self.wait(lambda: self.replicas() == keys, "in agreement with the owners")

    def _records(self) -> Sequence[Record]:
        with TemporaryDirectory() as copy:
            for path in (self.plan.directory / "data").glob(f"{STORE_NAME}*"):
                shutil.copy(path, copy)
            opened = Store.open(Path(copy, STORE_NAME))
            opened.store.close()
        return opened.records

    def events(self, name: str) -> list[Any]:
        """The entries of the daemon's log with this event."""
        entries = (json.loads(line) for line in self.log.read_text().splitlines() if line.endswith("}"))
        return [entry for entry in entries if entry["event"] == name]


MakeHosts = Callable[[str], list[Host]]
SourcesOf = Callable[[str], Path]
REPORT_OF_0_13 = """
import asyncio, sys
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.findings import Problem

async def report():
    daemon = InternalClient(sys.argv[1])
    unserved = Problem("object-unserved", "Pool p is not ready.", "WeavePool p", pools=("p",))
    await daemon.report_unserved([unserved], 1, {"printers": "It is in use. Restart it."})
    await daemon.report_netbox({"taken": "It is taken. Release it."}, 60)
    await daemon.aclose()

asyncio.run(report())
"""


@pytest.fixture(scope="module")
def sources_of(tmp_path_factory: pytest.TempPathFactory) -> SourcesOf:
    """Returns the directory with the sources of a commit."""
    directory = tmp_path_factory.mktemp("releases")
    return cache(lambda commit: check_out(commit, directory / commit, "weaveipam", "ring", "cni"))


@pytest.fixture
def previous(sources_of: SourcesOf) -> Path:
    """The sources of the release that can share a cluster with this one."""
    return sources_of(PREVIOUS)


@pytest.fixture
def make_hosts(relay: Relay, tmp_path: Path) -> Iterator[MakeHosts]:
    """Makes the hosts a, b and c, whose daemons do not run yet. Those with the given letters are seeds."""
    with ExitStack() as stack:

        def make(seeds: str) -> list[Host]:
            plans = plan_cluster("abc", relay, tmp_path, ("pods=10.32.0.0/24",))
            plans = [replace(plan, seeds=tuple(seeds) if plan.name in seeds else ()) for plan in plans]
            return [stack.enter_context(Host(plan)) for plan in plans]

        yield make


def run(sources: Mapping[Host, Path | None]) -> None:
    """Starts daemons, and waits until they are ready."""
    for host, directory in sources.items():
        host.run(directory)
    for host in sources:
        host.wait_ready()


def upgrade_together(hosts: Sequence[Host]) -> None:
    """Stops all daemons, and then starts those of this release."""
    assert all(host.terminate() == 0 for host in hosts)
    run(dict.fromkeys(hosts))


def create_pool(at: Host, number: int, others: Iterable[Host]) -> None:
    """Creates a pool, and waits until the other daemons have it."""
    at.ask("POST", "/v1/pools", {"name": f"p{number}", "ranges": [f"10.{number}.0.0/24"]})
    at.wait(lambda: all(f"p{number}" in host.pools() for host in others), "sure that all have the pool")


def remove(at: Host, gone: Host, others: Sequence[Host]) -> None:
    """Kills a daemon, and waits until the others have its addresses."""
    gone.kill()

    def is_done() -> bool:
        if all(run["owner"] != gone.name for host in others for run in host.ask("GET", "/v1/ring")):
            return True
        at.ask("POST", f"/v1/peers/{gone.name}/remove", {})
        return False

    at.wait(is_done, "done with the removal")


def identities(at: Host) -> set[tuple[str, str]]:
    """The names and incarnations of all members."""
    return {(member["name"], member["incarnation"]) for member in at.ask("GET", "/v1/members")}


@pytest.mark.parametrize(("seeds", "old"), [("abc", "a"), ("abc", "bc"), ("a", "a"), ("a", "bc")])
def test_a_cluster_is_shared_with_the_previous_release(
    make_hosts: MakeHosts, previous: Path, seeds: str, old: str
) -> None:
    """
    In a mixed cluster, either release can form the cluster, create pools and move names.

    Names survive the removal of their node.
    """
    a, b, c = hosts = make_hosts(seeds)
    run({host: previous if host.name in old else None for host in hosts})
    create_pool(a, 1, hosts)
    create_pool(b, 2, hosts)
    a.wait(lambda: len(a.ask("GET", "/v1/decisions")["electors"]) == len(hosts), "one of three electors")
    names = {f"{host.name}{number}": host.use(f"{host.name}{number}") for host in hosts for number in "12"}

    assert (names["a1"], names["b1"]) == (b.use("a1"), a.use("b1"))
    c.ask("DELETE", "/v1/allocations/name%2Fc2")
    create_pool(c, 3, hosts)
    remove(a, c, [a, b])

    del names["c2"]
    assert "name/c2" not in a.held() | b.held()
    assert names == {name: a.use(name) for name in names} == {name: b.use(name) for name in names}
    assert not any(host.events("wire-version") for host in hosts)


@pytest.mark.nightly
@pytest.mark.parametrize("is_encrypted", [True, False])
@pytest.mark.parametrize("guest_is_old", [True, False])
def test_a_daemon_joins_and_restarts_among_the_other_release(
    make_hosts: MakeHosts, previous: Path, *, guest_is_old: bool, is_encrypted: bool
) -> None:
    """A daemon joins members of the other release, restarts, and switches to their release and back."""
    a, b, guest = hosts = make_hosts("ab")
    if not is_encrypted:
        for host in hosts:
            host.plan = replace(host.plan, keyring=None)
    own, other = (previous, None) if guest_is_old else (None, previous)
    run({a: other, b: other})
    had: dict[str, str] = {}

    for number, sources in enumerate((own, own, other, own)):
        run({guest: sources})
        had[f"vm-{number}"] = guest.allocate(f"vm-{number}", durable=True)
        create_pool(guest, number, hosts)
        a.wait_for_replicas(set(had))

    assert guest.held() == had
    assert not any(
        host.events(name) for host in hosts for name in ("wire-version", "bad-packet", "next-life")
    )


@pytest.mark.parametrize("order", ["abc", pytest.param("cba", marks=pytest.mark.nightly)])
def test_a_rollout_that_skips_a_release(make_hosts: MakeHosts, sources_of: SourcesOf, order: str) -> None:
    """Each daemon becomes ready beside 0.6.0, and both sides use up their addresses without a duplicate."""
    hosts = {host.name: host for host in make_hosts("abc")}
    run(dict.fromkeys(hosts.values(), sources_of(RELEASE_0_6)))
    had = {f"vm-{name}": host.allocate(f"vm-{name}", durable=True) for name, host in hosts.items()}
    keys = (f"pod-{number}" for number in count())

    for name, amount in zip(order, (20, 256, 256), strict=True):
        run({hosts[name]: None})
        for host in hosts.values():
            with suppress(HttpError):  # this side has no free address left
                for key in islice(keys, amount):
                    had[key] = host.allocate(key)

    first = hosts[order[0]]
    assert "runs an earlier release" in first.events("wire-version")[0]["detail"]
    create_pool(first, 1, hosts.values())
    assert had == {key: address for host in hosts.values() for key, address in host.held().items()}
    assert len(had) == len({*had.values()}) > 250


def test_sticky_pods_move_between_releases(make_hosts: MakeHosts, previous: Path) -> None:
    """Each release finds the names of the other, and this one does so even after a network was removed."""
    old, new, _ = hosts = make_hosts("abc")
    run({**dict.fromkeys(hosts), old: previous})
    create_pool(new, 1, hosts)

    for pod, first in (("db-0", old), ("db-1", new)):
        addresses = first.run_pod(pod, "pods", "p1")
        assert addresses == new.run_pod(pod, "pods", "p1") == old.run_pod(pod, "pods", "p1")
        assert addresses[1:] == new.run_pod(pod, "p1")


def test_time_in_use_under_0_2_is_not_idle_time(make_hosts: MakeHosts, sources_of: SourcesOf) -> None:
    """The age of a name that 0.2.0 stored begins with the upgrade, and survives a restart."""
    a, b, c = hosts = make_hosts("abc")
    run(dict.fromkeys(hosts, sources_of(RELEASE_0_2)))
    for host in (b, c):
        host.allocate("pod", name=host.name, sticky=True)
    in_use_until = int(time.time()) + 2
    a.wait(lambda: time.time() >= in_use_until, "two seconds later")
    for host in (b, c):
        host.ask("DELETE", "/v1/allocations/pod")
    command = partial(forks.run, "--socket", a.socket, "idle-names", "-o", "json")

    def dates() -> dict[str, float]:
        names = [entry for entry in json.loads(command().stdout) if entry["age_seconds"] is not None]
        return {entry["name"]: datetime.fromisoformat(entry["since"]).timestamp() for entry in names}

    upgrade_together(hosts)
    a.wait(lambda: {"b", "c"} == dates().keys(), "aware of both names")
    upgraded = dates()
    assert min(upgraded.values()) >= in_use_until

    a.wait(lambda: time.time() >= max(upgraded.values()) + 1, "a second later")
    run({b: None})
    a.wait(lambda: upgraded == dates(), "showing the same dates")


def test_histories_are_shared_with_the_previous_release(make_hosts: MakeHosts, previous: Path) -> None:
    """Each release reads the history of the other one."""
    a, b, _ = make_hosts("ab")
    run({a: None, b: previous})

    for asked, holder in ((a, b), (b, a)):
        found = asked.ask("GET", f"/v1/cluster/history/{holder.allocate('web')}")

        assert [holder.name] == [entry["allocation"]["node"] for entry in found["entries"]]
        assert [] == found["unanswered"]


def test_filters_give_the_same_results_with_the_previous_release(
    make_hosts: MakeHosts, previous: Path
) -> None:
    """A member may ignore the filter of a query, and a daemon may reject that of a client."""
    a, b, _ = make_hosts("ab")
    run({a: None, b: previous})
    create_pool(a, 1, [b])
    for host in (a, b):
        host.allocate(f"web-{host.name}", labels={"namespace": "shop"})
        host.allocate(f"db-{host.name}")

    assert ["pods"] == [pool["name"] for pool in a.ask("GET", "/v1/cluster/pools?name=pods")["pools"]]
    for host in (a, b):
        found = host.ask("GET", "/v1/cluster/allocations?search=WEB")["allocations"]
        assert ["web-a", "web-b"] == sorted(allocation["key"] for allocation in found)
        assert 4 == len(host.ask("GET", "/v1/cluster/describe/pods?kind=pool")["addresses"])
        with Client(host.socket) as client:
            assert "pods" == client.pool("pods").name
        command = partial(forks.run, "--socket", host.socket, "-o", "name")
        assert f"web-{host.name}\n" == command("allocations", "--namespace", "shop").stdout
        assert "pods\n" == command("pool", "show", "pods").stdout


def test_a_daemon_goes_back_to_the_previous_release(make_hosts: MakeHosts, previous: Path) -> None:
    """A daemon that is rolled back to the previous release keeps its identity, allocations and names."""
    a, b, c = hosts = make_hosts("abc")
    run(dict.fromkeys(hosts))
    names = {name: host.use(name) for name, host in zip("xyz", hosts, strict=True)}
    remove(a, c, [a, b])
    b.use("ended")
    b.ask("DELETE", "/v1/allocations/name%2Fended")
    b.allocate("plain", durable=False)
    before = b.held(), identities(b)
    assert b.terminate() == 0
    assert {"EndedName", "NamesListed"} <= b.stored()

    for number, sources in enumerate((previous, None), start=1):
        run({b: sources})
        assert before[0]["plain"] == b.held()["plain"]
        assert identities(b) <= before[1]
        create_pool(b, number, [a, b])
        names[f"new{number}"] = b.use(f"new{number}")
        assert names == {name: a.use(name) for name in names} == {name: b.use(name) for name in names}
    remove(a, b, [a])
    assert {f"name/{name}": address for name, address in names.items()} == a.held()


def test_exactly_the_given_allocation_is_released_with_the_previous_release(
    make_hosts: MakeHosts, previous: Path
) -> None:
    """Exactly the given allocation is released if the previous release has it, gets the request, or both."""
    a, b, _ = make_hosts("ab")
    run({a: None, b: previous})
    new, old = Client(a.socket), Client(b.socket)
    for key, holder, asked in (("x", new, old), ("y", old, new), ("z", old, old)):
        asked.allocate(key)
        first = holder.allocate(key)
        freed = asked.release(first, wait=20)
        assert freed is not None
        assert freed.addresses == first.addresses
        holder.allocate(key)
        assert asked.release(first, wait=20) is None

    async def release_through_b() -> None:
        async with AsyncClient(b.socket) as client:
            await client.release(new.allocate("w"), wait=20)

    asyncio.run(release_through_b())
    assert ({"x", "y"}, {"x", "y", "z"}) == (set(a.held()), set(b.held()))

    away = new.allocate("x")
    a.kill()
    with pytest.raises(IncompleteError):
        old.release(away, wait=0.2)
    assert old.release(old.allocate("x"))
    assert old.release("y")


def test_a_name_that_0_2_has_received_is_whole_after_the_upgrade(
    make_hosts: MakeHosts, sources_of: SourcesOf
) -> None:
    """
    A name that moved under 0.2.0 keeps its address after the upgrade.

    That release does not restate the addresses that come with a name.
    """
    a, b, c = hosts = make_hosts("abc")
    run(dict.fromkeys(hosts, sources_of(RELEASE_0_2)))
    address = a.use("db")
    assert address == b.use("db")

    upgrade_together(hosts)

    assert address == b.use("db") == c.use("db")


@pytest.mark.parametrize(
    "commit",
    [
        LATE_0_1,
        RELEASE_0_2,
        RELEASE_0_3,
        RELEASE_0_4,
        RELEASE_0_5,
        RELEASE_0_6,
        RELEASE_0_7,
        RELEASE_0_8,
        RELEASE_0_9,
        RELEASE_0_10,
        RELEASE_0_11,
        RELEASE_0_12,
        PREVIOUS,
    ],
)
def test_all_daemons_are_upgraded_together(make_hosts: MakeHosts, sources_of: SourcesOf, commit: str) -> None:
    """
    Daemons upgraded together keep identities, allocations and names.

    Afterwards a majority makes decisions, and has the names.
    """
    a, b, c = hosts = make_hosts("abc")
    run(dict.fromkeys(hosts, sources_of(commit)))
    a.ask("POST", "/v1/pools", {"name": "names", "ranges": ["100::/64"]})
    a.wait(lambda: all("names" in host.pools() for host in hosts), "sure that all have the pool")
    names = {host.name: host.use(host.name) for host in hosts}
    for host in hosts:
        host.allocate(f"plain-{host.name}", durable=False)
    before, decisions = ([host.held() for host in hosts], identities(a)), len(a.events("decided"))

    upgrade_together(hosts)
    assert before == ([host.held() for host in hosts], identities(a))
    if commit == LATE_0_1:  # its next decision needs all members
        a.wait(lambda: all(len(host.events("decided")) > decisions for host in hosts), "past a decision")
    create_pool(a, 2, hosts)
    assert c.terminate() == 0
    create_pool(b, 1, [a, b])
    remove(a, c, [a, b])
    assert names == {name: b.use(name) for name in names}


def test_durable_allocations_of_0_3_are_replicated_after_the_upgrade(
    make_hosts: MakeHosts, sources_of: SourcesOf
) -> None:
    """
    Durable allocations of 0.3.0, which stored no replicas, survive a daemon's loss after the upgrade.

    All daemons are upgraded together.
    """
    a, b, c = hosts = make_hosts("abc")
    run(dict.fromkeys(hosts, sources_of(RELEASE_0_3)))
    had = {"vm": a.allocate("vm", durable=True), "vip": a.allocate("vip", durable=True, cluster_key=True)}
    upgrade_together(hosts)
    a.wait(lambda: all(had.keys() <= host.replicas() for host in (b, c)), "done with the replication")

    remove(b, a, [b, c])

    assert b.held() | c.held() == had


def test_plain_allocations_of_0_12_become_durable(
    make_hosts: MakeHosts, sources_of: SourcesOf, relay: Relay
) -> None:
    """
    The upgrade makes plain keys durable, also in a partition, and they then survive the loss of their daemon.

    Their requests can be repeated. Containers and keys with a TTL stay as they are.
    """
    a, b, c = hosts = make_hosts("abc")
    run(dict.fromkeys(hosts, sources_of(RELEASE_0_12)))
    requests: dict[str, dict[str, object]] = {
        "vm": {},
        "vip": {"cluster_key": True},
        "db": {"sticky": True},
        "job": {"ttl": 3600},
        "docker/auto/0123abcd": {},
        "cni/pods/4f2a/eth0": {},
    }
    had = {key: a.allocate(key, **more) for key, more in requests.items()}
    assert not a.durable_keys()
    relay.cut("a")

    upgrade_together(hosts)

    assert a.durable_keys() == {"vm", "vip", "db"}
    assert {key: a.allocate(key, **more) for key, more in requests.items()} == had
    assert a.durable_keys() == {"vm", "vip", "db"}
    relay.heal("a")
    a.wait(lambda: all({"vm", "vip"} <= host.replicas() for host in (b, c)), "done with the replication")
    assert b.allocate("vip", cluster_key=True) == had["vip"]
    remove(b, a, [b, c])
    assert b.held() | c.held() == {"vm": had["vm"], "vip": had["vip"], "name/db": had["db"]}


def test_a_key_that_declined_durability_stays_so(make_hosts: MakeHosts, previous: Path) -> None:
    """Neither a restart nor a downgrade mistakes a key with `durable: false` for a plain key of 0.12.0."""
    a, _, _ = make_hosts("a")
    run({a: None})
    a.allocate("vm")
    a.allocate("scratch", durable=False)
    a.allocate("scratch-vip", durable=False, cluster_key=True)
    a.allocate("scratch-db", durable=False, sticky=True)
    had = a.held()
    a.kill()

    for sources in (None, previous, None):
        run({a: sources})
        assert (a.held(), a.durable_keys()) == (had, {"vm"})


def test_clients_get_durable_allocations_from_the_previous_release(
    make_hosts: MakeHosts, previous: Path
) -> None:
    """The CLI and the Python client have the same defaults with a daemon that has not been upgraded."""
    a, _, _ = make_hosts("a")
    run({a: previous})
    with Client(str(a.socket)) as client:
        client.allocate("python")
        client.allocate("python-job", ttl=60)
        client.allocate("python-scratch", durable=False)
    for arguments in (["cli"], ["cli-job", "--ttl", "1m"], ["cli-scratch", "--no-durable"]):
        assert forks.run("--socket", str(a.socket), "allocate", "--key", *arguments).returncode == 0

    assert (len(a.held()), a.durable_keys()) == (6, {"python", "cli"})


def test_findings_are_reported_across_releases(make_hosts: MakeHosts, previous: Path) -> None:
    """The controller and the NetBox sync report to a daemon of the other release. COMPAT(0.13.0, running)."""
    unserved = Problem("object-unserved", "Pool p is not ready.", "WeavePool p", pools=("p",))
    reserved = Problem("reserved-address-in-use", "It is in use.", "printers", steps=("Restart it.",))
    taken = Problem("taken", "It is taken.", steps=("Release it.",), addresses=("10.32.0.5",))
    a, _, _ = make_hosts("a")

    async def report() -> None:
        async with aclosing(InternalClient(str(a.socket))) as daemon:
            await daemon.report_unserved([unserved], 1, [reserved])
            await daemon.report_netbox([taken], 60)

    def findings() -> set[tuple[str, str, str]]:
        return {(it["kind"], it["subject"], it["detail"]) for it in a.ask("GET", "/v1/check")}

    expected = {(it.kind, it.subject, it.detail) for it in (unserved, reserved)}
    expected.add(("netbox-taken", "", taken.detail))
    run({a: previous})
    asyncio.run(report())
    assert findings() == expected

    run({a: None})
    subprocess.run([sys.executable, "-c", REPORT_OF_0_13, a.socket], cwd=previous, check=True)
    assert findings() == expected


def test_durable_allocations_survive_a_rolling_upgrade(make_hosts: MakeHosts, previous: Path) -> None:
    """
    Durable allocations survive a rolling upgrade, and then the loss of the first daemon.

    Decisions are made between the steps of the upgrade.
    """
    a, b, c = hosts = make_hosts("abc")
    run(dict.fromkeys(hosts, previous))
    had = {"vm": a.allocate("vm", durable=True), "vip": a.allocate("vip", durable=True, cluster_key=True)}
    for number, host in enumerate(hosts):
        run({host: None})
        had[f"vm-{number}"] = a.allocate(f"vm-{number}", durable=True)
        had[f"vip-{number}"] = a.allocate(f"vip-{number}", durable=True, cluster_key=True)
        create_pool(c, number, hosts)
    a.wait(lambda: all(had.keys() <= host.replicas() for host in (b, c)), "done with the replication")

    remove(b, a, [b, c])

    assert b.held() | c.held() == had


@pytest.mark.nightly
def test_records_agree_through_an_upgrade_and_back(make_hosts: MakeHosts, previous: Path) -> None:
    """
    A rolling upgrade and downgrade keeps the records and their TTLs, and revives no released key.

    In each step, one daemon misses an allocation, a release and a renewal while it is down.
    """
    a, b, c = hosts = make_hosts("abc")
    run(dict.fromkeys(hosts, previous))
    had = {f"{host.name}-renewed": host.allocate(f"{host.name}-renewed", durable=True) for host in hosts}
    steps = [(host, sources) for sources in (None, previous) for host in hosts]
    for number, (host, sources) in enumerate(steps, start=1):
        other = hosts[hosts.index(host) - 1]
        other.allocate("released", durable=True)
        host.wait_for_replicas({*had, "released"})
        assert host.terminate() == 0
        other.ask("DELETE", "/v1/allocations/released")
        other.allocate(f"{other.name}-renewed", durable=True, ttl=3600 * number)
        had[f"vm-{number}"] = other.allocate(f"vm-{number}", durable=True)
        run({host: sources})
        host.wait_for_replicas(set(had))

    remove(b, a, [b, c])

    assert b.held() | c.held() == had
    ttls = {item["key"]: item["ttl"] for host in (b, c) for item in host.ask("GET", "/v1/allocations")}
    assert [ttls[f"{name}-renewed"] for name in "cab"] == [3600 * 4, 3600 * 5, 3600 * 6]
    assert not any(host.events("next-life") or host.events("wire-version") for host in hosts)
