"""Allocations are durable unless their requests say otherwise, with real daemons and clients."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.relay import Relay
from weaveipam import Client

pytestmark = pytest.mark.slow


def command(at: Daemon, *arguments: str) -> None:
    """Runs a command that must succeed."""
    ran = forks.run("--socket", str(at.socket), *arguments)
    assert ran.returncode == 0, ran.stderr


def held(*daemons: Daemon) -> dict[str, str]:
    """The addresses of the daemons' keys."""
    items = (item for daemon in daemons for item in daemon.ask("GET", "/v1/allocations"))
    return {item["key"]: item["addresses"][0]["address"] for item in items}


def replicas(at: Daemon, owner: Daemon) -> set[str]:
    """The keys of a daemon that a quorum of the electors stores."""
    return {item["key"] for item in at.ask("GET", f"/v1/cluster/replicas?node={owner.name}")}


def test_plain_allocations_are_backed_up_and_survive_their_daemon(trio: Cluster, tmp_path: Path) -> None:
    """What any client allocates without options is in a backup, and is kept when its daemon is removed."""
    trio.wait_agreed()
    a, b, c = trio.daemons.values()
    (tmp_path / "list.txt").write_text("10.32.0.11 imported\n")
    command(a, "claim", "--key", "printer", "10.32.0.10")
    command(a, "import", "addresses", str(tmp_path / "list.txt"))
    command(a, "allocate", "--key", "cli")
    a.ask("POST", "/v1/allocations", {"key": "http"})
    with Client(str(a.socket)) as client:
        client.allocate("python")
        kept = held(a)
        client.allocate("python-scratch", durable=False)
        client.allocate("python-job", ttl=3600)
    command(a, "allocate", "--key", "cli-scratch", "--no-durable")
    command(a, "allocate", "--key", "cli-job", "--ttl", "1h")

    command(b, "backup", str(tmp_path / "backup.json"))
    saved = json.loads((tmp_path / "backup.json").read_text())["allocations"]
    assert {item["key"] for item in saved} == kept.keys()

    b.wait(lambda: replicas(b, a) == kept.keys(), "done with the replication")
    a.kill()
    command(b, "peer", "remove", "a")
    b.wait(lambda: held(b, c) == kept, "the heir of the allocations, with c")


def test_an_isolated_daemon_serves_plain_requests(trio: Cluster, relay: Relay) -> None:
    """A durable request needs no other daemon, and is replicated when the partition heals."""
    trio.wait_agreed()
    a, b, _ = trio.daemons.values()
    relay.cut("a")

    for key in ("vm", "released"):
        assert a.ask("POST", "/v1/allocations?wait=0", {"key": key})["durable"]
    assert a.ask("DELETE", "/v1/allocations/released")["released"]

    relay.heal("a")
    b.wait(lambda: replicas(b, a) == {"vm"}, "done with the replication")
