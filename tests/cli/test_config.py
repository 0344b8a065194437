"""`weaveipam config` and `reload` with a real daemon."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks

POOL = '[[pool]]\nname = "p"\nranges = ["10.32.0.0/24"]\n'

pytestmark = pytest.mark.slow


class Agent:
    """A daemon with a file and a flag."""

    def __init__(self, home: Path) -> None:
        self.file = home / "config.toml"
        self.file.write_text(self.content())
        self.socket = home / "api.sock"
        environ = {**os.environ, "WEAVEIPAM_PRESET": "test", "WEAVEIPAM_DATA_DIR": str(home / "data")}
        self.process = forks.start(
            ["agent", "--config", self.file, "--socket", self.socket], home / "log", environ
        )

    def content(self, more: str = "") -> str:
        """The content of its file."""
        return f'name = "n1"\nbind = "127.0.0.1:0"\n{more}{POOL}'

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Runs a command with the socket of this daemon."""
        return forks.run("--socket", str(self.socket), *words)


@pytest.fixture
def agent(tmp_path: Path) -> Iterator[Agent]:
    """A running daemon."""
    made = Agent(tmp_path)
    try:
        made.run("status", "--wait").check_returncode()
        made.run("allocate", "--key", "first").check_returncode()
        yield made
    finally:
        made.process.kill()
        made.process.wait()


def test_the_printed_configuration_starts_a_daemon(agent: Agent, tmp_path: Path) -> None:
    """The printed configuration starts a daemon. It has the current pools, and each option's source."""
    assert 0 == agent.run("pool", "change", "p", "--label", "zone=a").returncode
    printed = agent.run("config")
    assert (0, "") == (printed.returncode, printed.stderr)
    for line in (
        f'name = "n1"  # {agent.file}: name',
        'preset = "test"  # $WEAVEIPAM_PRESET',
        f'socket = "{agent.socket}"  # --socket',
        'log_level = "info"  # default',
        'zone = "a"',
    ):
        assert line in printed.stdout.splitlines()

    copy = tmp_path / "copy.toml"
    copy.write_text(printed.stdout)
    assert (0, "OK\n") == (
        (ran := agent.run("agent", "--config", str(copy), "--check-config")).returncode,
        ran.stdout,
    )
    assert "agent" not in (table := agent.run("config", "-o", "table").stdout)
    assert ["bind", "127.0.0.1:0", "file"] in [line.split() for line in table.splitlines()]
    assert (
        "environment" == json.loads(agent.run("config", "-o", "json").stdout)["options"]["data_dir"]["source"]
    )


def test_a_reload_lists_its_changes(agent: Agent) -> None:
    """A reload lists the applied options, those that need a restart, and each pool, or else all errors."""
    agent.file.write_text(
        agent.content('preset = "wan"\nlog_level = "error"\nuvloop = false\n') + "limit = 9"
    )
    ran = agent.run("reload")
    assert (0, "") == (ran.returncode, ran.stderr)
    lines = [line.split() for line in ran.stdout.splitlines()]
    assert ["taken", "over", "log_level"] == lines[0]
    assert ["after", "a", "restart", "uvloop"] == lines[1]
    assert ["p", "changed", "-"] == lines[-1]
    assert 'log_level = "error"' in agent.run("config").stdout
    assert "has a new value that needs a restart" in agent.run("config").stdout

    agent.file.write_text(agent.content('log_level = "loud"\nbnd = 1\n'))
    ran = agent.run("reload")
    assert (1, "") == (ran.returncode, ran.stdout)
    assert [f"weaveipam: {agent.file}: there is no 'bnd'; did you mean bind?"] == ran.stderr.splitlines()[:1]
    assert "expected debug, info, warning or error" in ran.stderr.splitlines()[1]
    assert 9 == json.loads(agent.run("pool", "show", "p", "-o", "json").stdout)["definition"]["limit"]


def test_a_dry_run_shows_what_a_reload_would_change(agent: Agent) -> None:
    """Settings that commands have changed are no difference, and stay after the reload."""
    assert (
        0
        == agent.run(
            "pool", "change", "p", "--gateway", "10.32.0.254", "--exclude", "10.32.0.9", "--free-addresses"
        ).returncode
    )
    agent.file.write_text(agent.content('log_level = "error"\n') + "limit = 9")
    before = agent.run("config").stdout
    ran = agent.run("reload", "--dry-run")
    assert (0, "") == (ran.returncode, ran.stderr)
    lines = [line.split() for line in ran.stdout.splitlines()]
    assert [["-", "log_level", "info", "error"], ["p", "limit", "-", "9"]] == lines[-2:]
    assert before == agent.run("config").stdout

    assert 0 == agent.run("reload").returncode
    definition = json.loads(agent.run("pool", "show", "p", "-o", "json").stdout)["definition"]
    entry = {"range": "10.32.0.0/24", "gateway": "10.32.0.254", "exclude": ["10.32.0.9"]}
    assert {"name": "p", "ranges": [entry], "limit": 9} == definition


def test_a_refused_pool_is_a_failure(agent: Agent) -> None:
    """If a reload rejects one pool, the other pools are still changed, and the exit status is 1."""
    assert 0 == agent.run("claim", "--key", "k", "10.32.0.200").returncode
    agent.file.write_text(
        agent.content().replace("/24", "/25") + '[[pool]]\nname = "q"\nranges = ["10.40.0.0/24"]'
    )
    ran = agent.run("reload", "--timeout", "5")

    assert 1 == ran.returncode
    assert "weaveipam: pool p: " in ran.stderr
    assert "at n1 by k" in ran.stderr
    assert ["q", "created", "-"] in [line.split() for line in ran.stdout.splitlines()]
