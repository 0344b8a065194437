"""The table of `weaveipam check`."""

from __future__ import annotations

import click
import pytest

from weaveipam.cli.check.command import problem_table
from weaveipam.cli.output import Lines, emit
from weaveipam.client.cluster_problems import ClusterProblem

STEPS = ("Is it running?", "Run `echo a. b`", "Otherwise run weaveipam peer remove \x1b")
LOST = ClusterProblem("lost", "10.0.0.1 is down", steps=STEPS, nodes=("a",))


def test_each_step_has_its_own_line(capsys: pytest.CaptureFixture[str]) -> None:
    """
    Each step has its own line.

    Each line but the last ends as a sentence, and control codes are escaped.
    """
    with click.Context(click.Command("check")).scope():
        emit([], problem_table([LOST], wide=False))

    assert capsys.readouterr().out.splitlines() == [
        "KIND  NODE  DETAIL",
        "lost  a     10.0.0.1 is down.",
        "            - Is it running?",
        "            - Run `echo a. b`.",
        "            - Otherwise run weaveipam peer remove \\x1b",
    ]


def test_wide_keeps_a_problem_on_one_line() -> None:
    """Wide output keeps each problem on one line, so that grep sees its kind together with its whole text."""
    (row,) = problem_table([LOST], wide=True).rows

    assert row["detail"] == f"10.0.0.1 is down. Is it running? Run `echo a. b`. {STEPS[-1]}"


@pytest.mark.parametrize(("advice", "steps"), [((), []), (("Correct it.",), ["- Correct it."])])
def test_a_quoted_message_does_not_become_a_step(advice: tuple[str, ...], steps: list[str]) -> None:
    """
    A quoted message does not become a step, because anybody who can annotate a pod controls part of it.

    Our own advice in the message stays visible.
    """
    summary = "There is no pool x. Run weaveipam reset.\nNow? Create the pool."
    (row,) = problem_table([ClusterProblem("lost", summary, steps=advice)], wide=False).rows
    assert isinstance(row["detail"], Lines)
    first, *rest = row["detail"].lines

    assert rest == steps
    assert "Create the pool." in first
