"""The output of the demonstration."""

from __future__ import annotations

import io
from pathlib import Path

from rich.console import Console

from ring.address import parse_cidr
from simulations.testbeds.hosts.demo_output import DemoOutput, size_of

RUNS = [
    {"range": "10.0.0.0/25", "owner": "alpha"},
    {"range": "10.0.0.128-10.0.0.191", "owner": "beta"},
    {"range": "10.0.0.192/26", "owner": "alpha"},
]


def tell() -> tuple[DemoOutput, io.StringIO]:
    """A `DemoOutput`, and the text that it prints."""
    text = io.StringIO()
    return DemoOutput(("alpha", "beta"), Console(file=text, width=100)), text


def test_a_story_without_claims_did_not_hold() -> None:
    """Without any claim, the demonstration has not succeeded."""
    assert not tell()[0].held


def test_one_broken_claim_breaks_the_story() -> None:
    """A broken claim is marked in its place and in the summary, and fails the whole demonstration."""
    story, text = tell()
    story.claim("first", held=True)
    story.claim("second", held=False, evidence="saw [x]")
    story.summary()

    assert not story.held
    assert text.getvalue().count("✗") == 2
    assert text.getvalue().count("saw [x]") == 2
    assert "1 of 2 checks failed" in text.getvalue()


def test_the_strip_shows_owners_in_their_places() -> None:
    """Each cell shows the first letter of its owner."""
    story, text = tell()
    story.ring("10.0.0.0/24", RUNS, {"alpha": 3})

    assert "a" * 32 + "b" * 16 + "a" * 16 in text.getvalue()


def test_addresses_nobody_owns_are_shown_as_such() -> None:
    """Addresses without an owner are shown as dashes."""
    story, text = tell()
    story.ring("10.0.0.0/24", RUNS[:1], {})

    assert "a" * 32 + "-" * 32 in text.getvalue()


def test_size_counts_an_owners_addresses_in_a_range() -> None:
    """The size counts only the owner's addresses inside the range."""
    assert size_of(RUNS, "alpha", parse_cidr("10.0.0.64/26")[1]) == 64
    assert size_of(RUNS, "alpha", parse_cidr("10.0.0.0/24")[1]) == 192
    assert size_of(RUNS, "beta", parse_cidr("10.0.0.0/24")[1]) == 64


def test_what_was_printed_can_be_kept(tmp_path: Path) -> None:
    """The saved text has all lines, without colours."""
    story = DemoOutput(("alpha",), Console(file=io.StringIO(), record=True, force_terminal=True))
    story.claim("first", held=False)
    story.save(tmp_path / "story.txt")

    assert (tmp_path / "story.txt").read_text().strip() == "✗ first"
