"""
Prints the output of the demo: chapter headings, progress, checks, a picture of the ring and a summary.

The output is plain text unless it goes to a terminal.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.markup import escape
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from ring.address import Range, parse_cidr, parse_range

STRIP_CELLS = 64
"""The width of the ring's picture, in characters. For a /24, each cell represents four addresses."""

_COLOURS = ("cyan", "green", "magenta", "yellow", "blue", "red")


@dataclass(frozen=True, slots=True)
class Claim:
    """A statement that the demo checks, and whether it was true."""

    text: str
    held: bool
    evidence: str
    """The measurement or observation behind the result. May be empty."""


class DemoOutput:
    """Prints the demo's progress as it happens, and collects the claims for the final summary."""

    def __init__(self, names: Sequence[str], console: Console | None = None) -> None:
        self.claims: list[Claim] = []
        self._console = console or Console(highlight=False, record=True)
        self._colours = {name: _COLOURS[number % len(_COLOURS)] for number, name in enumerate(names)}
        self._chapters_count = 0
        self._started = time.monotonic()

    @property
    def held(self) -> bool:
        """Whether at least one claim was checked, and all claims were true."""
        return bool(self.claims) and all(claim.held for claim in self.claims)

    def title(self, text: str, *lines: str) -> None:
        """Prints the demo's title, followed by any introductory lines."""
        self._console.print(f"[bold]{escape(text)}[/bold]")
        for line in lines:
            self._console.print(escape(line), style="dim", soft_wrap=True)

    def chapter(self, text: str) -> None:
        """Prints the heading of the next chapter."""
        self._chapters_count += 1
        elapsed_s = time.monotonic() - self._started
        self._console.print()
        self._console.print(
            f"[bold]{self._chapters_count}  {escape(text)}[/bold]  [dim]{elapsed_s:.1f} s[/dim]"
        )

    def say(self, text: str) -> None:
        """Prints an indented line that describes what is happening."""
        self._console.print(f"   {escape(text)}", soft_wrap=True)

    @contextmanager
    def waiting(self, text: str) -> Iterator[None]:
        """Shows a spinner while a `with` block runs, and then prints the text with the elapsed time."""
        started = time.monotonic()
        if self._console.is_terminal:
            with self._console.status(f"{escape(text)} ..."):
                yield
        else:
            yield
        self._console.print(
            f"   {escape(text)}  [dim]{time.monotonic() - started:.1f} s[/dim]", soft_wrap=True
        )

    def claim(self, text: str, held: object, evidence: str = "") -> None:
        """Records a claim and prints it, marked as passed or failed according to `held`."""
        claim = Claim(text, bool(held), evidence)
        self.claims.append(claim)
        line = Text("   ").append(_mark(claim)).append(f" {text}").append(_format_evidence(claim), "dim")
        self._console.print(line, soft_wrap=True)

    def table(self, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        """Prints a small table. Daemon names in the first column are shown in their colours."""
        table = Table(box=None, pad_edge=False, padding=(0, 3, 0, 0), header_style="dim")
        for column in columns:
            table.add_column(column)
        for first, *others in rows:
            table.add_row(Text(first, self._colours.get(first, "")), *map(Text, others))
        self._console.print(_indented(table))

    def ring(self, pool: str, runs: Sequence[Mapping[str, Any]], used: Mapping[str, int]) -> None:
        """
        Prints who owns a pool's addresses, both as a coloured strip and as a table.

        Args:
            pool: The pool's CIDR.
            runs: The response to `GET /v1/ring`.
            used: The number of addresses in use, keyed by daemon name.
        """
        self.strip(pool, runs)
        pool_range = parse_cidr(pool)[1]
        counts = {name: size_of(runs, name, pool_range) for name in self._colours}
        rows = [
            (name, str(count), f"{100 * count / pool_range.size:.0f} %", str(used.get(name, 0)))
            for name, count in counts.items()
        ]
        self.table(("daemon", "owns", "of the pool", "in use"), rows)

    def strip(self, pool: str, runs: Sequence[Mapping[str, Any]]) -> None:
        """Prints a pool as a row of cells, each showing the initial of its first address's owner."""
        pool_range = parse_cidr(pool)[1]
        spans = [(parse_range(run["range"])[1], str(run["owner"])) for run in runs]
        strip = Text("   ")
        for cell in range(STRIP_CELLS):
            start = pool_range.start + cell * pool_range.size // STRIP_CELLS
            owner = next((name for span, name in spans if start in span), "-")
            strip.append(owner[0], f"reverse {self._colours.get(owner, '')}".strip())
        self._console.print(strip)

    def summary(self) -> None:
        """Prints a table of all claims, followed by the overall result."""
        self._console.print()
        table = Table(title="Summary", title_justify="left", title_style="bold", box=None, pad_edge=False)
        table.add_column("")
        table.add_column("check")
        table.add_column("observed", style="dim")
        for claim in self.claims:
            table.add_row(_mark(claim), Text(claim.text), Text(claim.evidence))
        self._console.print(_indented(table))
        elapsed_s = time.monotonic() - self._started
        failed = sum(not claim.held for claim in self.claims)
        verdict = (
            f"All {len(self.claims)} checks passed"
            if self.held
            else f"{failed} of {len(self.claims)} checks failed"
        )
        self._console.print()
        self._console.print(f"   [bold]{verdict}[/bold], in {elapsed_s:.1f} s.")

    def save(self, path: Path) -> None:
        """Saves everything that has been printed so far to a plain text file."""
        self._console.save_text(str(path))

    def failure(self, text: str) -> None:
        """Prints the reason why the demo was aborted."""
        self._console.print()
        self._console.print(Text("   ✗ ", "bold red").append(text, "default"), soft_wrap=True)


def _mark(claim: Claim) -> Text:
    return Text("✓", "bold green") if claim.held else Text("✗", "bold red")


def _format_evidence(claim: Claim) -> str:
    return f"  {claim.evidence}" if claim.evidence else ""


def _indented(table: Table) -> Padding:
    return Padding(table, (0, 0, 0, 3))


def size_of(runs: Sequence[Mapping[str, Any]], owner: str, within: Range) -> int:
    """Returns how many addresses in a range belong to `owner`, given the response to `GET /v1/ring`."""
    pieces = (parse_range(run["range"])[1].meet(within) for run in runs if run["owner"] == owner)
    return sum(piece.size for piece in pieces if piece is not None)
