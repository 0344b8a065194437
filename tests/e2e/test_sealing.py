"""Encrypted gossip between real daemons. Joining needs the key, and keys rotate while the cluster serves."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from support.loopback import own_host
from weaveipam.core.protocol.keyring import Key

pytestmark = pytest.mark.slow

OLD, NEW = Key(bytes(range(16))), Key(bytes(range(32)))
PORT = 6790
HOSTS = {"a": own_host(81), "b": own_host(82), "c": own_host(83)}
REFUSED = ("unsealed-packet", "unknown-key", "forged-packet", "refused-by-peer", "bad-packet")
"""The events for packets that a daemon, or its peer, cannot decrypt."""

Start = Callable[..., Daemon]


@pytest.fixture
def start(start_daemon: Callable[[DaemonPlan], Daemon], tmp_path: Path) -> Start:
    """Starts a daemon with these lines in its key ring file. a and b form a cluster."""

    def begin(name: str, *lines: str) -> Daemon:
        keyring = tmp_path / f"{name}.keys"
        keyring.touch(0o600)
        keyring.write_text("\n".join(lines))
        address = f"{HOSTS[name]}:{PORT}"
        plan = DaemonPlan(
            name=name,
            directory=tmp_path / name,
            place=Place(bind=address, advertise=address, namespace=None),
            join=tuple(f"{HOSTS[other]}:{PORT}" for other in "ab" if other != name),
            seeds=("a", "b") if name in "ab" else (),
            pools=("pods=10.32.0.0/24",) if name in "ab" else (),
            keyring=keyring if lines else None,
        )
        return start_daemon(plan)

    return begin


def cli(daemon: Daemon, *words: str, said: str = "") -> Any:
    """The JSON output of a `keyring` command for a daemon."""
    environ = {**os.environ, "WEAVEIPAM_SOCKET": str(daemon.socket)}
    ran = forks.run("keyring", *words, "-o", "json", typed=said, environ=environ)
    assert 0 == ran.returncode, ran.stderr
    return json.loads(ran.stdout)


def counted(daemon: Daemon, *events: str) -> int:
    """How often a daemon has reported any of these events."""
    metrics = daemon.ask("GET", "/metrics")
    pattern = re.compile(r'weaveipam_events_total\{event="([^"]+)"\} (\S+)')
    return sum(int(float(count)) for event, count in pattern.findall(metrics) if event in events)


def no_laggards(daemon: Daemon) -> bool:
    """Whether all members have used the current key."""
    return not any(key["members"] for key in cli(daemon, "list"))


def both_see(daemons: list[Daemon]) -> bool:
    """Whether each daemon sees all daemons alive."""
    return all(len(daemons) == daemon.ask("GET", "/v1/status")["members_alive"] for daemon in daemons)


@pytest.mark.parametrize("line", ["", OLD.text], ids=["no-key", "another-key"])
def test_who_lacks_the_key_is_not_let_in(start: Start, line: str) -> None:
    """A daemon without the key cannot join, and both its log and the members' logs give the reason."""
    members = [start("a", NEW.text), start("b", NEW.text)]
    for daemon in members:
        daemon.wait_ready()
    third = start("c", *([line] if line else []))
    third.wait(lambda: bool(counted(third, "refused-by-peer")), "refused")

    status = third.ask("GET", "/v1/status")
    assert ("joining", False, bool(line)) == (status["state"], status["ready"], status["sealed"])
    mine = f"key {OLD.id}" if line else "no key"
    said = f"it cannot decrypt this daemon's packets: it uses key {NEW.id}, this daemon {mine}"
    assert said in status["why_not_ready"]
    assert "weaveipam keyring reload" in status["why_not_ready"]
    assert said in third.log.read_text()
    assert counted(members[0], "unknown-key" if line else "unsealed-packet")
    assert 0 == sum(counted(daemon, "forged-packet", "bad-packet") for daemon in members)
    assert [2, 2] == [daemon.ask("GET", "/v1/status")["members_total"] for daemon in members]


def test_a_cluster_gets_its_first_key_and_its_second(start: Start) -> None:
    """Each key change takes three steps. All daemons serve meanwhile, and no packet is rejected."""
    daemons = [start("a", "plain"), start("b", "plain")]
    for daemon in daemons:
        daemon.wait_ready()
    for old, new in (("plain", NEW), (NEW.id, OLD)):
        for daemon in daemons:
            cli(daemon, "add", said=new.text)
        for daemon in daemons:
            cli(daemon, "use", new.id)
        for daemon in daemons:
            daemon.wait(partial(no_laggards, daemon), "sent to with the key")
        for daemon in daemons:
            assert [{"id": new.id, "used": True, "members": []}] == cli(daemon, "remove", old)
        assert 1 == len(daemons[0].ask("POST", "/v1/allocations", {"key": new.id})["addresses"])
    daemons[0].wait(lambda: both_see(daemons), "seen alive")

    assert 0 == sum(counted(daemon, *REFUSED) for daemon in daemons)
    assert [True, True] == [daemon.ask("GET", "/v1/status")["sealed"] for daemon in daemons]
    daemons[0].terminate()
    daemons[0].start()
    daemons[0].wait_ready()
    assert [{"id": OLD.id, "used": True, "members": []}] == cli(daemons[0], "list")
    daemons[0].wait(lambda: both_see(daemons), "seen alive")


@pytest.mark.parametrize("line", ["plain", OLD.text], ids=["no-key", "key"])
def test_check_accepts_any_key_file(start: Start, line: str) -> None:
    """`plain` in the key file is a choice and no problem, and `rotate` rejects a daemon with a key file."""
    daemons = [start("a", line), start("b", line)]
    for daemon in daemons:
        daemon.wait_ready()

    ran = forks.run("--socket", daemons[0].socket, "check", "--wait")
    refused = forks.run("--socket", daemons[0].socket, "keyring", "rotate")

    assert (0, "problems  none\n") == (ran.returncode, ran.stdout)
    assert (1, True) == (refused.returncode, "Change the key file" in refused.stderr)


def test_a_key_is_generated(start: Start) -> None:
    """`add` accepts the output of `generate`, which is different each time."""
    one = start("a", OLD.text)
    one.wait(lambda: bool(one.ask("GET", "/healthz")), "up")
    for count in (2, 3):
        made = forks.run("keyring", "generate")
        made.check_returncode()
        assert count == len(cli(one, "add", said=made.stdout))


def test_a_key_ring_open_to_all_is_refused(start: Start, tmp_path: Path) -> None:
    """If other users can read the key ring, the daemon does not start, and names the command that helps."""
    one = start("a", OLD.text)
    one.wait(lambda: bool(one.ask("GET", "/healthz")), "up")
    one.terminate()
    (tmp_path / "a.keys").chmod(0o644)
    one.start()

    assert 2 == one.wait_for_exit()
    assert f"chmod 600 {tmp_path}/a.keys" in one.log_tail()
