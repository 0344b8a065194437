"""Scenarios with real daemons in network namespaces. They leave nothing behind."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from simulations.scenarios import cloned_image
from simulations.simulator.plan import ClusterOptions, Plan
from simulations.simulator.run import run
from simulations.simulator.stage import UNDECRYPTABLE_EVENTS, UnsupportedError
from simulations.testbeds.hosts.impair import Segment
from simulations.testbeds.hosts.namespaces import processes_in, why_unavailable
from simulations.testbeds.hosts.runner import play
from simulations.testbeds.hosts.stage import HostStage, Setting
from simulations.testbeds.waiting import wait_until
from support.namespaces import namespaces_of
from support.patience import PATIENCE_S
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.keyring import PLAIN, Key, KeyRing

root = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
    pytest.mark.skipif(shutil.which("nft") is None, reason="no nftables"),
]


def left(pid: int) -> list[str]:
    """The remaining namespaces and directories of a process's runs."""
    return namespaces_of(pid) + [
        path.name for path in Path(tempfile.gettempdir()).glob(f"weaveipam-*-{pid}-*")
    ]


@contextmanager
def playing() -> Iterator[tuple[subprocess.Popen[bytes], list[int]]]:
    """A process that runs a long scenario, and the IDs of its daemons."""
    code = "from simulations.testbeds.hosts.runner import play; play('idle', nodes=2, minutes=1)"
    with subprocess.Popen([sys.executable, "-c", code], stderr=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: len(processes_in(namespaces_of(process.pid))) == 2)
            yield process, processes_in(namespaces_of(process.pid))
        finally:
            process.kill()


def two_daemons(directory: Path) -> Setting:
    """The settings of a small run with two daemons."""
    return Setting(
        nodes=2,
        seconds=2.0,
        pool=parse_pool({"name": "default", "ranges": ["10.32.0.0/28"]}),
        pool_text="default=10.32.0.0/28",
        preset="test",
        rest_s=0.0,
        seed=7,
        directory=directory,
    )


def test_what_cannot_be_played_says_why() -> None:
    """An unknown scenario gives an error that says so."""
    with pytest.raises(UnsupportedError, match="there is no scenario"):
        play("no-such")


class TestRoot:
    """Each run is judged by the checkers, and leaves nothing behind."""

    pytestmark = root

    def test_a_split_holds(self) -> None:
        """A partition of three daemons under load violates nothing. The outcome has a chart."""
        told: list[float] = []
        outcome = play("split-two", nodes=3, minutes=0.08, seed=7, watch=told.append)
        assert outcome.chart is not None
        (cut,) = (mark for mark in outcome.chart.marks if mark.kind == "cut")
        dead = outcome.reached.get("member-dead", 0)

        assert outcome.violations == ()
        assert outcome.allocations > 254  # the whole pool at the end, and a few addresses before
        assert (cut.text, cut.until is not None, dead > 0) == ("split: n1 | n2 n3", True, True)
        assert outcome.chart.samples[-1].opinions == 1
        (partition,) = (phase for phase in outcome.phases if phase.title == "partition")
        assert [side.nodes for side in partition.sides] == [("n1",), ("n2", "n3")]
        assert outcome.allocations - outcome.figures.allocations >= 253
        assert min(outcome.chart.samples[-1].sent_bytes) > 1000
        assert (told == sorted(told), told[-1]) == (True, 1.0)
        assert left(os.getpid()) == []

    @pytest.mark.nightly
    @pytest.mark.timeout(600)
    def test_a_users_cluster_behaves_as_in_virtual_time(self) -> None:
        """The same pods wait on real hosts as in the simulator, give or take one."""
        options = ClusterOptions(
            pool="10.0.0.0/26", pods_per_node=10, turnover=0, sides=(2, 1), growth=(1, 3)
        )
        real = play("split-two", minutes=1, seed=1, options=options)
        virtual = run(Plan(seed=1, scenario="split-two", minutes=1, cluster=options))
        real_side, virtual_side = (outcome.phases[2].sides[1] for outcome in (real, virtual))

        assert real.violations == ()
        assert real.figures.allocations == virtual.figures.allocations == 20
        assert real_side.delayed > 0
        assert real_side.delayed == pytest.approx(virtual_side.delayed, abs=1)

    @pytest.mark.nightly
    def test_a_copied_disk_gives_no_address_twice(self, tmp_path: Path) -> None:
        """The second daemon on a copied disk notices the first one, and allocates no address."""
        setting = two_daemons(tmp_path)
        with Segment() as segment:
            stage = HostStage(setting, segment, lambda _: None)
            try:
                stage.open()
                before = list(stage.journal.checkers.violations)
                cloned_image.play(stage)
            finally:
                stage.close()

        assert before == []
        accused = {violation.checker for violation in stage.journal.checkers.violations}
        assert accused <= {"claim"}, (
            "the pool of this small cluster is used up by then, and nothing is given twice"
        )
        assert left(os.getpid()) == []

    @pytest.mark.nightly
    def test_keys_are_set(self, tmp_path: Path) -> None:
        """Real daemons use the keys that a scenario sets. Packets that they cannot decrypt are counted."""
        old, new = Key(b"an old key......"), Key(b"and a new key...")
        setting = replace(two_daemons(tmp_path), keyring=KeyRing((PLAIN,)))
        with Segment() as segment:
            stage = HostStage(setting, segment, lambda _: None)
            try:
                stage.open()
                for keys in ((PLAIN, old), (old, PLAIN), (old,)):
                    stage.set_keys(stage.names, *keys)
                    stage.run(0.5)
                refused_before = stage.reported(UNDECRYPTABLE_EVENTS)
                stage.set_keys(stage.names[:1], new, old)
                wait_until(lambda: stage.reported(UNDECRYPTABLE_EVENTS) > refused_before)
            finally:
                stage.close()

        assert refused_before == 0
        assert stage.journal.checkers.violations == []

    @pytest.mark.nightly
    def test_nothing_is_left_of_interrupted_runs(self) -> None:
        """An interrupted run cleans up after itself. The next run cleans up after a killed one."""
        with playing() as (killed, orphans):
            killed.kill()
            killed.wait()
            before = left(killed.pid)
            with playing() as (interrupted, daemons):
                assert left(killed.pid) == []
                interrupted.send_signal(signal.SIGINT)
                interrupted.wait(PATIENCE_S)

        assert len(before) == 4  # a switch, two hosts and a directory
        assert left(interrupted.pid) == []
        wait_until(lambda: not any(Path("/proc", str(pid)).exists() for pid in [*orphans, *daemons]))
