"""Histograms."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from simulations.report.distributions import LogAxis, draw_convergences, draw_totals
from simulations.report.palette import Palette
from simulations.report.plot import WIDTH
from simulations.simulator.outcome import Outcome


@given(st.lists(st.floats(0, 1e6), min_size=1, max_size=50))
def test_every_spell_is_in_a_column(times: list[float]) -> None:
    """The columns count all values, including zero and the longest."""
    drawn = draw_convergences(times, {}, "x")
    counted = [int(number.replace(",", "")) for number in re.findall(r"\n([\d,]+) of ", drawn)]
    assert sum(counted) == len(times)


@given(st.lists(st.floats(0, 1e6), min_size=1, max_size=50))
def test_the_axis_holds_every_time(times: list[float]) -> None:
    """Times are in order on the axis, and inside the picture."""
    axis = LogAxis.of(times)
    places = [axis.x(seconds) for seconds in sorted(times)]
    assert places == sorted(places)
    assert 0 <= places[0] <= places[-1] <= WIDTH
    assert axis.edges[0] <= max(min(times), 0.001) * 1.001
    assert len(axis.ticks) <= 14


def test_quantiles_are_named() -> None:
    """The picture and its description have the quantiles."""
    drawn = draw_convergences([0.1, 0.2, 3.0], {"p50": 0.2, "p99": 3.0, "max": 3.0}, "x")
    assert "p50 0.2 s, p99 3 s, max 3 s." in drawn
    assert drawn.count('class="quantile') == 6
    assert "3 periods of disagreement" in drawn


def test_no_disagreement_is_said() -> None:
    """If daemons never disagreed, a sentence replaces the picture."""
    drawn = draw_convergences([], {}, "x")
    assert "always had the same rings" in drawn
    assert "<svg" not in drawn


def test_totals_name_the_machine_that_sent_most(make_outcome: Callable[..., Outcome]) -> None:
    """Each machine has a column with its name and bytes. Labels appear if there is room."""
    run = make_outcome()
    assert run.chart is not None
    last = replace(run.chart.samples[-1], sent_bytes=(1000, 9000, 0, 0, 0, 0, 0))
    chart = replace(run.chart, samples=(last,))
    drawn = draw_totals(chart, Palette(chart.machines), "x")
    assert "10 kB in total; n2 sent the most, 9 kB." in drawn
    assert "n2\n9 kB" in drawn
    assert ">n8</text>" in drawn
    empty = replace(chart, machines=(), samples=())
    assert "0 B in total" in draw_totals(empty, Palette([]), "x")
