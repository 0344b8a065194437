"""What real daemons report while nodes are down. The tests run the commands that the messages suggest."""

from __future__ import annotations

import asyncio
import json
import shlex
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import click
import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.processes import Daemon
from weaveipam.cli.common import Failure
from weaveipam.cli.flags import SOCKET
from weaveipam.cli.key_rotation import wait_for_members
from weaveipam.daemon.keyring import KeyringFile

HOME = Path(__file__).parents[2]

pytestmark = pytest.mark.slow


def start(at: Daemon, *arguments: str) -> subprocess.Popen[str]:
    """Starts a weaveipam command for a daemon."""
    command = [sys.executable, "-m", "weaveipam", "--socket", str(at.socket), *arguments]
    return subprocess.Popen(command, cwd=HOME, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def run(at: Daemon, *arguments: str) -> tuple[int, str]:
    """The exit status of a command, and all that it has printed."""
    ran = forks.run("--socket", at.socket, *arguments)
    return ran.returncode, ran.stdout + ran.stderr


def read_until(command: subprocess.Popen[str], words: str) -> str:
    """The standard error of a running command, up to the line with these words."""
    assert command.stderr is not None
    printed = ""
    while words not in printed:
        line = command.stderr.readline()
        assert line, f"the command has ended without {words!r}: {printed}"
        printed += line
    return printed


def suggested(text: str) -> list[str]:
    """The arguments of the last removal that a text suggests."""
    return ["peer", "remove", *shlex.split(text.rpartition("run weaveipam peer remove ")[2].splitlines()[0])]


def switch_off(cluster: Cluster, *names: str) -> None:
    """Kills daemons, and waits until `a` knows that they are dead."""
    a = cluster.daemons["a"]
    for name in names:
        cluster.daemons[name].kill()

    def dead() -> set[str]:
        return {member["name"] for member in a.ask("GET", "/v1/members") if member["state"] == "dead"}

    a.wait(lambda: dead() >= set(names), f"aware that {names} are dead")


def test_a_change_names_the_owner_and_goes_on_when_it_is_back(trio: Cluster) -> None:
    """
    A pool change that waits for a dead owner names it early, and continues when the owner returns.

    The message comes long before the timeout, and an unrelated change succeeds meanwhile.
    """
    a, _, c = trio.daemons.values()
    switch_off(trio, "c")

    with start(a, "pool", "delete", "pods", "--timeout", "120") as deleting:
        told = read_until(deleting, "will continue automatically")
        assert "c is not responding, and may be using 10.32.0." in told
        assert ["peer", "remove", "c"] == suggested(told)
        status, printed = run(a, "network", "create", "red")
        assert 0 == status, printed
        c.start()
        assert 0 == deleting.wait()
    assert [] == a.ask("GET", "/v1/pools")


def test_a_closed_identity_waits_only_for_its_addresses(build_cluster: Callable[..., Cluster]) -> None:
    """All commands show a removal that waits for a dead member, and the suggested command removes both."""
    cluster = build_cluster("a", "b", "c", "d")
    a = cluster.daemons["a"]
    switch_off(cluster, "c", "d")

    with start(a, "peer", "remove", "c", "--timeout", "120") as removing:
        told = read_until(removing, "will be freed after a response from d; nothing else is blocked")
        told += read_until(removing, "run weaveipam check on d")
        removing.terminate()
    status, printed = run(a, "peer", "remove", "c", "--timeout", "0")
    assert (1, True) == (status, "you need not repeat the command" in printed)
    assert ["c"] == [member["name"] for member in a.ask("GET", "/v1/members") if member["closed"]]
    assert "CLOSED" in run(a, "members")[1]
    assert "being removed" in run(a, "status")[1]
    assert "the removal of c is decided" in run(a, "check")[1]
    assert "c (being removed)" in run(a, "pools")[1]

    status, printed = run(a, *suggested(told))
    assert 0 == status, printed
    assert {"a", "b"} == {entry["owner"] for entry in a.ask("GET", "/v1/ring")}


def test_each_message_has_the_command_that_works(trio: Cluster) -> None:
    """
    Each message suggests a working removal, with a running daemon's earlier identity and the survivors.

    The running daemon is not reported as dead.
    """
    a, b, _ = trio.daemons.values()
    of_c = next(run["range"] for run in a.ask("GET", "/v1/ring") if run["owner"] == "c")
    earlier = f"b#{b.ask('GET', '/v1/status')['incarnation']}"
    b.kill()
    shutil.rmtree(b.plan.directory / "data")
    b.start()
    b.wait_ready()
    switch_off(trio, "c")

    assert f"no response from {earlier} (an earlier identity), c (dead" in run(a, "pools")[1]
    problems = json.loads(run(a, "check", "--all", "-o", "json")[1].partition("\n]")[0] + "]")
    texts = [
        *(problem["detail"] for problem in problems if problem["kind"] in {"no-answer", "owner-away"}),
        run(a, "claim", "--key", "k", of_c.partition("-")[0].partition("/")[0])[1],
        run(a, "release", "--key", "k", "--node", "c")[1],
        run(a, "pool", "delete", "pods", "--timeout", "0")[1],
    ]
    for text in texts:
        assert ["peer", "remove", earlier, "c"] == suggested(text)[:4], text

    status, printed = run(a, *suggested(run(a, "pool", "delete", "pods", "--timeout", "0")[1]))
    assert 0 == status, printed
    assert {"a", "b"} >= {entry["owner"] for entry in a.ask("GET", "/v1/ring")}


def test_a_change_of_keys_locks_nobody_out_silently(
    trio: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    """A key rotation names a dead member and does not advance until the suggested command has run."""
    a = trio.daemons["a"]
    assert a.plan.keyring is not None
    ring = KeyringFile(a.plan.keyring).read()
    switch_off(trio, "c")
    assert "no response from c. A daemon without the active key" in run(a, "keyring", "use", ring.used.id)[1]

    with click.Context(click.Command("rotate")) as context:
        context.meta[SOCKET] = str(a.socket)
        with pytest.raises(Failure):
            asyncio.run(wait_for_members(ring, 0))
        told = capsys.readouterr().err
        assert "no response from c. A daemon that misses a step could be locked out" in told
        assert 0 == run(a, *suggested(told))[0]
        asyncio.run(wait_for_members(ring, 120))
