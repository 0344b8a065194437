"""The pages for users describe the program of today."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

DOCS = Path(__file__).resolve().parents[2] / "docs"
OWN_RELEASE = re.compile(r"(?<![\w.])(?<!CNI )(?<!\), version )(?<!weaveipam[:/-])0\.\d+\.\d+(?!\.?\d)")
"""A version in a sentence. Those in the name of an image or file are kept current by `make generate`."""
PROVENANCE = re.compile(r"weaveipam \S+ \(commit \w+\)|\| 0\.\d+\.\d+(-dev)? (?=\|)")
"""The release that a benchmark measured, or a table cell with the release that was last tested."""
CNI_VERSION = "0.4.0"
"""The default of `cni_version`, which tables name without the word CNI."""
EARLIER = re.compile(r"\b(earlier|older) releases?\b", re.IGNORECASE)

pytestmark = pytest.mark.sources


def pages_for_users() -> list[Path]:
    """All pages, except the design notes."""
    return sorted(set(DOCS.rglob("*.md")) - set(DOCS.glob("design/*.md")))


def handwritten(page: Path) -> str:
    """The page without provenance."""
    return PROVENANCE.sub("", page.read_text())


def test_only_the_upgrade_notes_speak_of_earlier_releases() -> None:
    """Only upgrades.md mentions releases, except to say which one was measured or tested."""
    speaking = {
        page.name: found
        for page in pages_for_users()
        if (
            found := {*OWN_RELEASE.findall(handwritten(page)), *EARLIER.findall(handwritten(page))}
            - {CNI_VERSION}
        )
    }

    assert ["upgrades.md"] == [*speaking], speaking
