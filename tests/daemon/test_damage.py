"""The findings about damaged stores."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaveipam.daemon.damage import Damage, damage_problems, write_summary


def test_a_finding_lasts_as_long_as_the_damaged_file(tmp_path: Path) -> None:
    """It has the cause, the counts and the path. The summary alone is no finding."""
    aside = tmp_path / "db.corrupt-1"
    aside.touch()
    write_summary(aside, Damage("bad page", 1200, 1100, 100))

    (problem,) = damage_problems(tmp_path / "db")
    aside.unlink()

    assert "store-damaged" == problem.kind
    for part in ("(bad page)", "recovered: 1,200 (allocations: 1,100)", "lost: up to 100", f"{aside}*"):
        assert part in problem.detail
    assert [] == damage_problems(tmp_path / "db")


@pytest.mark.parametrize("summary", [None, "", "[]", '{"lost": "x"}'])
def test_a_damaged_store_without_a_usable_summary_is_reported(tmp_path: Path, summary: str | None) -> None:
    """Earlier releases wrote none, and recovered nothing."""
    (tmp_path / "db.corrupt-1").touch()
    (tmp_path / "db.corrupt-1-wal").touch()
    if summary is not None:
        (tmp_path / "db.corrupt-1.json").write_text(summary)

    (problem,) = damage_problems(tmp_path / "db")

    assert "Any of its records may be lost" in problem.detail
