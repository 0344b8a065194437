"""Processes are recorded, so that a later command can stop them."""

from __future__ import annotations

import os
import signal
from pathlib import Path

from simulations.testbeds.kubernetes.processes import Records, identify, spawn, wait_for_exit

SLEEP = ["sleep", "60"]


def test_a_recorded_process_is_ended_by_its_id(tmp_path: Path) -> None:
    """New `Records` of the same directory find the process and stop it."""
    Records(tmp_path / "run").add("sleeper", spawn(SLEEP, tmp_path / "log"))
    later = Records(tmp_path / "run")
    pid = later.pid("sleeper")
    assert pid is not None

    later.end(["sleeper"])

    assert identify(pid) is None
    assert [] == later.names()


def test_another_process_with_the_same_id_is_left_alone(tmp_path: Path) -> None:
    """A process with another start time than the recorded one is not stopped."""
    pid = spawn(SLEEP, tmp_path / "log")
    records = Records(tmp_path)
    records.add("sleeper", pid)
    (tmp_path / "sleeper").write_text(f"{pid} 1\n")

    records.end(["sleeper"])

    assert identify(pid) is not None
    os.kill(pid, signal.SIGKILL)
    assert wait_for_exit(pid, 10)


def test_programs_look_for_no_credentials(tmp_path: Path) -> None:
    """A started program gets only a few environment variables, and none with secrets."""
    log = tmp_path / "log"

    assert wait_for_exit(spawn(["env"], log), 10)

    lines = log.read_text().splitlines()
    assert "AWS_EC2_METADATA_DISABLED=true" in lines
    assert {line.partition("=")[0] for line in lines} <= {
        "AWS_EC2_METADATA_DISABLED",
        "GOGC",
        "HOME",
        "KUBEBUILDER_ASSETS",
        "LANG",
        "PATH",
        "PYTHONPATH",
    }
