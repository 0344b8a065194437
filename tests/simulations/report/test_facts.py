"""The textual part of a run's report."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from simulations.report.facts import (
    render_checks,
    render_command,
    render_counts,
    render_details,
    render_key_figures,
    render_last_events,
    render_origin,
    render_rare_states,
    render_verdict,
    render_violations,
)
from simulations.simulator.outcome import Outcome, Violation


def test_the_verdict_counts() -> None:
    """The verdict says that all invariants held, or how many violations there are."""
    assert "all invariants held" in render_verdict(0)
    assert "1 violation<" in render_verdict(1)
    assert "2,000 violations" in render_verdict(2000)


def test_states_that_never_came_about_are_shown_as_such() -> None:
    """States that never occurred come last. The sentence above the list counts both kinds."""
    shown = render_rare_states({"b": 3, "never seen": 0, "a": 1})
    assert "2 of 3 were reached" in shown
    assert shown.index(">a<") < shown.index(">b<") < shown.index("never seen")
    assert "once" in shown
    assert "3 times" in shown
    assert shown.count('class="never"') == 1
    assert "5 in 2 runs" in render_rare_states({"a": 5}, {"a": 2})


def test_every_violation_has_its_row() -> None:
    """Each row has the number, time, checker and description of a violation. There is no limit."""
    many = [Violation(f"checker-{number}", number / 10, f"Sentence {number}.") for number in range(2000)]
    shown = render_violations(many)
    assert shown is not None
    assert all(f"<td>Sentence {number}.</td>" in shown for number in range(2000))
    assert shown.count("<tr>") == 2001
    assert render_violations([]) is None


def test_reasons_go_from_the_commonest() -> None:
    """The most frequent reasons come first. Equally frequent ones are sorted by name."""
    shown = render_counts({"rare": 1, "often": 9, "also-rare": 1})
    assert shown.index("often") < shown.index("also-rare") < shown.index(">rare")
    assert "No request was rejected" in render_counts({"exhausted": 0})


def test_all_facts_are_there(make_outcome: Callable[..., Outcome]) -> None:
    """The report has the faults, their strengths, unavailable features, command, commit and numbers."""
    run = make_outcome()
    assert "each machine every 40 s" in render_details(run)
    assert "netem is not in this kernel" in render_checks(run)
    assert "python -m simulations run --seed 17" in str(render_command(run.replay))
    assert run.commit in render_origin(run)
    assert run.trace_hash in render_origin(run)
    for shown in ("1.42 s", "48,211 events", "60 s", "612 B/s"):
        assert shown in render_key_figures(run)


def test_what_is_not_there_is_not_shown(make_outcome: Callable[..., Outcome]) -> None:
    """Missing facts are left out, or replaced by a sentence."""
    bare = replace(
        make_outcome(), faults={}, unavailable=(), convergence_seconds={}, wall_seconds=0.0, commit=""
    )
    assert render_command("") is None
    assert render_last_events(()) is None
    assert "The seed chose nothing" in render_details(bare)
    assert "Not supported" not in render_checks(bare)
    assert "the daemons always agreed" in render_key_figures(bare)
    assert "unknown" in render_origin(bare)
    assert "last 2 events" in str(render_last_events(("a", "b")))
