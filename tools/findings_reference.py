"""
Generates the sections of docs/reference/findings.md from the catalogue of findings.

`make generate` runs it. With `--check` it changes nothing, and fails if the page is out of date.
"""

from __future__ import annotations

import sys
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from weaveipam.core.protocol.finding_kinds import KINDS, Area

PAGE = Path(__file__).resolve().parents[1] / "docs" / "reference" / "findings.md"
MEANINGS = Path(__file__).with_name("finding_meanings.toml")
MARKER = "<!-- `make generate` writes the rest of this page from the catalogue of findings. -->\n"
SECTIONS: Mapping[Area, tuple[str, str]] = {
    "cluster": ("Cluster and pools", "The daemons find these in their own state, or by comparing it."),
    "data": ("Data loss", "These are reported until you acknowledge them, as each finding describes."),
    "network": (
        "Network",
        "`weaveipam routes` [inspects its host](../routes.md#findings) for these every minute.",
    ),
    "kubernetes": (
        "Kubernetes",
        "A daemon that runs with `--kubernetes` [queries the API server](cli.md#check-kubernetes) for these.",
    ),
    "netbox": ("NetBox", "`weaveipam netbox sync` reports these to the daemon on its node."),
}
"""The heading and the introduction of each area."""


def reference() -> Iterator[str]:
    """Yields the blocks of the page. Each kind has a heading, so that the website's search finds it."""
    meanings = tomllib.loads(MEANINGS.read_text())
    if unmatched := sorted(meanings.keys() ^ KINDS.keys()):
        sys.exit(f"{MEANINGS} and finding_kinds.py must list the same kinds, but differ in {unmatched}")
    for area, (heading, introduction) in SECTIONS.items():
        yield f"## {heading}"
        yield f"The area is `{area}`. {introduction}"
        for name, meaning in meanings.items():
            if KINDS[name].area == area:
                yield f"### {name}"
                _, severity, alert = KINDS[name]
                link = f" Alert: [{alert}](../monitoring.md#{alert.lower()})." if alert else ""
                yield f"**{severity.capitalize()}.** {meaning}{link}"


def regenerate(page: Path, marker: str, blocks: Iterable[str], *, check: bool) -> str | None:
    """Replaces everything after `marker` with `blocks`, or only checks it. Returns an error, or None."""
    current = page.read_text()
    handwritten, found, _ = current.partition(marker)
    if not found:
        return f"{page} has no place for the generated reference. Add this line: {marker.strip()}"
    generated = handwritten + marker + "".join(f"\n{block}\n" for block in blocks)
    if generated == current:
        return None
    if check:
        return f"{page} is out of date. Run `make generate`"
    page.write_text(generated)
    return None


if __name__ == "__main__":
    sys.exit(regenerate(PAGE, MARKER, reference(), check="--check" in sys.argv[1:]))
