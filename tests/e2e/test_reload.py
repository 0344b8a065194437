"""Real daemons share a configuration file, which changes while they run."""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.relay import Relay
from weaveipam.core.protocol.keyring import Key

POD = '[[pool]]\nname = "pods"\nranges = ["10.32.0.0/24"]\n'
MORE = '[[pool]]\nname = "more"\nranges = ["10.33.0.0/24"]\n'
LAST = '[[pool]]\nname = "last"\nranges = ["fd00::/64"]\n'

pytestmark = pytest.mark.slow


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """The configuration file of all daemons."""
    file = tmp_path / "config.toml"
    file.write_text(POD)
    return file


@pytest.fixture
def cluster(program: Path, relay: Relay, tmp_path: Path, file: Path) -> Iterator[Cluster]:
    """Daemons a, b and c, ready."""
    plans = [replace(plan, config=file) for plan in plan_cluster("abc", relay, tmp_path, ())]
    with Cluster(plans, program) as running:
        running.start()
        running.wait_agreed()
        yield running


def cli(at: Daemon, *words: str) -> subprocess.CompletedProcess[str]:
    """Runs a command for a daemon."""
    return forks.run("--socket", str(at.socket), *words)


def hang_up(daemons: list[Daemon]) -> None:
    """Send SIGHUP to all daemons, one right after the other."""
    for daemon in daemons:
        assert daemon.pid is not None
        os.kill(daemon.pid, signal.SIGHUP)


def told(daemon: Daemon, event: str) -> list[dict[str, Any]]:
    """The log lines of a daemon with an event."""
    lines = (json.loads(line) for line in daemon.log.read_text().splitlines() if line.startswith("{"))
    return [line for line in lines if line["event"] == event]


def has_reloaded(daemon: Daemon) -> bool:
    """Whether a daemon has logged that it has reloaded."""
    return bool(told(daemon, "reloaded"))


def test_all_daemons_read_one_file_at_once(cluster: Cluster, file: Path, tmp_path: Path) -> None:
    """Each daemon applies its own settings. Together they change the pools, without conflicts."""
    daemons = list(cluster.daemons.values())
    file.write_text(
        'log_level = "debug"\nhttp = "127.0.0.1:6799"\n' + POD + 'labels = { zone = "a" }\n' + MORE + LAST
    )
    new = Key(bytes(range(16)))
    with (tmp_path / "keyring").open("a") as keys:
        keys.write(f"{new.text}\n")

    hang_up(daemons)

    for daemon in daemons:
        daemon.wait(partial(has_reloaded, daemon), "reloaded")
        (line,) = told(daemon, "reloaded")
        assert ("log_level,keyring", "http") == (line["applied"], line["restart"])
        assert {"more", "last"} == set(line["created"].split(","))
        assert "pods" == line["changed"]
        assert [] == told(daemon, "pool-not-reloaded")
        assert {new.id} < {key["id"] for key in daemon.ask("GET", "/v1/keyring")}
        assert {"zone": "a"} == daemon.ask("GET", "/v1/pools")[2]["definition"]["labels"]
        given = daemon.ask("POST", "/v1/allocations", {"key": "k", "pool": "more"})
        assert given["addresses"][0]["address"].startswith("10.33.0.")
    cluster.wait_agreed()

    again = cli(daemons[0], "reload", "-o", "json")
    assert (0, "") == (again.returncode, again.stderr)
    assert {"unchanged"} == {pool["outcome"] for pool in json.loads(again.stdout)["pools"]}


def test_a_file_that_cannot_work_changes_nothing(cluster: Cluster, file: Path) -> None:
    """An invalid file changes nothing, and both the log and the response list all its mistakes."""
    one = cluster.daemons["a"]
    before = one.ask("GET", "/v1/config")
    file.write_text(MORE + 'limit = 0\nlabls = {}\n[[pool]]\nname = "x"\nranges = ["10.0.0.1/8"]')
    hang_up([one])
    one.wait(lambda: bool(told(one, "reload-refused")), "told")
    ran = cli(one, "reload")

    assert 1 == ran.returncode
    assert 3 == len(ran.stderr.splitlines())
    (line, _) = told(one, "reload-refused")
    assert 3 == line["problems"]
    for message in ("limit: expected", "did you mean labels?", "did you mean 10.0.0.0/8?"):
        assert message in ran.stderr
        assert message in line["detail"]
    assert before == one.ask("GET", "/v1/config")
    one.ask("POST", "/v1/allocations", {"key": "k"})


def test_pools_wait_for_most_electors_and_the_rest_does_not(
    cluster: Cluster, relay: Relay, file: Path
) -> None:
    """A reload without a quorum names the unreachable members, and changes the pools when repeated later."""
    one = cluster.daemons["a"]
    relay.cut("a")
    file.write_text('log_level = "warning"\n' + MORE)

    ran = cli(one, "reload", "--timeout", "3", "-o", "json")

    assert 1 == ran.returncode
    assert "weaveipam: pool more: not-ready: not done: " in ran.stderr
    assert "waiting for b, c" in ran.stderr
    outcomes = {each["name"]: each["outcome"] for each in json.loads(ran.stdout)["pools"]}
    assert {"more": "refused", "pods": "unlisted"} == outcomes
    assert "warning" == one.ask("GET", "/v1/config")["options"]["log_level"]["value"]

    relay.heal("a")
    cluster.wait_agreed()
    ran = cli(one, "reload", "--timeout", "30", "-o", "json")
    assert (0, "") == (ran.returncode, ran.stderr)
    assert {"name": "more", "outcome": "created", "detail": ""} in json.loads(ran.stdout)["pools"]
    other = cluster.daemons["c"]
    other.wait(lambda: ["more", "pods"] == [each["name"] for each in other.ask("GET", "/v1/pools")], "told")


def test_check_tells_of_a_file_that_differs(cluster: Cluster, file: Path) -> None:
    """
    `check` notes a file that differs from the pools, until a reload.

    It is only a notice, because an operator may have changed the pools by command.
    """
    daemon = cluster.daemons["a"]
    file.write_text(POD.replace("10.32.0.0/24", "10.244.0.0/16") + MORE)

    checked = cli(daemon, "check")

    assert checked.returncode == 0
    assert "in effect: more (only in the file), pods (ranges)." in checked.stderr
    assert cli(daemon, "reload").returncode == 0
    assert "differs" not in cli(daemon, "check").stderr
