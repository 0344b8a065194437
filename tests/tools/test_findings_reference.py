"""The reference of findings is current, and has every kind that the sources report."""

from __future__ import annotations

import re
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest

from tools.findings_reference import MARKER, PAGE, reference, regenerate
from weaveipam.core.protocol.finding_kinds import KINDS

ROOT = PAGE.parents[2]
CREATION = re.compile(r'Problem\(\s*("[a-z-]+"|[A-Z_]+(?=,))')


def test_the_page_is_current() -> None:
    """`make generate` would not change the page."""
    assert regenerate(PAGE, MARKER, reference(), check=True) is None


def kinds_in(file: Path) -> Iterator[str]:
    """The kinds that a file passes to `Problem` or a subclass, as literals or as constants."""
    for argument in CREATION.findall(file.read_text()):
        if argument.startswith('"'):
            yield argument.strip('"')
        else:
            module = import_module(".".join(file.relative_to(ROOT).with_suffix("").parts))
            yield getattr(module, argument)


@pytest.mark.sources
def test_every_reported_kind_is_listed() -> None:
    """A kind that is missing would have the wrong area and severity, and no description."""
    kinds: set[str] = set()
    for file in (*(ROOT / "weaveipam").rglob("*.py"), *(ROOT / "cni").rglob("*.py")):
        # The daemon adds this prefix to the kinds that `weaveipam netbox sync` sends.
        prefix = "netbox-" if file.parent.name == "netbox" else ""
        kinds.update(prefix + kind for kind in kinds_in(file))

    assert {"forwarding-off", "key-missing", "netbox-low", "no-quorum"} <= kinds
    assert set() == kinds.difference(KINDS)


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
