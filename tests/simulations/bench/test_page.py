"""The page with benchmark results."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from simulations.bench.page import missed, page, plots
from simulations.bench.results import Results, Taken


@pytest.fixture
def results(tmp_path: Path, taken: Taken) -> Results:
    """The results of one part."""
    made = Results(tmp_path / "b.json")
    made.put(taken)
    return made


def test_bars_are_not_on_the_page(results: Results, taken: Taken) -> None:
    """The table shows only values, and `missed` names the values that miss their bar."""
    lines = page(results, {"cni": "ADD and DEL"}).splitlines()

    assert "| ADD | 1 ms | 2 ms |" in lines
    assert "| beside host-local | 5x | 50x |" in lines
    assert missed(taken) == ["One caller: beside host-local, 1,000: 50x, bar 100x"]


def test_the_page_says_how_to_renew_a_part(results: Results) -> None:
    """The page also says where, when and at which commit a part was measured. Deleted parts are left out."""
    text = page(results, {"cni": "ADD and DEL"})

    assert '`make bench ARGS="--only cni"` took 12 s.' in text
    assert "Measured on 2026-01-02 at abcdef: a machine.\n" in text
    assert "ADD" not in page(results, {"other": "Others"})


def test_the_page_says_if_parts_were_measured_apart(results: Results, taken: Taken) -> None:
    """Each commit has a line, with its parts."""
    results.put(replace(taken, name="ring", commit="fedcba"))
    lines = page(results, {"cni": "ADD and DEL", "ring": "The ring"}).splitlines()

    assert "Measured on 2026-01-02 at abcdef: a machine (cni)." in lines
    assert "Measured on 2026-01-02 at fedcba: a machine (ring)." in lines


def test_plots_stand_beside_it(results: Results) -> None:
    """Each plot that the page shows is a file. A column can be zero."""
    (name,) = files = plots(results)

    assert f"]({name})" in page(results, {"cni": "ADD and DEL"})
    assert "addresses in use" in files[name]
