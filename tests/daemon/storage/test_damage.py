"""The findings about damaged stores and other losses."""

from __future__ import annotations

from pathlib import Path
from typing import get_args

import pytest

from weaveipam.core.protocol.notifications import Loss, LossKind
from weaveipam.daemon.storage.damage import SUBJECTS_MAX, Damage, LossLog, damage_problems, write_summary


def test_a_finding_lasts_as_long_as_the_damaged_file(tmp_path: Path) -> None:
    """The finding has the cause, counts and path, and lasts as long as the damaged file, not its summary."""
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
    """
    A damaged store is reported even without a summary.

    Earlier releases wrote none and recovered nothing.
    """
    (tmp_path / "db.corrupt-1").touch()
    (tmp_path / "db.corrupt-1-wal").touch()
    if summary is not None:
        (tmp_path / "db.corrupt-1.json").write_text(summary)

    (problem,) = damage_problems(tmp_path / "db")

    assert "Any of its records may be lost" in problem.detail


@pytest.mark.parametrize("kind", get_args(LossKind))
def test_a_loss_is_reported_until_its_file_is_deleted(tmp_path: Path, kind: LossKind) -> None:
    """A loss is reported until its file is deleted, across restarts, and counts once if it is found again."""
    for _ in range(2):
        LossLog(tmp_path / "db").add([Loss(kind, "vm {1}")])
    findings, path = LossLog(tmp_path / "db"), tmp_path / f"db.{kind}-1"

    (problem,) = findings.problems()
    path.unlink()

    assert kind == problem.kind
    assert "vm {1}" in problem.detail
    assert f"move or delete {path} " in problem.detail
    assert [] == findings.problems()


def test_an_acknowledgement_does_not_cover_a_later_loss(tmp_path: Path) -> None:
    """Acknowledging a loss does not hide a second loss that occurs after the operator read the finding."""
    findings = LossLog(tmp_path / "db")
    findings.add([Loss("name-lost", "first")])
    findings.add([Loss("name-lost", "second")])

    (tmp_path / "db.name-lost-1").unlink(missing_ok=True)

    (problem,) = findings.problems()
    assert "first, second." in problem.detail


def test_many_losses_take_bounded_space(tmp_path: Path) -> None:
    """One file lists only the latest losses, but the finding counts all of them."""
    findings = LossLog(tmp_path / "db")
    for batch in range(3):
        findings.add(Loss("allocation-lost", f"vm-{batch}-{number}") for number in range(SUBJECTS_MAX))

    (problem,), (file,) = findings.problems(), tmp_path.iterdir()
    assert "vm-2-999 and 2,995 more" in problem.detail
    assert SUBJECTS_MAX == file.read_text().count("vm-")


@pytest.mark.parametrize("content", [b"", b"7", b"\xff"])
def test_an_unreadable_list_of_losses_is_still_reported(tmp_path: Path, content: bytes) -> None:
    """An unreadable list of losses is still reported, because its file name has their kind and number."""
    (tmp_path / "db.name-lost-3").write_bytes(content)

    (problem,) = LossLog(tmp_path / "db").problems()

    assert "3 (see the log)" in problem.detail


def test_a_loss_that_cannot_be_written_is_reported_and_written_later(tmp_path: Path) -> None:
    """While the disk fails, the daemon keeps running and reports the loss, which it writes later."""
    store = tmp_path / "missing" / "db"
    findings = LossLog(store)
    findings.add([Loss("name-lost", "db")])
    (unwritten,) = findings.problems()
    store.parent.mkdir()

    assert "cannot write" in unwritten.detail
    assert findings.problems() == LossLog(store).problems() != []
