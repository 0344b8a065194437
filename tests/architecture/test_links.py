"""The links in the manual."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
LINK = re.compile(r"\]\((?!https?:)([^)#\s]*)#?([^)\s]*)\)")
CODE = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)

pytestmark = pytest.mark.sources


def pages() -> list[Path]:
    """All pages of the manual, and the READMEs of packages."""
    names = ("cni", "ring", "weaveipam", "simulations")
    packages = [path for name in names for path in (ROOT / name).rglob("*.md")]
    return [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"), *packages]


def anchors(page: Path) -> set[str]:
    """The anchors that GitHub derives from headings, and the HTML anchors of renamed headings."""
    text = CODE.sub("", page.read_text())
    headings = re.findall(r"^#+ (.+)$", text, re.MULTILINE)
    derived = {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}
    return derived | set(re.findall(r'<a (?:id|name)="([^"]+)">', text))


def broken() -> Iterator[str]:
    """Links to missing pages or headings."""
    for page in pages():
        for path, anchor in LINK.findall(CODE.sub("", page.read_text())):
            target = (page.parent / path).resolve() if path else page
            if not target.exists() or (anchor and anchor not in anchors(target)):
                yield f"{page.relative_to(ROOT)}: {path}#{anchor}"


def test_every_link_leads_somewhere() -> None:
    """Every link has a target, so renaming a page or heading requires updating the links to it."""
    assert len(pages()) > 20
    assert [*broken()] == []
