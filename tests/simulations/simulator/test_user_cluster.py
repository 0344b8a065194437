"""Users describe their own cluster with options, and their own scenario in a file."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from simulations import scenarios
from simulations.cli import program
from simulations.scenarios import split_two
from simulations.simulator.plan import ClusterOptions, Plan
from simulations.simulator.run import run

pytestmark = pytest.mark.computes

PARTITIONS = [name for name in scenarios.names() if scenarios.takes_cluster(scenarios.load(name))]


def invoke(arguments: str) -> Result:
    """Runs the program in this process."""
    return CliRunner().invoke(program, shlex.split(arguments), catch_exceptions=False)


def document(arguments: str) -> dict[str, Any]:
    """The JSON of one run that holds."""
    result = invoke(f"{arguments} --json -")
    assert result.exit_code == 0, result.output
    return dict(*json.loads(result.stdout))


@pytest.mark.parametrize("command", ["run", "hosts"])
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("idle --pool 10.0.0.0/22", "--pool needs a partition scenario"),
        ("swarm --turnover 0", "--turnover needs a partition scenario"),
        ("split-two --pods-per-node 60", "need 360 addresses, but the pool 10.32.0.0/24 has 253"),
        ("split-two --pool 10.0.0.1/22", "has host bits set"),
        ("split-two --sides 8,4 --nodes 10", "adds up to 12 nodes"),
        ("split-two --sides 4", "--sides needs 2 numbers"),
        ("split-two --sides 4,0", "0 is not in the range"),
        ("split-three --nodes 2 --growth 2", "at least 3 nodes"),
        ("minority-of-one --sides 8,4", "chooses its own sides"),
        ("split-two --growth 1,2,3", "has 3 factors"),
        ("split-two --growth nan", "not a number"),
        ("split-two --growth 1000", "exceed the simulator's limit"),
        ("split-two --partition-minutes 10 --minutes 5", "does not fit"),
    ],
)
def test_an_option_that_cannot_be_obeyed_is_rejected(command: str, arguments: str, message: str) -> None:
    """The error names the cause before anything runs."""
    result = invoke(f"{command} --scenario {arguments}")

    assert result.exit_code == 2
    assert message in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("name", PARTITIONS)
def test_each_partition_scenario_takes_a_cluster(name: str) -> None:
    """The partition has the requested length, and the pods grow as requested."""
    options = ClusterOptions(
        pool="10.0.0.0/27", pods_per_node=2, turnover=0, growth=(2,), partition_minutes=0.4
    )

    outcome = run(Plan(seed=1, scenario=name, nodes=3, minutes=1, cluster=options))

    formation, before, *during, final = outcome.phases
    assert outcome.held, outcome.violations
    assert "production timings" in outcome.cluster
    assert (formation.sides[0].served, outcome.figures.allocations) == (6, 6)
    assert (before.seconds, final.at - before.at) == pytest.approx((12, 60))
    cut_s = sum(phase.seconds for phase in during if len(phase.sides) > 1)
    assert cut_s == pytest.approx(12 if name == "flapping-link" else 24)


@pytest.mark.slow
def test_the_replay_command_has_the_options() -> None:
    """It repeats the run, here with an IPv6 pool and pods that shrink."""
    options = "--pool FD00::/64 --sides '1, 1' --pods-per-node 4 --turnover 50% --growth 0.5 --minutes 0.5"
    first = document(f"run --seed 1 --scenario split-two {options}")

    again = document(first["replay"].removeprefix("python -m simulations"))

    assert again["trace_hash"] == first["trace_hash"]
    assert again["cluster"] == first["cluster"]


@pytest.mark.slow
def test_a_scenario_runs_from_a_file(tmp_path: Path) -> None:
    """A copy of a built-in scenario, saved as on Windows, gives the same run as the original."""
    file = tmp_path / "my scenarios" / "split_two.py"
    file.parent.mkdir()
    file.write_text(Path(split_two.__file__).read_text(), encoding="utf-8-sig", newline="\r\n")
    small = "run --seed 1 --nodes 2 --minutes 0.1 --scenario"

    assert document(f"{small} '{file}'")["trace_hash"] == document(f"{small} split-two")["trace_hash"]


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (None, "No such file"),
        ("def play(", "SyntaxError"),
        ("\nimport missing", "line 2: ModuleNotFoundError"),
        ("NODES = 3", "must define the function play"),
        ("play = print\nNODES = 3", "positive MINUTES"),
        ("play = print\nNODES = MINUTES = 3\nPOOL = 'ten'", "the pool 'ten' is invalid"),
    ],
)
def test_an_invalid_file_is_rejected(tmp_path: Path, source: str | None, message: str) -> None:
    """The error says what is wrong with the file."""
    if source is not None:
        (tmp_path / "mine.py").write_text(source)

    result = invoke(f"run --scenario {tmp_path}/mine.py")

    assert result.exit_code == 2
    assert message in result.stderr
