"""Support bundles of a real daemon, while it runs and after it has ended."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.ports import free_port
from support.lone_daemon import wait_settled
from weaveipam.core.protocol.keyring import Key, format_keyring

SHOWN = (
    ("status",),
    ("members",),
    ("ring",),
    ("ring", "--family", "6"),
    ("pools",),
    ("allocations",),
    ("allocations", "--all", "--namespace", "db"),
    ("lookup", "cni/web/eth0"),
    ("lookup", "db/web-0"),
    ("lookup", "shop"),
    ("lookup", "10.32.0.2"),
    ("lookup", "10.32.0.9"),
    ("check", "--all"),
    ("config",),
    ("events",),
)
"""Commands that only show something."""
KEY = Key(bytes(range(32)))

pytestmark = pytest.mark.slow


def run(*arguments: str | Path, status: int = 0, **variables: str) -> str:
    """The standard output of a command, or its standard error if it fails."""
    environ = {name: value for name, value in os.environ.items() if not name.startswith("WEAVEIPAM_")}
    environ |= variables
    done = forks.run(*arguments, environ=environ)
    assert done.returncode == status, done.stderr
    return done.stderr if status else done.stdout


def document(*arguments: str | Path) -> Any:
    """The JSON that a command prints, without what changes while nothing happens."""
    found = json.loads(run(*arguments, "-o", "json"))
    for row in found if isinstance(found, list) else [found]:
        row.pop("seconds_in_state", None)
    return found


def texts(archive: Path) -> dict[str, str]:
    """The files of a bundle."""
    with tarfile.open(archive) as files:
        read = {member.name.partition("/")[2]: files.extractfile(member) for member in files}
        return {name: file.read().decode() for name, file in read.items() if file is not None}


@pytest.fixture
def daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    """A daemon with a key and a token, and an allocation. Its configuration has the key in a comment."""
    home = tmp_path_factory.mktemp("host")
    (home / "keys").write_text(format_keyring([KEY]))
    (home / "keys").chmod(0o600)
    port = free_port()
    plan = DaemonPlan(
        name="n1",
        directory=home,
        place=Place("127.0.0.1:0", "127.0.0.1:6783", None),
        config=home / "config.toml",
    )
    (home / "config.toml").write_text(
        f'# {KEY.text}\nname = "n1"\ndata_dir = "{home}/data"\nhttp = "127.0.0.1:{port}"\n'
        f'keyring = "{home}/keys"\ninit = "seeds=n1"\n'
        '[[pool]]\nname = "p"\nranges = ["10.32.0.0/24", "fd00::/120"]\n'
    )
    with Daemon(plan) as running:
        running.start()
        wait_settled(running)
        body = {"key": "cni/web/eth0", "labels": {"namespace": "db", "pod": "web-0"}}
        running.ask("POST", "/v1/allocations", body)
        podman = {"key": "cni/podman/eth0", "address": "10.32.0.77", "labels": {"pod": "shop"}}
        running.ask("POST", "/v1/allocations", podman)
        yield running


@pytest.fixture
def bundle(daemon: Daemon) -> Path:
    """The bundle of the running daemon."""
    file = daemon.plan.directory / "up.tar.gz"
    run("--socket", daemon.socket, "support-bundle", file)
    return file


def test_a_bundle_answers_like_the_daemon(daemon: Daemon, bundle: Path) -> None:
    """Each read-only command prints the same output for a bundle as for the daemon."""
    for command in SHOWN:
        assert document("--bundle", bundle, *command) == document("--socket", daemon.socket, *command)


def test_a_bundle_changes_nothing(bundle: Path) -> None:
    """A change to a bundle is rejected with advice, and following a bundle's events terminates."""
    assert "is read-only" in run("--bundle", bundle, "allocate", "--key", "k", status=1)
    assert "has no events after" in run("--bundle", bundle, "events", "--follow", status=1)
    assert "is not a support bundle" in run("--bundle", __file__, "status", status=1)


def test_the_command_says_what_is_in_the_bundle(daemon: Daemon, tmp_path: Path) -> None:
    """
    The command lists the bundle's files.

    The archive is private to its owner, or goes to standard output.
    """
    file = tmp_path / "b.tar.gz"
    listed = document("--socket", daemon.socket, "support-bundle", file)["files"]

    assert [row["file"] for row in listed] == sorted(texts(file))
    assert {"metrics.txt", "v1/events.json", "v1/cluster/pools.json"} <= texts(file).keys()
    assert file.stat().st_mode & 0o777 == 0o600
    printed = run("--socket", daemon.socket, "support-bundle", file)
    assert ("log.txt" in texts(file)) != ("without  the log" in printed)
    command = [sys.executable, "-m", "weaveipam", "--socket", str(daemon.socket), "support-bundle", "-"]
    (tmp_path / "piped").write_bytes(subprocess.run(command, capture_output=True, check=True).stdout)
    assert texts(tmp_path / "piped").keys() == texts(file).keys()


def test_a_bundle_of_a_daemon_that_is_down(daemon: Daemon, bundle: Path, tmp_path: Path) -> None:
    """
    The bundle of a stopped daemon has the owners, allocations and configuration from its disk.

    No bundle contains an encryption key or the token.
    """
    token = (daemon.plan.directory / "data" / "http.token").read_text().strip()
    daemon.terminate()
    down = tmp_path / "down.tar.gz"
    journal = tmp_path / "journalctl"  # no system manager runs here
    journal.write_text(f"#!/bin/sh\necho 'a line with {KEY.text} and {token}'\n")
    journal.chmod(0o755)
    config = daemon.plan.directory / "config.toml"
    places = f"{tmp_path}:{os.environ['PATH']}"
    run("--socket", daemon.socket, "support-bundle", down, "--config", config, PATH=places)

    for command in (("ring",), ("allocations",), ("lookup", "10.32.0.2")):
        assert document("--bundle", down, *command) == document("--bundle", bundle, *command)
    assert document("--bundle", down, "config")["formed"]
    status = document("--bundle", down, "status")
    assert (status["ready"], status["name"]) == (False, "n1")
    assert "cannot reach the daemon" in status["why_not_ready"]
    assert texts(down)["log.txt"] == "a line with (removed) and (removed)\n"
    for file in (bundle, down):
        contents = "".join(texts(file).values())
        assert KEY.id in contents
        assert not {secret for secret in (KEY.text, KEY.secret.hex(), token) if secret in contents}


def test_errors_of_the_configuration_are_in_the_bundle(tmp_path: Path) -> None:
    """The bundle includes configuration errors, because they may be why the daemon does not start."""
    (tmp_path / "config.toml").write_text("preset = 'moon'\n")
    file = tmp_path / "b.tar.gz"
    run("--socket", tmp_path / "none", "support-bundle", file, "--config", tmp_path / "config.toml")

    assert "moon" in run("--bundle", file, "status", status=1)
    assert texts(file)["config.toml"] == "preset = 'moon'\n"
