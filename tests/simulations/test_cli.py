"""The command line as a program, with real runs."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
import pytest

from simulations import scenarios
from simulations.cli import program
from simulations.sources import HOME

pytestmark = pytest.mark.rotates

SMALL = ("run", "--scenario", "idle", "--nodes", "3", "--minutes", "0.1")
"""A run that takes a second."""

NAMES = {
    "seed": int,
    "nodes": int,
    "virtual_seconds": float,
    "wall_seconds": float,
    "events": int,
    "violations": list,
    "trace_hash": str,
    "allocations": int,
    "failures_by_reason": dict,
    "gossip_bytes_per_node_per_second": float,
    "convergence_seconds": dict,
    "ring_runs_max": int,
    "ring_runs_final": int,
}
"""The fields that scripts rely on."""


def ran(*command: str, environ: Mapping[str, str] = os.environ) -> subprocess.CompletedProcess[str]:
    """Runs a command until it ends."""
    return subprocess.run(
        command, cwd=HOME, env=environ, capture_output=True, text=True, check=False, timeout=100
    )


def simulations(*arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs the program `simulations`."""
    return ran(sys.executable, "-m", "simulations", *arguments)


def documents(text: str) -> list[dict[str, Any]]:
    """The array that `--json` writes."""
    found = json.loads(text)
    assert isinstance(found, list)
    return found


@pytest.mark.essential("simulator")
@pytest.mark.slow
def test_a_run_that_holds(tmp_path: Path) -> None:
    """The run exits with status 0 and prints only the summary. Its page loads nothing from elsewhere."""
    page = tmp_path / "run.html"

    outcome = simulations(*SMALL, "--seed", "4", "--html", str(page))

    assert (0, "") == (outcome.returncode, outcome.stderr)
    assert outcome.stdout.startswith("held: idle, seed 4, 3 nodes")
    assert page.read_text().startswith("<!DOCTYPE html>")
    assert "http://" not in page.read_text().replace("http://www.w3.org/", "")


@pytest.mark.slow
def test_json_is_what_scripts_rely_on() -> None:
    """`--json -` writes an array with an object for each run, which has the documented fields."""
    outcome = simulations("run", "--seeds", "4-5", "--json", "-", *SMALL[1:])

    found = documents(outcome.stdout)
    assert 0 == outcome.returncode
    assert [4, 5] == [outcome["seed"] for outcome in found]
    wrong = [name for outcome in found for name, kind in NAMES.items() if not isinstance(outcome[name], kind)]
    assert [] == wrong
    lines = [json.dumps(outcome, sort_keys=True) for outcome in found]
    assert ["[", f"{lines[0]},", lines[1], "]"] == outcome.stdout.splitlines()


@pytest.mark.slow
def test_a_failing_run_prints_what_replays_it(tmp_path: Path) -> None:
    """A failing run exits with 1, and prints a command that replays it with the same violations and hash."""
    (tmp_path / "not_so.py").write_text(
        '"""Claims what is not so."""\n\nNODES = 3\nMINUTES = 0.1\n\n\n'
        "def play(stage):\n    stage.run(stage.seconds)\n    stage.claim('pigs fly', False)\n"
    )
    # Only adds a directory in which scenarios are found.
    code = (
        "import sys; from simulations import scenarios; from simulations.cli import main;"
        f"scenarios.__path__.append({str(tmp_path)!r}); main()"
    )
    file = tmp_path / "first.json"
    arguments = ("run", "--scenario", "not-so", "--seed", "12", "--nodes", "4", "--json", str(file))

    first = ran(sys.executable, "-c", code, *arguments)

    assert 1 == first.returncode, first.stderr
    printed = next(line.strip() for line in first.stdout.splitlines() if line.startswith("  python -m"))
    assert "python -m simulations run --seed 12 --scenario not-so --nodes 4" == printed
    assert "claim: pigs fly" in first.stdout
    again = ran(sys.executable, "-c", code, *shlex.split(printed)[3:], "--json", "-")
    assert 1 == again.returncode
    [one], [other] = documents(file.read_text()), documents(again.stdout)
    assert {**one, "wall_seconds": 0} == {**other, "wall_seconds": 0}


@pytest.mark.slow
def test_without_a_seed_one_is_drawn() -> None:
    """Two runs without a seed have different seeds, and report them."""
    seeds = [documents(simulations(*SMALL, "--json", "-").stdout)[0]["seed"] for _ in range(2)]

    assert seeds[0] != seeds[1]


@pytest.mark.slow
def test_list_names_every_scenario() -> None:
    """`list` prints each scenario's name and description."""
    lines = simulations("list").stdout.splitlines()

    assert [*scenarios.names(), "swarm"] == [line.split()[0] for line in lines]
    assert [] == [line for line in lines if len(line.split()) < 4]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "sentence"),
    [
        (("run", "--seed", "1", "--seeds", "1-2"), "either --seed or --seeds"),
        (("run", "--jobs", "2", "--dask", "tcp://127.0.0.1:1"), "either --jobs or --dask"),
        (("run", "--scenario", "splt-two"), "Did you mean split-two"),
        (("run", "--seed", "x"), "not a valid integer"),
        (("run", "--sed", "1"), "--seed"),
        (("hosts",), "--scenario"),
        (("hosts", "--scenario", "swarm"), "swarm only runs in virtual time"),
        (("lits",), "list"),
    ],
)
def test_what_cannot_be_run_is_one_sentence(arguments: tuple[str, ...], sentence: str) -> None:
    """A command that cannot run exits with status 2, and prints only the reason, on standard error."""
    outcome = simulations(*arguments)

    assert (2, "") == (outcome.returncode, outcome.stdout)
    assert sentence in outcome.stderr
    assert "Traceback" not in outcome.stderr


def test_every_command_has_examples_that_it_understands() -> None:
    """Each command's help ends with examples, and the options in them exist."""
    context = click.Context(program)
    for name in program.list_commands(context):
        command = program.get_command(context, name)
        assert command is not None
        lines = (command.epilog or "").splitlines()[2:]
        options = {opt for param in command.params for opt in param.opts}
        assert lines, name
        for line in lines:
            words = shlex.split(line.partition("|")[0])
            assert ["python", "-m", "simulations", name] == words[:4], line
            assert {word for word in words if word.startswith("--")} <= options, line


@pytest.mark.slow
def test_help_is_quick() -> None:
    """The help loads neither the simulator nor the libraries for tables and clusters."""
    code = (
        "import sys\nfrom simulations.cli import program\n"
        "try:\n    program.main(['run', '--help'])\nexcept SystemExit:\n    pass\n"
        "slow = ('asyncio', 'distributed', 'rich', 'simulations.simulator.run', 'weaveipam.core.node.node')\n"
        "print([name for name in slow if name in sys.modules], file=sys.stderr)"
    )

    assert "[]\n" == ran(sys.executable, "-c", code).stderr
