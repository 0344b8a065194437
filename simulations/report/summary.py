"""Renders the overview of a report with several runs: their totals, and a table for selecting a run."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from simulations.report.distributions import draw_convergences
from simulations.report.facts import (
    fold_for_developers,
    render_counts,
    render_rare_states,
    render_tiles,
    render_verdict,
)
from simulations.report.formatting import count, duration, noun, size
from simulations.report.markup import Markup, el, many
from simulations.report.story import describe_clients_of_all
from simulations.simulator.outcome import Outcome, percentiles

_COLUMNS = (
    "seed", "scenario", "verdict", "nodes", "allocations", "refusals", "convergence, p99", "runs, max",
    "gossip per node", "wall time",
)  # fmt: skip


def draw_summary(outcomes: Sequence[Outcome], idents: Sequence[str | None]) -> Markup:
    """
    Returns the overview section, with the totals and the table of runs.

    Args:
        outcomes: The runs.
        idents: The element ID of each run's section, or None for a run that has no section.
    """
    clients = describe_clients_of_all(outcomes)
    return el(
        "section",
        el("p", clients, class_="story") if clients else None,
        _render_totals(outcomes),
        _render_faults_and_states(outcomes),
        _draw_convergence(outcomes),
        el("h3", "Runs"),
        el(
            "p",
            "Select a run to see its details below. Click a column header to sort.",
            class_="note scripted",
        ),
        _render_table(outcomes, idents),
        class_="summary",
        aria_label="All runs",
    )


def _render_totals(outcomes: Sequence[Outcome]) -> Markup:
    """Renders the totals of all runs as tiles."""
    bad = sum(not outcome.held for outcome in outcomes)
    allocations = sum(outcome.figures.allocations for outcome in outcomes)
    refusals = sum(sum(outcome.figures.failures_by_reason.values()) for outcome in outcomes)
    virtual = sum(outcome.virtual_seconds for outcome in outcomes)
    worst = max((outcome.figures.convergence_seconds.get("max", 0.0) for outcome in outcomes), default=0.0)
    return render_tiles(
        [
            ("runs", count(len(outcomes)), f"{count(bad)} with violations"),
            ("virtual time", duration(virtual), f"{count(sum(o.events for o in outcomes))} events"),
            ("wall time", duration(sum(o.wall_seconds for o in outcomes)), "of all runs"),
            ("allocations", count(allocations), f"{count(refusals)} refused"),
            ("convergence, max", duration(worst) if worst else "none", ""),
            ("ring runs, max", count(max(o.figures.ring_runs_max for o in outcomes)), ""),
        ]
    )


def _render_faults_and_states(outcomes: Sequence[Outcome]) -> Markup:
    """Renders the violations, faults, rejections and rare states, summed over all runs."""
    states: Counter[str] = Counter()
    in_runs: Counter[str] = Counter()
    reasons: Counter[str] = Counter()
    broken: Counter[str] = Counter()
    faults: Counter[str] = Counter()
    missing: Counter[str] = Counter()
    for outcome in outcomes:
        # Counter.update keeps keys with a count of 0, so the list also shows states that were never reached.
        states.update(outcome.reached)
        in_runs.update(name for name, occurrences in outcome.reached.items() if occurrences)
        reasons.update(outcome.figures.failures_by_reason)
        broken.update(violation.checker for violation in outcome.violations)
        faults.update(outcome.faults.keys())
        missing.update(outcome.unavailable)
    columns = [
        el("div", el("h3", "Violations by checker"), render_counts(broken)) if broken else None,
        el("div", el("h3", "Refusals"), render_counts(reasons)),
        _render_limitations(missing) if missing else None,
    ]
    details = fold_for_developers(
        render_counts(faults) if faults else None, render_rare_states(states, in_runs)
    )
    return many([el("div", many(columns), class_="columns"), details])


def _render_limitations(sentences: Counter[str]) -> Markup:
    """Renders the limitations of the machine, each with the number of runs that it affected."""
    items = many(
        el("li", f"{text} ({noun(occurrences, 'run')})") for text, occurrences in sorted(sentences.items())
    )
    return el("div", el("h3", "Not supported on this machine"), el("ul", items))


def _draw_convergence(outcomes: Sequence[Outcome]) -> Markup | None:
    """Draws the convergence times of all runs that have chart data, or returns None if there are none."""
    times_s = [seconds for outcome in outcomes if outcome.chart for seconds in outcome.chart.convergences]
    return draw_convergences(times_s, percentiles(times_s), "all-agree") if times_s else None


def _render_table(outcomes: Sequence[Outcome], idents: Sequence[str | None]) -> Markup:
    head = many(
        el(
            "th",
            el("button", name, type="button"),
            scope="col",
            class_="" if name in _TEXT_COLUMNS else "num",
        )
        for name in _COLUMNS
    )
    rows = many(_render_row(outcome, ident) for outcome, ident in zip(outcomes, idents, strict=True))
    return el(
        "div",
        el("table", el("thead", el("tr", head)), el("tbody", rows), class_="sortable runs"),
        class_="scroll tall",
        tabindex=0,
    )


_TEXT_COLUMNS = ("scenario", "verdict")


def _render_row(outcome: Outcome, ident: str | None) -> Markup:
    seed = (
        el("a", outcome.seed, href=f"#{ident}") if ident else el("span", outcome.seed, title=outcome.replay)
    )
    p99 = outcome.figures.convergence_seconds.get("p99")
    refusals = sum(outcome.figures.failures_by_reason.values())
    wall, gossip = outcome.wall_seconds, outcome.figures.gossip_bytes_per_node_per_second
    return el(
        "tr",
        _number_cell(seed, outcome.seed),
        el("td", outcome.scenario),
        el("td", render_verdict(len(outcome.violations), "held"), data_v=len(outcome.violations)),
        _number_cell(count(outcome.nodes), outcome.nodes),
        _number_cell(count(outcome.figures.allocations), outcome.figures.allocations),
        _number_cell(count(refusals), refusals),
        _number_cell("" if p99 is None else duration(p99), -1 if p99 is None else p99),
        _number_cell(count(outcome.figures.ring_runs_max), outcome.figures.ring_runs_max),
        _number_cell(f"{size(gossip)}/s", gossip),
        _number_cell(duration(wall), wall),
        class_=None if outcome.held else "broken",
    )


def _number_cell(shown: Markup | str, value: float) -> Markup:
    """Renders a numeric table cell, whose `data-v` attribute is the value by which it is sorted."""
    return el("td", shown, class_="num", data_v=str(value))


def headline(outcomes: Sequence[Outcome]) -> str:
    """Returns the title of the page, which names the scenarios and seeds."""
    scenarios = sorted({outcome.scenario for outcome in outcomes})
    named = scenarios[0] if len(scenarios) == 1 else noun(len(scenarios), "scenario")
    if len(outcomes) == 1:
        return f"{named}, seed {outcomes[0].seed}"
    seeds = sorted({outcome.seed for outcome in outcomes})
    if len(seeds) == seeds[-1] - seeds[0] + 1 and len(seeds) > 1:
        return f"{named}, seeds {seeds[0]} to {seeds[-1]}"
    return f"{named}, {noun(len(outcomes), 'run')}"
