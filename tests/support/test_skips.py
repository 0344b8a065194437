"""Skipped tests are named in few lines."""

from __future__ import annotations

from support.skips import lines


def test_each_reason_has_one_line() -> None:
    """Each skip reason has one line, with a single test's full name or a count of one file's tests."""
    skipped = [
        ("b.py::test_x[1]", "needs root"),
        ("c.py::test_z", "helm is missing"),
        ("b.py::test_x[2]", "needs root"),
        ("a.py::test_y", "needs root"),
    ]

    assert lines(skipped) == [
        "SKIPPED, helm is missing: c.py::test_z",
        "SKIPPED, needs root: a.py::test_y, b.py (2)",
    ]
