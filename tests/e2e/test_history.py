"""The history of real daemons."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.relay import Relay
from weaveipam import Client, InvalidRequestError
from weaveipam.client.sync_transport import Transport

pytestmark = pytest.mark.slow
POD = {"namespace": "shop", "pod": "web-0"}


def told(client: Client, subject: str) -> list[tuple[str, str | None, str | None]]:
    """The key, the node and the end of each entry."""
    entries = client.history(subject, wait=20).entries
    return [(entry.allocation.key, entry.allocation.node, entry.ended) for entry in entries]


def test_any_daemon_knows_who_had_an_address(trio: Cluster) -> None:
    """Any daemon serves the history, and names a member that is down, whose entries return when it starts."""
    a, b, c = (Client(daemon.socket) for daemon in trio.daemons.values())
    first = b.allocate("first", labels=POD, durable=False)
    address = str(first.addresses[0].address)
    b.allocate("first", labels=POD, durable=True)
    b.release("first")
    c.claim("second", address)

    assert [("second", "c", None), ("first", "b", "released")] == told(a, address)
    assert [("first", "b", "released")] == told(b, "shop/web-0")
    assert first.since is not None
    assert a.history("first", at=first.since).entries
    assert not a.history(address, at=first.since - timedelta(seconds=1)).entries

    trio.daemons["b"].terminate()
    done = forks.run("--socket", trio.daemons["a"].socket, "history", address)
    assert "no response from b" in done.stderr
    assert ("second" in done.stdout, "shop/web-0" in done.stdout) == (True, False)

    trio.daemons["b"].start()
    trio.wait_agreed()
    minute = f"{first.since:%Y-%m-%d %H:%M} UTC"
    done = forks.run("--socket", trio.daemons["a"].socket, "history", address, "--at", minute)
    assert [address, "shop/web-0", "b"] == done.stdout.splitlines()[-1].split()[:3]
    assert "known since" in done.stdout


def test_it_accepts_what_logs_contain(build_cluster: Callable[..., Cluster]) -> None:
    """`history` finds addresses with ports, Services and Podman containers, but an exact key comes first."""
    socket = build_cluster("a").daemons["a"].socket
    client, command = Client(socket), ("--socket", socket, "history")
    client.claim("k1", "10.32.0.9", labels={"namespace": "shop", "service": "front"})
    client.claim("k2", "10.32.0.10", labels={"pod": "web"})
    client.claim("10.32.0.9:80", "10.32.0.11")
    for ended in (None, "released"):
        for subject, key in {"::ffff:10.32.0.9": "k1", "shop/front": "k1", "web": "k2"}.items():
            assert [(key, "a", ended)] == told(client, subject)
        client.release("k1")
        client.release("k2")

    assert [("10.32.0.9:80", "a", None)] == told(client, "10.32.0.9:80")
    assert " shop/front " in forks.run(*command, "10.32.0.9:443", "--since", "1600000000").stdout
    assert "front" not in forks.run(*command, "10.32.0.9:443", "--until", "1600000000").stdout
    assert 2 == forks.run(*command, "web", "--since", "2026-01-02", "--until", "2026-01-01").returncode


def test_an_empty_result_has_its_true_reason(trio: Cluster) -> None:
    """An empty history is attributed to a departed node only if a node has really left."""
    a = trio.daemons["a"]
    command = ("--socket", a.socket, "history")

    early = forks.run(*command, "10.32.0.9", "--at", "2020-01-01").stderr
    assert ("a, b, c is complete only from" in early, "leaves" in early) == (True, False), early
    assert "in the future" in forks.run(*command, "10.32.0.9", "--at", "2999-01-01").stderr
    assert "192.0.2.1 is in none of the current pools" in forks.run(*command, "192.0.2.1:80").stderr

    assert 0 == forks.run("--socket", trio.daemons["c"].socket, "leave").returncode
    a.wait(lambda: "departed" in str(a.ask("GET", "/v1/cluster/history/web")["gaps"]), "aware of the leave")
    assert "history of c is missing, because a node's history" in forks.run(*command, "web").stderr


def test_a_pod_without_its_namespace_does_not_look_unknown(build_cluster: Callable[..., Cluster]) -> None:
    """`history` explains how to query a pod with its namespace, unless it found a key or got an address."""
    socket = build_cluster("a").daemons["a"].socket
    Client(socket).allocate("first", labels=POD)
    command = ("--socket", socket, "history")

    notes = forks.run(*command, "web-0").stderr
    assert notes.endswith("weaveipam history NAMESPACE/web-0\n")
    assert not forks.run(*command, "first").stderr
    for subject in ("shop/web-1", "10.0.0.9", "fd00::9"):
        assert "NAMESPACE" not in forks.run(*command, subject).stderr


def test_a_date_is_a_whole_local_day(build_cluster: Callable[..., Cluster]) -> None:
    """A date means a whole local day, both for `at` and for `until`."""
    client = Client(build_cluster("a").daemons["a"].socket)
    since = client.allocate("first").since
    assert since is not None
    today, day = since.astimezone().date(), timedelta(days=1)

    assert client.history("first", at=today).entries
    assert client.history("first", at=today - day, until=today).entries
    assert not client.history("first", at=today - day).entries
    assert not client.history("first", until=today - day).entries


def test_the_plus_of_an_offset_needs_no_escape(build_cluster: Callable[..., Cluster]) -> None:
    """The plus sign of a time's UTC offset needs no escape, but a time without an offset is rejected."""
    daemon = build_cluster("a").daemons["a"]
    since = Client(daemon.socket).allocate("first").since
    assert since is not None
    target = f"/v1/cluster/history/first?at={since + timedelta(hours=1):%Y-%m-%dT%H:%M:%S}"

    for offset in ("+01:00", "%2B01:00", ".25+0100", "+01"):
        assert daemon.ask("GET", target + offset)["entries"]
    assert not daemon.ask("GET", f"{target}+02:00")["entries"]
    with pytest.raises(InvalidRequestError, match="expected a time"):
        Transport(str(daemon.socket)).ask("GET", "/v1/cluster/history/first?at=2026-12-22+14:03")


def test_it_says_why_an_allocation_ended(build_cluster: Callable[..., Cluster]) -> None:
    """The history shows why an allocation ended, and does not count an idle sticky name as a user."""
    cluster = build_cluster("a")
    client, runtime = Client(cluster.daemons["a"].socket), cluster.runtimes["a"]
    client.allocate("brief", ttl=1)
    sticky = str(client.allocate("db", sticky=True).addresses[0].address)
    client.release("db")
    (forgotten,) = runtime.add("forgotten")
    runtime.call("GC", None, cniVersion="1.1.0", **{"cni.dev/valid-attachments": []})

    assert [("db", "a", "released")] == told(client, sticky)
    assert ["collected"] == [ended for *_, ended in told(client, forgotten.partition("/")[0])]
    cluster.daemons["a"].wait(lambda: [("brief", "a", "expired")] == told(client, "brief"), "the expiry")


def test_the_log_has_every_beginning_and_end(
    relay: Relay, tmp_path: Path, start_daemon: Callable[[DaemonPlan], Daemon]
) -> None:
    """Each allocation and release is logged, whatever the level or rate limit, even without a history."""
    config = tmp_path / "config.toml"
    config.write_text('log_allocations = true\nlog_level = "error"\nhistory_days = 0\n')
    (plan,) = plan_cluster(["a"], relay, tmp_path, ("pods=10.32.0.0/24",))
    daemon = start_daemon(replace(plan, config=config))
    daemon.wait_ready()
    client = Client(daemon.socket)
    for _ in range(30):
        address = str(client.allocate("web", labels=POD).addresses[0].address)
        client.release("web")

    assert [] == told(client, "web")
    assert not (plan.directory / "data" / "history.db").exists()
    lines = [json.loads(line) for line in daemon.log.read_text().splitlines()]
    assert ["allocation-began", "allocation-ended"] * 30 == [line["event"] for line in lines]
    assert {"addresses": address, "user": "shop/web-0", "why": "released"}.items() <= lines[-1].items()


@pytest.mark.root
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small file system")
def test_a_full_disk_costs_the_history_first(relay: Relay, tmp_path: Path) -> None:
    """On a full disk the daemon drops the history first, so that allocations still succeed."""
    (plan,) = plan_cluster(["a"], relay, tmp_path, ("pods=10.32.0.0/24",))
    data = plan.directory / "data"
    data.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "none", data], check=True)
    try:
        with Daemon(plan) as daemon:
            daemon.start()
            daemon.wait_ready()
            client = Client(daemon.socket, retry_for=0)
            for count in range(1, 30):
                client.release(client.allocate("old").key)
                assert count == len(told(client, "old"))
            with suppress(OSError), (data / "ballast").open("wb", buffering=0) as file:
                while file.write(bytes(4096)):
                    pass
            for number in range(10):
                client.allocate(f"new-{number}")

            assert [] == told(client, "old")
            assert "history-lost" in daemon.log.read_text()
            assert '"disk-full"' not in daemon.log.read_text()
    finally:
        subprocess.run(["umount", data], check=True)
