"""The reference of findings is current, and has every kind that the sources report."""

from __future__ import annotations

import re
from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules

import pytest

from tools.findings_reference import MARKER, PAGE, reference, regenerate
from weaveipam.core.protocol.finding_kinds import KINDS
from weaveipam.daemon.kubernetes import check
from weaveipam.routing.check.findings import HARMLESS

SOURCES = PAGE.parents[2] / "weaveipam"
CHECKS = [import_module(it.name) for it in iter_modules(check.__path__, f"{check.__name__}.")]


def test_the_page_is_current() -> None:
    """`make generate` would not change the page."""
    assert regenerate(PAGE, MARKER, reference(), check=True) is None


@pytest.mark.sources
def test_every_reported_kind_is_listed() -> None:
    """A kind that is missing would have the wrong area and severity, and no description."""

    def kinds(pattern: str, *packages: str) -> set[str]:
        files = (file for package in packages for file in (SOURCES / package).rglob("*.py"))
        return {kind for file in files for kind in re.findall(pattern, file.read_text())}

    problems = kinds(r'Problem\(\s*"([a-z-]+)"', "core", "daemon", "cli")
    scanned = kinds(r"make_problem\(\s*([A-Z_]+)", "daemon")
    scanned = {vars(module)[name] for module in CHECKS for name in scanned & vars(module).keys()}
    events = (
        kinds(r'Report\.(?:warning|error)\(\s*"([a-z-]+)"', "routing") - HARMLESS - {"findings-not-served"}
    )

    assert set() == {*problems, *events, *scanned}.difference(KINDS)


def test_a_stale_page_is_reported_and_regenerated(tmp_path: Path) -> None:
    """The check changes nothing, and regenerating keeps the handwritten part."""
    page = tmp_path / "findings.md"
    page.write_text(f"handwritten\n{MARKER}outdated\n")

    assert regenerate(page, MARKER, ["new"], check=True) == f"{page} is out of date. Run `make generate`"
    assert page.read_text().endswith("outdated\n")
    assert regenerate(page, MARKER, ["new"], check=False) is None
    assert page.read_text() == f"handwritten\n{MARKER}\nnew\n"


def test_a_page_without_the_marker_is_left_alone(tmp_path: Path) -> None:
    """A page without the marker is left unchanged, and the error quotes the line to add."""
    page = tmp_path / "findings.md"
    page.write_text("handwritten\n")

    assert MARKER.strip() in (regenerate(page, MARKER, ["new"], check=False) or "")
    assert page.read_text() == "handwritten\n"
