"""Formats the summary of one or more runs: the verdict, the key figures, and how to reproduce a failure."""

from __future__ import annotations

import shutil
import textwrap
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import zip_longest

from simulations.report import story
from simulations.report.formatting import count, duration, moment, noun, size
from simulations.simulator.outcome import Outcome, Phase

FULL_FAILURES_MAX = 1
"""The number of failed runs that are printed in full. The others get one line each."""

VIOLATIONS_MAX = 10
"""The most violations that are printed for one run. The JSON output has all of them."""

PHASES_MAX = 24
"""The most phases that are printed. The JSON output and the HTML report have all of them."""

_TITLE_COLUMNS = 30
_LABEL_COLUMNS = 15
_COLUMNS_MIN, _COLUMNS_MAX = 60, 110


def summarize_run(outcome: Outcome) -> list[str]:
    """Returns the summary lines for one run. If it failed, they include those of `describe_failure`."""
    head = f"{outcome.scenario}, seed {outcome.seed}, {noun(outcome.nodes, 'node')}"
    took = f"{duration(outcome.virtual_seconds)} in {duration(outcome.wall_seconds)}"
    lines = [f"{_verdict(outcome)}: {head}, {took}, {noun(outcome.events, 'event')}"]
    lines += _row("cluster", outcome.cluster)
    lines += _row("pods", story.describe_clients(outcome))
    lines += _row("headroom", story.describe_headroom([outcome]))
    lines += _phase_table(outcome.phases)
    lines += _row("healing", story.describe_healing(outcome.phases))
    for result, label in (("violated", "violated"), ("held", "checked"), ("not checked", "not checked")):
        texts = [guarantee.text for guarantee in outcome.guarantees if guarantee.result == result]
        lines += [line for number, text in enumerate(texts) for line in _row("" if number else label, text)]
    for sentence in outcome.unavailable:
        lines += _row("not done", sentence)
    figures = outcome.figures
    lines += _row("allocations", _format_allocations(figures.allocations, figures.failures_by_reason))
    lines += _row("gossip", f"{size(figures.gossip_bytes_per_node_per_second)}/s per node")
    convergence = [f"{name} {duration(taken_s)}" for name, taken_s in figures.convergence_seconds.items()]
    lines += _row("convergence", ", ".join(convergence) or ("no disagreement seen" if outcome.phases else ""))
    lines += _row(
        "ring", f"{_format_runs(figures.ring_runs_max)} at most, {count(outcome.ring_runs_final)} at the end"
    )
    choices = "; ".join(f"{name} {strength}".strip() for name, strength in outcome.faults.items())
    details = [*_row("drawn", choices), *_reached_row(outcome.reached), *_row("trace", outcome.trace_hash)]
    lines += ["", "for developers:", *details] if details else []
    return lines if outcome.held else [*lines, "", *describe_failure(outcome)]


def summarize_runs(outcomes: Sequence[Outcome], wall_s: float) -> list[str]:
    """
    Returns the summary lines for several runs: the verdict, the totals and the failures.

    Args:
        outcomes: The outcomes of the runs. There must be at least one.
        wall_s: The wall-clock time that all runs took together.
    """
    failures = [outcome for outcome in outcomes if not outcome.held]
    if failures:
        verdict = f"FAILED: {count(len(failures))} of {noun(len(outcomes), 'run')}"
    else:
        verdict = f"held: {noun(len(outcomes), 'run')}"
    virtual = duration(sum(outcome.virtual_seconds for outcome in outcomes))
    events = noun(sum(outcome.events for outcome in outcomes), "event")
    lines = [f"{verdict}, {virtual} in {duration(wall_s)}, {events}"]
    lines += _row("pods", story.describe_clients_of_all(outcomes))
    lines += _row("headroom", story.describe_headroom(outcomes))
    lines += _row("healing", story.describe_healing(phase for each in outcomes for phase in each.phases))
    figures = [outcome.figures for outcome in outcomes]
    refused = _sums(each.failures_by_reason for each in figures)
    lines += _row("allocations", _format_allocations(sum(each.allocations for each in figures), refused))
    slowest = [each.convergence_seconds["max"] for each in figures if "max" in each.convergence_seconds]
    lines += _row("convergence", f"{duration(max(slowest))} at most" if slowest else "")
    lines += _row("ring", f"{_format_runs(max(each.ring_runs_max for each in figures))} at most")
    choices = Counter(name for outcome in outcomes for name in outcome.faults)
    lines += _row("drawn", ", ".join(f"{name} {count(runs)}" for name, runs in sorted(choices.items())))
    reached = _sums(outcome.reached for outcome in outcomes)
    lines += _reached_row(reached) + _never_reached_row(reached)
    lines += _row(
        "failed by",
        ", ".join(f"{name} {count(runs)}" for name, runs in _failures_by_checker(failures).items()),
    )
    for failure in failures[:FULL_FAILURES_MAX]:
        lines += ["", *describe_failure(failure)]
    if failures[FULL_FAILURES_MAX:]:
        lines += ["", "also failed:"]
        lines += [
            f"  {failure.replay}  # {failure.violations[0].checker}"
            for failure in failures[FULL_FAILURES_MAX:]
        ]
    return lines


def describe_failure(outcome: Outcome) -> list[str]:
    """Returns the lines that describe a failure: the replay command, the violations and the last events."""
    lines = [f"seed {outcome.seed} failed, commit {outcome.commit or 'unknown'}; to replay it:", ""]
    lines += [f"  {outcome.replay}", "", "violations:"]
    for violation in outcome.violations[:VIOLATIONS_MAX]:
        lines.append(f"  {moment(violation.at)}  {violation.checker}: {violation.text}")
    if len(outcome.violations) > VIOLATIONS_MAX:
        lines.append(f"  and {count(len(outcome.violations) - VIOLATIONS_MAX)} more")
    if outcome.tail:
        lines += ["", "the last events before the first violation:", *(f"  {line}" for line in outcome.tail)]
    return lines


def _phase_table(phases: Sequence[Phase]) -> list[str]:
    """Returns the table of the phases and their sides, between empty lines."""
    if not phases:
        return []
    omitted = len(phases) - PHASES_MAX
    rows: list[Sequence[str]] = [story.COLUMNS]
    for phase in [*phases[: PHASES_MAX - 1], phases[-1]] if omitted > 0 else phases:
        titles = textwrap.wrap(phase.title, _TITLE_COLUMNS, break_on_hyphens=False, max_lines=3)
        cells = (row[1:] for row in story.phase_rows(phase))
        rows += ((title, *rest) for title, rest in zip_longest(titles, cells, fillvalue=""))
    widths = [max(map(len, column)) for column in zip_longest(*rows, fillvalue="")]
    formats = [
        f"{'<' if name in story.TEXT_COLUMNS else '>'}{n}"
        for name, n in zip(story.COLUMNS, widths, strict=True)
    ]
    lines = [f"  {'  '.join(map(format, row, formats))}".rstrip() for row in rows]
    if omitted > 0:
        lines.insert(-1, f"  ({noun(omitted, 'more phase')}; see --html or --json)")
    if story.has_expected_refusals(phases):
        lines.append(f"  {story.FINAL_CHECK}")
    return ["", *lines, ""]


def _verdict(outcome: Outcome) -> str:
    return "held" if outcome.held else f"FAILED by {outcome.violations[0].checker}"


def _format_allocations(allocations: int, failures: Mapping[str, int]) -> str:
    reasons = ", ".join(f"{reason} {count(times)}" for reason, times in sorted(failures.items()) if times)
    refused = sum(failures.values())
    return f"{count(allocations)}, {count(refused)} refused" + (f" ({reasons})" if reasons else "")


def _format_runs(number: int) -> str:
    """Formats the size of a ring, whose contiguous ranges are also called runs."""
    return noun(number, "run")


def _reached_row(reached: Mapping[str, int]) -> list[str]:
    """Returns the row that lists the rare situations that were reached, with their counts."""
    entries = [f"{name} {count(times)}" for name, times in sorted(reached.items()) if times]
    return _row(
        "reached", f"{len(entries)} of {len(reached)}: {', '.join(entries) or 'none'}" if reached else ""
    )


def _never_reached_row(reached: Mapping[str, int]) -> list[str]:
    never = [name for name, times in sorted(reached.items()) if not times]
    warning = ", ".join(never) + " - these seeds prove nothing about them"
    return _row("never reached", warning if never else "")


def _sums(counts: Iterable[Mapping[str, int]]) -> dict[str, int]:
    """Returns the sum of the counts for each name. Unlike the addition of `Counter`s, it keeps zeros."""
    sums: dict[str, int] = {}
    for counter in counts:
        for name, number in counter.items():
            sums[name] = sums.get(name, 0) + number
    return sums


def _failures_by_checker(failures: Sequence[Outcome]) -> dict[str, int]:
    """Returns the number of runs in which each checker was the first to fail, in descending order."""
    return dict(Counter(failure.violations[0].checker for failure in failures).most_common())


def _row(label: str, text: str) -> list[str]:
    """Returns a label and its text, wrapped to the terminal width, or no lines if the text is empty."""
    if not text:
        return []
    columns = min(max(shutil.get_terminal_size().columns, _COLUMNS_MIN), _COLUMNS_MAX)
    indent = " " * (2 + _LABEL_COLUMNS)
    return textwrap.wrap(
        text,
        columns,
        initial_indent=f"  {label:<{_LABEL_COLUMNS}}",
        subsequent_indent=indent,
        break_on_hyphens=False,
        break_long_words=False,
    )
