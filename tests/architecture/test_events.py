"""The events of daemons are documented."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import cni
import weaveipam
from weaveipam.daemon.events import MESSAGE_TEMPLATES

REFERENCE = Path(__file__).parents[2] / "docs" / "reference"
PAGES = [
    REFERENCE / "findings.md",
    REFERENCE / "events.md",
    REFERENCE.parent / "netbox.md",
]
PACKAGES = [Path(package.__file__).parent for package in (weaveipam, cni) if package.__file__]
NAME = re.compile(r"[a-z]+(-[a-z]+)*")


def reported() -> Iterator[str]:
    """All event names in calls of `Report`."""
    for package in PACKAGES:
        for path in sorted(package.rglob("*.py")):
            for node in ast.walk(ast.parse(path.read_text())):
                if not isinstance(node, ast.Call):
                    continue
                # `Report(LEVEL, EVENT)`, or `Report.warning(EVENT)`.
                if getattr(node.func, "id", "") == "Report":
                    events = node.args[1:2]
                elif isinstance(node.func, ast.Attribute) and getattr(node.func.value, "id", "") == "Report":
                    events = node.args[:1]
                else:
                    continue
                yield from (
                    event.value
                    for event in events
                    if isinstance(event, ast.Constant) and isinstance(event.value, str)
                )


def documented() -> set[str]:
    """All events of the reference."""
    lines = [line for page in PAGES for line in page.read_text().splitlines()]
    rows = [line.split("|")[1] for line in lines if line.startswith("| `")]
    headings = {line.removeprefix("### ") for line in lines if line.startswith("### ")}
    return headings | {name for row in rows for name in re.findall(r"`([^`]+)`", row)}


def test_every_event_is_documented() -> None:
    """The reference has each event that can be in the log."""
    found = set(reported())

    assert len(found) > 20
    assert all(NAME.fullmatch(name) for name in found)
    assert found <= documented()


def test_every_sentence_is_of_an_event() -> None:
    """All events with a sentence in `weaveipam events` exist."""
    assert set(MESSAGE_TEMPLATES) <= documented()
