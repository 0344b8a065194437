"""The name and identity in a store, also after the host was renamed."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ring.ring import Peer
from simulations.testbeds.waiting import wait_until
from weaveipam.client.errors import DaemonError
from weaveipam.client.sync_transport import Transport
from weaveipam.config.config import Config, load
from weaveipam.core.protocol.records import Identity
from weaveipam.daemon.storage.identity import effective_name
from weaveipam.errors import ConfigError

HOME = Path(__file__).parents[3]
START_S = 30.0
HERE, ELSEWHERE = "a" * 32, "b" * 32


def on_host(host_name: str, **flags: object) -> Config:
    """The configuration of a daemon on a host with this name."""
    return load(flags, {}, None, host_name=host_name)


@pytest.mark.parametrize(
    ("host_name", "machine"),
    [
        ("node-1.example.com", None),
        ("node-1.example.com", ELSEWHERE),
        ("NODE-1", None),
        ("web-7", HERE),
        ("node-1", ELSEWHERE),
    ],
)
def test_a_renamed_host_keeps_its_daemon(host_name: str, machine: str | None) -> None:
    """A daemon keeps its name if the host's domain or letter case changes, or if the machine is the same."""
    records = [Identity(Peer("node-1", 7), HERE)]

    assert "node-1" == effective_name(on_host(host_name), records, machine)


def test_a_configured_name_stays_without_the_flag() -> None:
    """On the same machine, the daemon keeps the name in its store."""
    assert "alpha" == effective_name(on_host("node-1"), [Identity(Peer("alpha", 7), HERE)], HERE)
    assert "alpha" == effective_name(on_host("node-1", name="alpha"), [Identity(Peer("alpha", 7))], HERE)


@pytest.mark.parametrize(("held", "machine"), [(HERE, ELSEWHERE), (HERE, None), (None, HERE), (None, None)])
def test_a_possible_copy_is_refused(held: str | None, machine: str | None) -> None:
    """If both the host name and the machine ID differ, the store is rejected with advice on what to do."""
    with pytest.raises(ConfigError, match="host was renamed, use --name node-1"):
        effective_name(on_host("node-2"), [Identity(Peer("node-1", 7), held)], machine)


def test_another_configured_name_is_refused() -> None:
    """A configured name that differs from the stored one is rejected, even on the same machine."""
    with pytest.raises(ConfigError, match=r"belongs to daemon node-1, not to node-1\.example\.com"):
        effective_name(on_host("x", name="node-1.example.com"), [Identity(Peer("node-1", 7), HERE)], HERE)


def test_a_lone_seed_may_lack_the_domain() -> None:
    """A daemon that is its only seed still forms its cluster when the host name gets a domain."""
    assert ("node-1.example.com",) == on_host("node-1.example.com", init="seeds=node-1").init.seeds
    with pytest.raises(ConfigError, match="add --join"):
        on_host("node-1.example.com", init="seeds=node-2")
    with pytest.raises(ConfigError, match="add --join"):
        on_host("x", name="node-1.example.com", init="seeds=node-1")


@pytest.fixture
def start(tmp_path: Path) -> Any:
    """Starts a daemon on a host with this name, and waits until it responds."""
    processes: list[subprocess.Popen[bytes]] = []

    def run(host_name: str) -> Transport:
        for process in processes:
            process.terminate()
            process.wait()
        processes.clear()
        agent = [sys.executable, "-m", "weaveipam", "agent", "--bind", "127.0.0.1:0", "--preset", "test"]
        places = ["--data-dir", str(tmp_path / "data"), "--socket", str(tmp_path / "api.sock")]
        renamed = ["unshare", "--uts", "sh", "-c", f'hostname {host_name}; exec "$@"', "sh"]
        with (tmp_path / "log").open("ab") as log:
            command = [*renamed, *agent, *places, "--pool", "p=10.60.0.0/24", "--log-format", "json"]
            processes.append(subprocess.Popen(command, cwd=HOME, stderr=log))
        client = Transport(str(tmp_path / "api.sock"))
        wait_until(
            lambda: client.ask("GET", "/readyz"),
            accept=lambda _: True,
            ignoring=DaemonError,
            timeout_s=START_S,
            details=(tmp_path / "log").read_text,
        )
        return client

    yield run
    for process in processes:
        process.kill()
        process.wait()


@pytest.mark.root
@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can rename a host")
def test_a_host_gets_its_full_name(start: Callable[[str], Transport], tmp_path: Path) -> None:
    """If the host name gains a domain, the daemon warns, but keeps its allocations and its name."""
    given = start("node-1").ask("POST", "/v1/allocations", {"key": "k", "durable": True})

    renamed = start("node-1.example.com")

    assert [given["addresses"]] == [item["addresses"] for item in renamed.ask("GET", "/v1/allocations")]
    assert "node-1" == renamed.ask("GET", "/v1/status")["name"]
    options = renamed.ask("GET", "/v1/config")["options"]
    assert ("node-1", "seeds=node-1") == (options["name"]["value"], options["init"]["value"])
    lines = [json.loads(line) for line in (tmp_path / "log").read_text().splitlines()]
    assert {"node-1"} == {line["node"] for line in lines}
    assert ["node-1.example.com"] == [line["host"] for line in lines if line["event"] == "host-renamed"]


@pytest.mark.root
@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can rename a host")
def test_a_host_is_renamed_while_the_daemon_runs(start: Callable[[str], Transport], tmp_path: Path) -> None:
    """If the host is renamed while the daemon runs, a reload reports no option that needs a restart."""
    api = start("node-1")
    pid = (tmp_path / "data" / "lock").read_text().strip()
    subprocess.run(["nsenter", "--uts", "--target", pid, "hostname", "web-7"], check=True)

    assert [] == api.ask("POST", "/v1/reload")["restart"]
