"""Without any option, daemons generate a key or wait for one, and an older cluster without a key runs on."""

from __future__ import annotations

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks, namespaces
from simulations.testbeds.hosts.namespaces import Lab
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from support.releases import PREVIOUS, RELEASE_0_12, AnyRelease, check_out
from weaveipam.daemon.keyring import KeyringFile

pytestmark = [
    pytest.mark.slow,
    pytest.mark.root,
    pytest.mark.skipif(bool(namespaces.why_unavailable()), reason=str(namespaces.why_unavailable())),
]

Daemons = tuple[AnyRelease, AnyRelease]


@pytest.fixture
def daemons(tmp_path: Path) -> Iterator[Daemons]:
    """Two stopped daemons on a LAN. The first forms a cluster alone, and the second joins it."""
    with Lab() as lab, ExitStack() as stack:

        def add(name: str, number: int, **options: Any) -> AnyRelease:
            lab.add_host(name, f"172.30.0.{number}/24")
            plan = DaemonPlan(
                name=name, directory=tmp_path / name, place=lab.place(name), has_default_key=True, **options
            )
            return stack.enter_context(AnyRelease(plan))

        yield add("a", 11, pools=("pods=10.32.0.0/24",)), add("b", 12, join=("172.30.0.11:6783",))


def key_file(daemon: Daemon) -> Path:
    """The daemon's default key file."""
    return daemon.plan.directory / "data" / "keys"


def cli(daemon: Daemon, *words: str, typed: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command against the daemon."""
    return forks.run(*words, "--socket", daemon.socket, typed=typed)


def wait_for_reason(daemon: Daemon, text: str) -> str:
    """Waits until the daemon gives this reason for not being ready, and returns the output of `status`."""
    daemon.wait(lambda: text in daemon.ask("GET", "/v1/status")["why_not_ready"], f"waiting with {text!r}")
    return cli(daemon, "status").stdout


def wait_together(daemons: Daemons) -> None:
    """Waits until both daemons are ready, and see each other."""
    daemons[0].wait(
        lambda: all(it.ask("GET", "/v1/status")["members_alive"] == 2 for it in daemons), "together"
    )
    for daemon in daemons:
        daemon.wait_ready()


def form(daemons: Daemons) -> None:
    """Starts the joiner first, which must not keep the founder from generating its key."""
    founder, joiner = daemons
    joiner.start()
    wait_for_reason(joiner, "waiting for the cluster's encryption key")
    founder.start()
    founder.wait_ready()
    shutil.copy(key_file(founder), key_file(joiner))
    wait_together(daemons)


def test_a_neighbour_joins_only_with_the_founders_key(daemons: Daemons) -> None:
    """The founder generates a key. Another daemon says how to copy it, and joins once it is there."""
    founder, joiner = daemons
    founder.start()
    founder.wait_ready()
    joiner.start()

    assert "`scp -p 172.30.0.11:" in wait_for_reason(joiner, "encryption key")
    assert 1 == founder.ask("GET", "/v1/status")["members_total"]
    assert 0o600 == key_file(founder).stat().st_mode & 0o777

    assert 0 == cli(joiner, "keyring", "add", typed=key_file(founder).read_text()).returncode
    wait_together(daemons)
    assert all(daemon.ask("GET", "/v1/status")["sealed"] for daemon in daemons)
    assert [] == joiner.ask("GET", "/v1/check")


def test_a_reinstalled_founder_waits_for_the_key_of_its_cluster(daemons: Daemons) -> None:
    """The founder cannot read its cluster's greetings, but they keep it from forming a second cluster."""
    founder, member = daemons
    form(daemons)
    founder.kill()
    shutil.rmtree(key_file(founder).parent)
    founder.plan = replace(founder.plan, preset="lan")  # the test preset listens for only a moment
    founder.start()

    wait_for_reason(founder, "a daemon at 172.30.0.12 is contacting this one")
    assert not key_file(founder).exists()
    shutil.copy(key_file(member), key_file(founder))
    cluster = member.ask("GET", "/v1/status")["cluster_id"]
    founder.wait(lambda: founder.ask("GET", "/v1/status")["cluster_id"] == cluster, "in its cluster")


def test_a_member_that_loses_its_key_file_stays_closed(daemons: Daemons) -> None:
    """The member accepts no unencrypted packet, and `check` says how to bring the key back."""
    founder, member = daemons
    form(daemons)
    key_file(member).unlink()
    member.run(None)

    member.wait(lambda: "key-missing" in cli(member, "check").stdout, "reporting its key")
    assert member.ask("GET", "/v1/status")["sealed"]
    shutil.copy(key_file(founder), key_file(member))
    wait_together(daemons)


def test_an_upgraded_cluster_without_a_key_runs_on_and_can_get_one(daemons: Daemons, tmp_path: Path) -> None:
    """The cluster stays whole during the upgrade, and the steps of `check` encrypt it without a restart."""
    released = check_out(RELEASE_0_12, tmp_path / "released")
    for daemon in daemons:
        daemon.run(released)
    wait_together(daemons)
    assert all(daemon.terminate() == 0 for daemon in daemons)
    daemons[0].run(None)
    daemons[1].run(check_out(PREVIOUS, tmp_path / "previous"))
    wait_together(daemons)
    for daemon in reversed(daemons):
        daemon.run(None)
        wait_together(daemons)

    report = cli(daemons[0], "check", "--all", "-o", "wide")
    assert (4, 1) == (report.returncode, report.stdout.count("gossip-unencrypted"))
    assert ["generate", "add", "use", "remove"] == re.findall(r"weaveipam keyring (\w+)", report.stdout)
    key = forks.run("keyring", "generate").stdout
    for daemon in daemons:
        assert 0 == cli(daemon, "keyring", "add", typed=key).returncode
    key_id = KeyringFile(key_file(daemons[0])).read().keys[1].id
    assert f"keyring use {key_id}" in cli(daemons[0], "check").stdout
    for step in (("use", key_id), ("remove", "plain")):
        for daemon in daemons:
            assert 0 == cli(daemon, "keyring", *step).returncode

    assert 0 == cli(daemons[0], "check", "--all").returncode
    assert all(daemon.ask("GET", "/v1/status")["sealed"] for daemon in daemons)
