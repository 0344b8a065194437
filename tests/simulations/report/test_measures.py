"""Charts of measured values."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import pairwise

import pytest

from simulations.report.measures import POINTS_MAX, Measures
from simulations.report.palette import Palette
from simulations.report.scene import Scene
from simulations.simulator.outcome import Chart, Outcome

CHARTS = (
    "draw_address_usage",
    "draw_machine_usage",
    "draw_responses",
    "draw_divergence",
    "draw_ring_size",
    "draw_traffic",
)


def measures_of(run: Outcome, chart: Chart) -> Measures:
    """All charts of a run."""
    return Measures(chart, Scene.of(replace(run, chart=chart), "r0"), Palette(chart.machines, chart.owners))


@pytest.fixture
def run(make_outcome: Callable[..., Outcome]) -> Outcome:
    """A run of one minute with eight machines."""
    return make_outcome()


def test_what_is_drawn_can_be_read(run: Outcome) -> None:
    """Each chart has its lines among the readings, with one value for each time."""
    assert run.chart is not None
    measures = measures_of(run, run.chart)
    drawn = "".join(getattr(measures, name)() for name in CHARTS)
    document = measures.readings.document()
    assert {"space", "answers", "opinions", "runs", "traffic", "m0", "m7"} <= document["plots"].keys()
    for name, plot in document["plots"].items():
        assert f'data-plot="{name}"' in drawn
        for _, _, values in plot["lines"]:
            assert len(values) == len(document["clocks"][plot["clock"]])


def test_readings_are_the_samples(run: Outcome) -> None:
    """Readings have the sum of used addresses, and the allocations in each second."""
    assert run.chart is not None
    measures = measures_of(run, run.chart)
    measures.draw_address_usage()
    measures.draw_responses()
    plots = measures.readings.document()["plots"]
    assert plots["space"]["lines"][0][2] == [sum(sample.used) for sample in run.chart.samples]
    given = [sample.given for sample in run.chart.samples]
    assert plots["answers"]["lines"][0][2][:-1] == [b - a for a, b in pairwise(given)]


def test_many_machines_have_one_chart_of_their_spread(make_outcome: Callable[..., Outcome]) -> None:
    """With many machines, a single chart of their spread replaces the small per-machine charts."""
    run = make_outcome(nodes=100, seconds=20)
    assert run.chart is not None
    measures = measures_of(run, run.chart)
    measures.draw_machine_usage()
    assert list(measures.readings.document()["plots"]) == ["free"]


def test_long_runs_are_thinned(make_outcome: Callable[..., Outcome]) -> None:
    """The number of points has a limit, and the highest value is kept."""
    run = make_outcome(nodes=4, seconds=60)
    assert run.chart is not None
    many = tuple(replace(run.chart.samples[0], at=float(at)) for at in range(5000))
    peak = replace(many[1234], opinions=9)
    chart = replace(run.chart, samples=(*many[:1234], peak, *many[1235:]))
    measures = measures_of(run, chart)
    measures.draw_divergence()
    document = measures.readings.document()
    assert len(document["clocks"]["full"]) <= POINTS_MAX
    assert max(document["plots"]["opinions"]["lines"][0][2]) == 9


@pytest.mark.parametrize("count", [0, 1, 2])
def test_runs_that_ended_at_once_are_drawn(run: Outcome, count: int) -> None:
    """Runs with two samples or fewer can be drawn."""
    assert run.chart is not None
    measures = measures_of(run, replace(run.chart, samples=run.chart.samples[:count]))
    assert all(getattr(measures, name)() for name in CHARTS)


def test_refusals_go_downwards(run: Outcome) -> None:
    """Refusals are drawn downwards in a separate area, if there were any."""
    assert run.chart is not None
    calm = tuple(replace(sample, refused=0) for sample in run.chart.samples)
    shape = '<path d="M'
    troubled = measures_of(run, run.chart).draw_responses()
    quiet = measures_of(run, replace(run.chart, samples=calm)).draw_responses()
    assert 'class="area-refused"' in troubled
    assert 'class="area-refused"' not in quiet
    assert quiet.count(shape) == troubled.count(shape) - 1
