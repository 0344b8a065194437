"""Running plans and deriving the exit status, with runs whose results are known."""

from __future__ import annotations

import json
import operator
import os
import re
import signal
import subprocess
import sys
from dataclasses import fields
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from simulations.simulator.outcome import Outcome
from simulations.simulator.plan import Plan
from simulations.simulator.session import CHARTS_MAX, SessionOptions, conclude, run_session, write_json
from simulations.sources import HOME
from simulations.testbeds.waiting import wait_until

DOUBLES = Path(__file__).parents[1]


def plans(*seeds: int) -> list[Plan]:
    """A plan for each seed."""
    return [Plan(seed=seed) for seed in seeds]


def objects(file: Path) -> list[dict[str, Any]]:
    """The array in a JSON file."""
    found = json.loads(file.read_text())
    assert isinstance(found, list)
    return found


def processes_of(group: int) -> list[int]:
    """The IDs of all processes in a group."""
    found = []
    for directory in Path("/proc").glob("[0-9]*"):
        try:
            fields = (directory / "stat").read_text().rpartition(")")[2].split()
        except OSError:
            continue  # the process has ended
        if int(fields[2]) == group and fields[0] != "Z":
            found.append(int(directory.name))
    return found


def test_held(doubles: ModuleType, capsys: pytest.CaptureFixture[str]) -> None:
    """If a run holds, the first line reports that, and the exit status is 0."""
    assert 0 == run_session(plans(1), doubles.hold, SessionOptions())

    said, progress = capsys.readouterr()
    assert said.startswith("held: swarm, seed 1, 9 nodes")
    assert "" == progress


def test_violated(doubles: ModuleType, capsys: pytest.CaptureFixture[str]) -> None:
    """A failed run prints its seed, command, violation and preceding events, and the exit status is 1."""
    assert 1 == run_session(plans(5), doubles.fifth_fails, SessionOptions())

    said = capsys.readouterr().out
    assert "seed 5 failed, commit " in said
    assert "  python -m simulations run --seed 5\n" in said
    assert "uniqueness: 10.0.0.1 was given twice" in said
    assert "1.0 n1 crash" in said


def test_json_leaves_standard_output_alone(doubles: ModuleType, capsys: pytest.CaptureFixture[str]) -> None:
    """With `-`, standard output has only the JSON array. The text for people is on standard error."""
    assert 1 == run_session(plans(5), doubles.fifth_fails, SessionOptions(json_file="-"))

    said, told = capsys.readouterr()
    [document] = json.loads(said)
    assert (5, "hash-5") == (document["seed"], document["trace_hash"])
    assert "chart" not in document
    assert "FAILED by uniqueness" in told


@pytest.mark.slow
def test_many(doubles: ModuleType, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """
    The summary counts the runs.

    The JSON file is sorted by seed. One failure is enough for exit status 1.
    """
    file = tmp_path / "runs.json"

    assert 1 == run_session(
        plans(*range(4, 12)), doubles.fifth_fails, SessionOptions(json_file=str(file), jobs=2)
    )

    assert list(range(4, 12)) == [outcome["seed"] for outcome in objects(file)]
    assert capsys.readouterr().out.startswith("FAILED: 2 of 8 runs")


@pytest.mark.slow
def test_stop_at_first(doubles: ModuleType, tmp_path: Path) -> None:
    """After the first failure, no other run starts."""
    file = tmp_path / "runs.json"
    wishes = SessionOptions(json_file=str(file), jobs=1, stop_at_first=True)

    assert 1 == run_session(plans(*range(1, 100)), doubles.fifth_fails, wishes)

    assert [1, 2, 3, 4, 5] == [outcome["seed"] for outcome in objects(file)]


@pytest.mark.slow
def test_a_page_draws_many_runs(doubles: ModuleType, tmp_path: Path) -> None:
    """The page has all seeds, but only a limited number of charts."""
    file = tmp_path / "runs.html"
    seeds = range(1, CHARTS_MAX + 10)

    assert 1 == run_session(plans(*seeds), doubles.fifth_fails, SessionOptions(html_file=str(file), jobs=2))

    page = file.read_text()
    assert page.startswith("<!DOCTYPE html>")
    assert [] == [seed for seed in seeds if f">{seed}<" not in page]


def test_shrink_ends_in_a_command(doubles: ModuleType, capsys: pytest.CaptureFixture[str]) -> None:
    """Shrinking ends with the command of the smallest run, and keeps the exit status of the first run."""
    wishes = SessionOptions(shrink=True, faults=doubles.FAULTS)

    assert 1 == run_session(plans(1), doubles.needs_much, wishes)

    last = capsys.readouterr().out.splitlines()[-1]
    assert "  python -m simulations run --seed 1 --nodes 3 --minutes 0.2 --faults crash,loss" == last


def test_nothing_to_shrink(doubles: ModuleType, capsys: pytest.CaptureFixture[str]) -> None:
    """A run that held is not shrunk."""
    assert 0 == run_session(plans(1), doubles.hold, SessionOptions(shrink=True, faults=doubles.FAULTS))

    assert "smallest" not in capsys.readouterr().out


def test_one_made_elsewhere(doubles: ModuleType, tmp_path: Path) -> None:
    """The outcome of another program's run is reported like that of a simulated run."""
    file = tmp_path / "run.json"
    outcome: Outcome = doubles.fifth_fails(Plan(seed=5))

    assert 1 == conclude(outcome, SessionOptions(json_file=str(file)))
    assert 0 == conclude(doubles.hold(Plan(seed=5)), SessionOptions())

    assert [5] == [outcome["seed"] for outcome in objects(file)]


def test_every_field_is_documented() -> None:
    """The table in the reference has each field of a run exactly once."""
    text = (Path(__file__).parents[3] / "docs" / "simulator.md").read_text()
    rows = re.findall(r"^\| (`\w+`(?:, `\w+`)*) \|", text.partition("## JSON")[2], re.MULTILINE)

    assert sorted({field.name for field in fields(Outcome)} - {"chart"}) == sorted(
        name.strip("`") for row in rows for name in row.split(", ")
    )


def test_no_runs_are_an_empty_array(tmp_path: Path) -> None:
    """Without any run, the JSON file has an empty array."""
    file = tmp_path / "none.json"

    write_json([], str(file))

    assert [] == objects(file)


@pytest.mark.slow
@pytest.mark.parametrize(("seeds", "begun"), [("2, 3", 2), ("1, 2, 3", 2), ("2", 1)])
def test_interrupted(tmp_path: Path, seeds: str, begun: int) -> None:
    """Ctrl-C ends all processes at once. Finished runs are reported and written."""
    code = (
        "import signal\n"
        "import doubles\n"
        "from simulations.simulator.plan import Plan\n"
        "from simulations.simulator.session import SessionOptions, run_session\n"
        "if __name__ == '__main__':\n"
        # Shells start background processes with interrupts ignored, and child processes inherit that.
        "    signal.signal(signal.SIGINT, signal.default_int_handler)\n"
        f"    plans = [Plan(seed=seed) for seed in ({seeds},)]\n"
        "    options = SessionOptions(json_file='runs.json', jobs=2)\n"
        "    raise SystemExit(run_session(plans, doubles.slowly, options))\n"
    )
    program, marks = tmp_path / "program.py", tmp_path / "marks"
    program.write_text(code)
    marks.mkdir()
    path = os.pathsep.join((os.fspath(DOUBLES), os.fspath(HOME)))
    with subprocess.Popen(
        [sys.executable, program],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": path, "DOUBLES": os.fspath(marks)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        wait_until(lambda: len(list(marks.iterdir())) >= begun, "the runs begin", pause_s=0.02)
        os.killpg(process.pid, signal.SIGINT)  # as a terminal does
        said, told = process.communicate(timeout=20)

    assert 130 == process.returncode, told
    assert "Traceback" not in said + told
    assert f"interrupted: {seeds.count('1')} of " in told
    assert ("held: 1 run" in said) == ("1" in seeds)
    assert [1] * seeds.count("1") == [outcome["seed"] for outcome in objects(tmp_path / "runs.json")]
    # The forkserver exits after its parent.
    wait_until(lambda: processes_of(process.pid), accept=operator.not_, timeout_s=30)
