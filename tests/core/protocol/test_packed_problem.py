"""Findings keep their text in packets, also between this release and the previous one."""

from __future__ import annotations

import pytest

from weaveipam.core.protocol.fields import TEXT_BYTES_MAX, codec_of
from weaveipam.core.protocol.findings import Problem, Reference

CODEC = codec_of(Problem)
FULL = Problem("k", "It is full. Very.", "p", (Reference("c"),), ("Wait. Look.", "Widen it"), ("p",))


def test_a_finding_keeps_its_parts() -> None:
    """No part is split or merged, however many sentences it has."""
    assert CODEC.decode(CODEC.encode(FULL)) == FULL


# COMPAT(0.13.0, running): the remaining tests
def test_the_previous_release_finds_the_text_and_the_advice() -> None:
    """That release reads nine entries, and takes the text before the advice as the summary."""
    text, advice = "It is full. Very. Wait. Look. Widen it", "Wait. Look. Widen it"

    assert CODEC.encode(FULL)[:9] == ("k", text, "p", (("c", ""),), advice, ("p",), (), (), ())


def test_long_steps_are_not_sent_as_advice() -> None:
    """The previous release would reject the packet."""
    problem = Problem("k", "It is full.", steps=("é" * TEXT_BYTES_MAX,))

    assert CODEC.encode(problem)[4] is None
    assert CODEC.decode(CODEC.encode(problem)) == problem


@pytest.mark.parametrize(
    ("advice", "summary", "steps"),
    [(None, "A. B. C", ()), ("", "A. B. C", ()), ("B. C", "A.", ("B. C",))],
)
def test_no_text_of_the_previous_release_is_lost(
    advice: str | None, summary: str, steps: tuple[str, ...]
) -> None:
    """Its advice becomes one step, and the rest becomes the summary."""
    problem = CODEC.decode(("k", "A. B. C", "", (), advice, (), (), (), ()))

    assert (problem.summary, problem.steps, problem.detail) == (summary, steps, "A. B. C")
