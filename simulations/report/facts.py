"""
Renders the textual parts of a run's report: verdict, phases, key figures, violations and rare states.

A *rare state* is an unusual situation, such as a crash during a disk commit, whose occurrences the simulator
counts to show what a run has exercised. The simulator calls them landmarks.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from simulations.report import story
from simulations.report.formatting import count, duration, moment, noun, number, size, times
from simulations.report.markup import Markup, el, many
from simulations.simulator.outcome import Outcome, Phase, Violation


def render_verdict(violations: int, held: str = "all invariants held") -> Markup:
    """Renders a badge with the number of violations, or with the text `held` if there are none."""
    text = noun(violations, "violation") if violations else held
    return el("span", text, class_="verdict bad" if violations else "verdict good")


def render_key_figures(outcome: Outcome) -> Markup:
    """Renders the key figures of a run as tiles."""
    refusals = sum(outcome.figures.failures_by_reason.values())
    convergence = outcome.figures.convergence_seconds
    speed = outcome.virtual_seconds / outcome.wall_seconds if outcome.wall_seconds > 0 else 0.0
    figures: list[tuple[str, str, str]] = [
        ("nodes", count(outcome.nodes), ""),
        ("virtual time", duration(outcome.virtual_seconds), f"{count(outcome.events)} events"),
        ("wall time", duration(outcome.wall_seconds), f"{number(speed)} times real time" if speed else ""),
        ("allocations", count(outcome.figures.allocations), f"{count(refusals)} refused"),
        (
            "convergence, p99",
            duration(convergence["p99"]) if "p99" in convergence else "none",
            f"p50 {duration(convergence['p50'])}, max {duration(convergence['max'])}"
            if {"p50", "max"} <= convergence.keys()
            else "the daemons always agreed",
        ),
        (
            "ring runs, max",
            count(outcome.figures.ring_runs_max),
            f"{count(outcome.ring_runs_final)} at the end",
        ),
        ("gossip", f"{size(outcome.figures.gossip_bytes_per_node_per_second)}/s", "per node"),
    ]
    return render_tiles(figures)


def render_tiles(figures: Iterable[tuple[str, str, str]]) -> Markup:
    """Renders a row of tiles, each given as a name, a value and a remark that may be empty."""
    return el(
        "dl",
        many(
            el("div", el("dt", name), el("dd", value), el("dd", remark, class_="remark") if remark else None)
            for name, value, remark in figures
        ),
        class_="tiles",
    )


def render_command(text: str) -> Markup | None:
    """Renders a command with a button that copies it. Returns None if `text` is empty."""
    if not text:
        return None
    return el(
        "div",
        el("code", text),
        el("button", "Copy", type="button", class_="copy", aria_label="Copy the command"),
        class_="command",
    )


def render_origin(outcome: Outcome) -> Markup:
    """Renders a line with the commit and the trace hash that identify the run."""
    items = [("commit", outcome.commit or "unknown")]
    if outcome.trace_hash:
        items.append(("trace", outcome.trace_hash))
    return el("p", many(el("span", f"{name} ", el("code", text)) for name, text in items), class_="origin")


def render_violations(violations: Sequence[Violation]) -> Markup | None:
    """Renders a table of the violations in the order of their detection. Returns None if there are none."""
    if not violations:
        return None
    rows = many(
        el(
            "tr",
            el("td", number_, class_="num"),
            el("td", moment(violation.at), class_="num"),
            el("td", el("code", violation.checker)),
            el("td", violation.text),
        )
        for number_, violation in enumerate(violations, 1)
    )
    return el(
        "div",
        el("h3", noun(len(violations), "violation")),
        el("div", _render_table(("#", "time", "checker", "what"), rows), class_="scroll"),
        class_="violations",
    )


def render_last_events(lines: Sequence[str]) -> Markup | None:
    """Renders the last events before the first violation. Returns None if there are none."""
    if not lines:
        return None
    return el(
        "details",
        el("summary", f"The last {noun(len(lines), 'event')} before the first violation"),
        el("pre", "\n".join(lines), tabindex=0),
        open="",
    )


def render_story(outcome: Outcome) -> Markup:
    """Renders the sentences that say what the run meant for the pods, and on which cluster."""
    sentences = story.describe_clients(outcome), story.describe_headroom([outcome])
    text = " ".join(filter(None, (*sentences, story.describe_healing(outcome.phases))))
    cluster = f"{noun(outcome.nodes, 'node')}; {outcome.cluster}."
    return many(
        [
            el("p", text, class_="story") if text else None,
            el("p", cluster, class_="note") if outcome.cluster else None,
        ]
    )


def render_phases(phases: Sequence[Phase]) -> Markup | None:
    """Renders the table of the phases and their sides. Returns None if there are none."""
    if not phases:
        return None
    classes = [None if name in story.TEXT_COLUMNS else "num" for name in story.COLUMNS]

    def cells(tag: str, texts: Sequence[str]) -> Markup:
        return many(el(tag, text, class_=kind) for text, kind in zip(texts, classes, strict=True))

    rows = (el("tr", cells("td", row), class_=each.part) for each in phases for row in story.phase_rows(each))
    table = el("table", el("thead", el("tr", cells("th", story.COLUMNS))), el("tbody", many(rows)))
    note = el("p", story.FINAL_CHECK, class_="note") if story.has_expected_refusals(phases) else None
    return many(
        [el("h3", "Requests in each phase"), el("div", table, class_="scroll tall phases", tabindex=0), note]
    )


def render_checks(outcome: Outcome) -> Markup:
    """Renders the guarantees, the rejection reasons and the machine's limitations side by side."""
    guarantees = [(each.text, each.result) for each in outcome.guarantees]
    columns = [
        el("div", el("h3", "Guarantees"), _render_pairs(guarantees, "None were checked.")),
        el("div", el("h3", "Refusals"), render_counts(outcome.figures.failures_by_reason)),
    ]
    missing = many(el("li", sentence) for sentence in outcome.unavailable)
    if missing:
        columns.append(el("div", el("h3", "Not supported on this machine"), el("ul", missing)))
    return el("div", many(columns), class_="columns")


def render_details(outcome: Outcome) -> Markup:
    """Renders the seed's choices and the rare states of one run, folded away."""
    choices = _render_pairs(sorted(outcome.faults.items()), "The seed chose nothing.")
    return fold_for_developers(choices, render_rare_states(outcome.reached))


def fold_for_developers(choices: Markup | None, states: Markup) -> Markup:
    """Renders a closed section with the random choices, if there are any, and the rare states."""
    return el(
        "details",
        el("summary", "For developers: random choices and coverage"),
        choices and el("div", el("h3", "Random choices"), choices),
        el("div", el("h3", "Rare states reached"), states, class_="wide"),
        class_="developers",
    )


def render_rare_states(states: Mapping[str, int], runs: Mapping[str, int] | None = None) -> Markup:
    """
    Renders a list of the rare states with their counts, followed by those that were never reached.

    Args:
        states: How often each state was reached, keyed by its name.
        runs: The number of runs that reached each state, or None if the report covers a single run.
    """
    if not states:
        return el("p", "None are counted.", class_="note")
    occurred = sorted(name for name, occurrences in states.items() if occurrences)
    never = sorted(name for name, occurrences in states.items() if not occurrences)
    # Each row has the state's name, its count as text, and a CSS class.
    rows = [
        (
            name,
            f"{count(states[name])} in {noun(runs[name], 'run')}" if runs else times(states[name]),
            "came",
        )
        for name in occurred
    ]
    rows += [(name, "never", "never") for name in never]
    note = el("p", f"{count(len(occurred))} of {count(len(states))} were reached.", class_="note")
    items = (
        el("div", el("dt", name), el("dd", occurrences), class_=kind) for name, occurrences, kind in rows
    )
    return many([note, el("dl", many(items), class_="pairs states")])


def render_counts(by_reason: Mapping[str, int]) -> Markup:
    """Renders a bar chart of the counts, keyed by their labels, with the most frequent first."""
    if not any(by_reason.values()):
        return el("p", "No request was rejected.", class_="note")
    most = max(by_reason.values())
    ordered = sorted(by_reason.items(), key=lambda pair: (-pair[1], pair[0]))
    return el(
        "dl",
        many(
            el(
                "div",
                el("dt", reason),
                el("dd", count(occurrences)),
                style=f"--part:{100 * occurrences / most:.1f}%",
            )
            for reason, occurrences in ordered
        ),
        class_="pairs bars",
    )


def _render_pairs(pairs: Sequence[tuple[str, str]], empty_text: str) -> Markup:
    """Renders (name, text) pairs as a definition list, or `empty_text` if there are none."""
    if not pairs:
        return el("p", empty_text, class_="note")
    return el("dl", many(el("div", el("dt", name), el("dd", text)) for name, text in pairs), class_="pairs")


def _render_table(names: Sequence[str], rows: Markup) -> Markup:
    head = el("tr", many(el("th", name, scope="col") for name in names))
    return el("table", el("thead", head), el("tbody", rows))
