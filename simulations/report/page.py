"""
Assembles the HTML report for one or more runs.

The page is self-contained and loads no external resources. Rendering is deterministic, so equal outcomes
produce identical pages.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from importlib.resources import files

from simulations.report import facts, palette
from simulations.report.distributions import draw_convergences, draw_totals
from simulations.report.machines import draw_timeline
from simulations.report.markers import icon_definitions
from simulations.report.markup import NOTHING, Markup, el, many
from simulations.report.measures import Measures
from simulations.report.palette import Palette
from simulations.report.rings import draw_rings
from simulations.report.scene import Scene
from simulations.report.summary import draw_summary, headline
from simulations.simulator.outcome import Outcome

RUNS_SHOWN_MAX = 400
"""The most runs that get their own section, preferring those with violations. The table lists all runs."""

CHARTS_BYTES_MAX = 16_000_000
"""
The size budget for all charts. Once it is spent, runs get only text. Runs with violations are drawn first.
"""

_LEFT_OUT = el("p", "The charts of this run were left out, to keep the page small.", class_="note")

_POLICY = "default-src 'none'; style-src 'unsafe-inline'; script-src 'unsafe-inline'"
"""The Content Security Policy, which allows only inline styles and scripts."""


def render(outcomes: Sequence[Outcome]) -> str:
    """
    Returns the report as a complete HTML document.

    Raises:
        ValueError: `outcomes` is empty.
    """
    if not outcomes:
        raise ValueError("a report needs an outcome")
    sections, idents = _render_sections(outcomes)
    title = headline(outcomes)
    violations = sum(len(outcome.violations) for outcome in outcomes)
    head = el(
        "head",
        el("meta", charset="utf-8"),
        el("meta", http_equiv="Content-Security-Policy", content=_POLICY),
        el("meta", name="viewport", content="width=device-width, initial-scale=1"),
        el("meta", name="color-scheme", content="light dark"),
        el("title", f"{title}: weaveipam simulator"),
        el(
            "style",
            _read_asset("base.css", "weaveipam.daemon", "ui"),
            _read_asset("page.css"),
            palette.rules(),
        ),
    )
    body = el(
        "body",
        icon_definitions(),
        el(
            "header",
            el("p", "weaveipam simulator", class_="over"),
            el("h1", title, " ", facts.render_verdict(violations)),
        ),
        el(
            "main",
            draw_summary(outcomes, idents) if len(outcomes) > 1 else None,
            _omitted_runs_note(outcomes, idents),
            many(sections),
        ),
        el("div", id="tip", role="status", hidden=""),
        el("script", _read_asset("page.js")),
    )
    return f"<!DOCTYPE html>\n{el('html', head, body, lang='en')}\n"


def _render_sections(outcomes: Sequence[Outcome]) -> tuple[list[Markup], list[str | None]]:
    """Returns the sections of the runs that are shown, and each run's section ID or None if it has none."""
    # Runs with violations sort first, so they get a section and charts before the budgets run out.
    order = sorted(range(len(outcomes)), key=lambda index: (outcomes[index].held, index))[:RUNS_SHOWN_MAX]
    drawn: dict[int, Markup] = {}
    budget = CHARTS_BYTES_MAX
    for index in order:
        charts = _draw_charts(outcomes[index], f"r{index}") if budget > 0 else (_LEFT_OUT, NOTHING)
        budget -= sum(map(len, charts))
        drawn[index] = _render_section(outcomes[index], f"r{index}", charts, alone=len(outcomes) == 1)
    idents = [f"r{index}" if index in drawn else None for index in range(len(outcomes))]
    return [drawn[index] for index in sorted(drawn)], idents


def _omitted_runs_note(outcomes: Sequence[Outcome], idents: Sequence[str | None]) -> Markup | None:
    hidden = idents.count(None)
    if not hidden:
        return None
    text = f"{hidden:,} of {len(outcomes):,} runs appear only in the table. Use their seeds to replay them."
    return el("p", text, class_="note")


def _render_section(outcome: Outcome, ident: str, charts: tuple[Markup, Markup], *, alone: bool) -> Markup:
    name = f"{outcome.scenario}, seed {outcome.seed}"
    overview, measurements = charts
    return el(
        "section",
        None if alone else el("h2", name, " ", facts.render_verdict(len(outcome.violations))),
        facts.render_story(outcome),
        facts.render_violations(outcome.violations),
        overview,
        facts.render_phases(outcome.phases),
        facts.render_checks(outcome),
        el("h3", "Key figures"),
        facts.render_key_figures(outcome),
        facts.render_command(outcome.replay),
        facts.render_origin(outcome),
        facts.render_last_events(outcome.tail),
        measurements,
        facts.render_details(outcome),
        id=ident,
        class_="run",
        aria_label=name,
    )


def _draw_charts(outcome: Outcome, ident: str) -> tuple[Markup, Markup]:
    """Draws the timeline and the ring, with which a run's section begins, and all its other charts."""
    outcome = _without_final_check(outcome)
    chart = outcome.chart
    if chart is None:
        return el("p", "No data was recorded for charts.", class_="note"), NOTHING
    scene = Scene.of(outcome, ident)
    colours = Palette(chart.machines, chart.owners)
    measures = Measures(chart, scene, colours)
    distributions = many(
        [
            draw_convergences(chart.convergences, outcome.convergence_seconds, f"{ident}-agree"),
            draw_totals(chart, colours, f"{ident}-totals"),
        ]
    )
    overview = [
        el("h3", "Timeline"),
        draw_timeline(chart, scene, colours),
        el("h3", "Ownership of the ring"),
        draw_rings(chart, scene, colours),
    ]
    parts = [
        el("h3", "Addresses and responses"),
        measures.draw_address_usage(),
        measures.draw_machine_usage(),
        measures.draw_responses(),
        el("h3", "Convergence and traffic"),
        measures.draw_divergence(),
        measures.draw_ring_size(),
        measures.draw_traffic(),
        el("div", distributions, class_="pair"),
    ]
    return many(overview), many([*parts, _embed_readings(measures.readings.document())])


def _without_final_check(outcome: Outcome) -> Outcome:
    """Cuts the final check off the charts of a run that has passed, because its load would dwarf the rest."""
    chart, end = outcome.chart, next((each.at for each in outcome.phases if each.part == "final-check"), 0)
    if chart is None or not end or not outcome.held:
        return outcome
    samples = tuple(sample for sample in chart.samples if sample.at <= end)
    marks = (
        replace(mark, until=mark.until and min(mark.until, end)) for mark in chart.marks if mark.at < end
    )
    return replace(outcome, virtual_seconds=end, chart=replace(chart, samples=samples, marks=tuple(marks)))


def _embed_readings(document: object) -> Markup:
    """Embeds JSON for the page's script, with `<` escaped so that no string can close the element."""
    text = json.dumps(document, separators=(",", ":")).replace("<", "\\u003c")
    return el("script", Markup(text), type="application/json", class_="readings")


def _read_asset(name: str, package: str = "simulations.report", *folders: str) -> Markup:
    """Returns the text of a static file in a package."""
    return Markup(files(package).joinpath(*folders, name).read_text(encoding="utf-8"))
