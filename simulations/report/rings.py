"""
Draws the ownership of each ring over time, with one colour per machine.

Time runs from left to right, and addresses from top to bottom. Each sample divides the ring into `BAND_CELLS`
*cells*, and records one owner per cell. Cells with the same owner that are adjacent in time or in address
space are merged into rectangles to keep the page small.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import groupby

from simulations.report.formatting import noun
from simulations.report.markup import Markup, el, many
from simulations.report.palette import Palette, machine_of
from simulations.report.plot import WIDTH, Area, TimeAxis, downsample_indices, draw, percent, shape
from simulations.report.scene import Scene
from simulations.simulator.outcome import BAND_CELLS, Chart

RECTANGLES_MAX = 24_000
"""
The most rectangles in all ring charts of a run, at about 18 bytes each. Above it, fewer samples are drawn.
"""

COLUMNS_MAX = 1000
"""The most samples that are drawn per ring."""
COLUMNS_MIN = 60
"""The number of samples at which downsampling stops, even if there are too many rectangles."""
HEIGHT_PX = 256
RINGS_TALL_MAX = 4
"""The most rings that are drawn at full height. With more rings, each chart is half as high."""
NO_OWNER = -1
"""The owner index of a cell that has no owner."""
IPV4 = 4
GUTTER_CHARACTERS = 14
"""The most characters of an address label in the left margin."""


@dataclass(frozen=True, slots=True)
class Column:
    """The owner of each cell during one period. `left` and `right` are in plot units."""

    left: int
    right: int
    cells: tuple[int, ...]
    """The owner of each cell, as an index into `Chart.owners` or `NO_OWNER`."""


@dataclass(frozen=True, slots=True)
class Rectangle:
    """A block of cells with one owner. x is in plot units, y is in cells, and the ends are exclusive."""

    left: int
    top: int
    right: int
    bottom: int

    @property
    def size(self) -> int:
        """The area of the rectangle, in plot units times cells."""
        return (self.right - self.left) * (self.bottom - self.top)

    @property
    def path(self) -> str:
        """The rectangle as an SVG path."""
        width = self.right - self.left
        return f"M{self.left} {self.top}h{width}v{self.bottom - self.top}h-{width}z"


def columns_of(chart: Chart, ring: str, axis: TimeAxis, columns_max: int = COLUMNS_MAX) -> list[Column]:
    """Returns at most `columns_max` + 1 columns for a ring, one for each interval between samples."""
    picked = [
        chart.samples[index]
        for index in downsample_indices([sample.at for sample in chart.samples], columns_max)
    ]
    edges = [axis.x(sample.at) for sample in picked] + [WIDTH]
    return [
        Column(left, right, sample.bands[ring])
        for sample, left, right in zip(picked, edges[:-1], edges[1:], strict=True)
        if right > left and ring in sample.bands
    ]


def rectangles(columns: Sequence[Column]) -> dict[int, list[Rectangle]]:
    """
    Merges the columns' cells into rectangles in one pass, and returns them by owner index.

    Cells without an owner are omitted.
    """
    by_owner: dict[int, list[Rectangle]] = {}
    # The left edge of each unfinished rectangle, keyed by its owner, top and bottom.
    left_edges: dict[tuple[int, int, int], int] = {}
    # The right edge of the previous column. After a gap between columns, no rectangle continues.
    previous_right = 0
    for column in columns:
        runs = dict.fromkeys(_runs(column.cells))
        joined = column.left == previous_right
        for run in [run for run in left_edges if not joined or run not in runs]:
            _close_rectangle(by_owner, run, left_edges.pop(run), previous_right)
        for run in runs:
            left_edges.setdefault(run, column.left)
        previous_right = column.right
    for run, left in left_edges.items():
        _close_rectangle(by_owner, run, left, previous_right)
    return by_owner


def _close_rectangle(
    by_owner: dict[int, list[Rectangle]], run: tuple[int, int, int], left: int, right: int
) -> None:
    owner, top, bottom = run
    if owner != NO_OWNER:
        by_owner.setdefault(owner, []).append(Rectangle(left, top, right, bottom))


def _runs(cells: Sequence[int]) -> list[tuple[int, int, int]]:
    """Returns the owner, first cell and exclusive end of each sequence of cells with the same owner."""
    runs, top = [], 0
    for owner, same in groupby(cells):
        bottom = top + len(list(same))
        runs.append((owner, top, bottom))
        top = bottom
    return runs


def draw_rings(chart: Chart, scene: Scene, palette: Palette) -> Markup:
    """Draws a legend of all owners and a chart for each ring, or nothing if there are no rings."""
    if not chart.rings or not chart.samples:
        return Markup()
    columns_max = COLUMNS_MAX
    by_ring = {
        ring: rectangles(columns_of(chart, ring, scene.axis, columns_max)) for ring in sorted(chart.rings)
    }
    while (
        columns_max > COLUMNS_MIN
        and sum(len(r) for by_owner in by_ring.values() for r in by_owner.values()) > RECTANGLES_MAX
    ):
        columns_max //= 2
        by_ring = {ring: rectangles(columns_of(chart, ring, scene.axis, columns_max)) for ring in by_ring}
    machines = {name: index for index, name in enumerate(chart.machines)}
    seen = sorted(
        {owner for by_owner in by_ring.values() for owner in by_owner},
        key=lambda owner: (machines.get(machine_of(chart.owners[owner]), len(machines)), owner),
    )
    key = el(
        "div",
        many(_legend_entry(chart, owner, palette) for owner in seen),
        class_="key owners",
        aria_hidden="true",
    )
    charts = (
        _draw_ring(chart, ring, index, by_owner, scene, palette)
        for index, (ring, by_owner) in enumerate(by_ring.items())
    )
    return many([key, *charts])


def _legend_entry(chart: Chart, owner: int, palette: Palette) -> Markup:
    name = chart.owners[owner]
    return el("span", el("i", class_=f"swatch {palette.of_owner(name)}"), name, data_owner=machine_of(name))


def _draw_ring(
    chart: Chart, ring: str, index: int, by_owner: dict[int, list[Rectangle]], scene: Scene, palette: Palette
) -> Markup:
    height = HEIGHT_PX if len(chart.rings) <= RINGS_TALL_MAX else HEIGHT_PX // 2
    paths = many(
        el(
            "path",
            d="".join(rectangle.path for rectangle in by_owner[owner]),
            class_=f"own {palette.of_owner(chart.owners[owner])}",
            data_owner=machine_of(chart.owners[owner]),
            data_t=chart.owners[owner],
        )
        for owner in sorted(by_owner)
    )
    # Every rectangle is as tall as possible, so its top edge separates two owners. Its left edge may not.
    borders = "".join(
        f"M{rectangle.left} {rectangle.top}H{rectangle.right}"
        for owner in sorted(by_owner)
        for rectangle in by_owner[owner]
        if rectangle.top
    )
    scaled = el("g", paths, shape(borders, "border"), transform=f"scale(1 {height / BAND_CELLS:g})")
    labels = many(_label(chart.owners[owner], by_owner[owner], height, palette) for owner in sorted(by_owner))
    context = scene.context(height, shaded=False)
    span = _Span.of(chart.rings[ring])
    body = draw(
        Area(
            ident=f"{scene.ident}-ring{index}",
            title=f"Owners of the ring {ring} over time",
            text=_describe(chart, ring),
            height_px=height,
            ticks=scene.axis.ticks,
            stretched=many([_background(chart, ring, scene, height), scaled, context.stretched]),
            upright=many([labels, context.upright]),
            values=span.gutter(height),
            data=(("plot", "ring"), ("end", f"{scene.axis.end:g}"), *span.data, ("cells", str(BAND_CELLS))),
            kind="ring",
        )
    )
    return el(
        "figure",
        el("figcaption", el("b", ring), " ", el("span", span.description or chart.rings[ring])),
        body,
    )


def _background(chart: Chart, ring: str, scene: Scene, height: int) -> Markup:
    """Draws a background for the periods with samples. It stays visible where addresses have no owner."""
    columns = columns_of(chart, ring, scene.axis)
    spans: list[tuple[int, int]] = []
    for column in columns:
        if spans and spans[-1][1] == column.left:
            spans[-1] = (spans[-1][0], column.right)
        else:
            spans.append((column.left, column.right))
    path = "".join(f"M{left} 0H{right}V{height}H{left}z" for left, right in spans)
    return el("path", d=path, class_="nobody", data_t="nobody")


def _label(owner: str, owned: Sequence[Rectangle], height: int, palette: Palette) -> Markup | None:
    """Draws the owner's name on its largest rectangle, clipped to fit. Returns None if that is too small."""
    largest = max(owned, key=lambda rectangle: rectangle.size)
    height_px = (largest.bottom - largest.top) * height / BAND_CELLS
    if height_px < 11 or largest.right - largest.left < WIDTH / 25:  # noqa: PLR2004 - the height of the text
        return None
    return el(
        "svg",
        el("text", owner, x=5, y=f"{height_px / 2 + 3.5:g}"),
        x=percent(largest.left / WIDTH),
        y=f"{largest.top * height / BAND_CELLS:g}",
        width=percent((largest.right - largest.left) / WIDTH),
        height=f"{height_px:g}",
        class_=f"label {palette.ink_on(owner)}",
    )


def _describe(chart: Chart, ring: str) -> str:
    """Returns a description for screen readers, with the number of changes and each owner's final share."""
    last = next((sample.bands[ring] for sample in reversed(chart.samples) if ring in sample.bands), ())
    owners = sorted(set(last), key=lambda owner: (-last.count(owner), owner))
    shares = (
        f"{'nobody' if owner == NO_OWNER else chart.owners[owner]} "
        f"{100 * last.count(owner) / len(last):.0f} %"
        for owner in owners
    )
    moves = sum(
        before.bands.get(ring) != after.bands.get(ring)
        for before, after in zip(chart.samples, chart.samples[1:], strict=False)
    )
    return f"{chart.rings[ring]}. {noun(moves, 'change')} between samples. At the end: {', '.join(shares)}."


@dataclass(frozen=True, slots=True)
class _Span:
    """The address ranges that a ring covers, which may be unknown."""

    parts: tuple[tuple[int, int], ...] = ()
    """The first address and the size of each range. Empty if the ranges could not be parsed."""
    version: int = IPV4

    @classmethod
    def of(cls, text: str) -> _Span:
        """Parses the first and last address of each range, or returns an empty span if that fails."""
        words = text.replace("-", " ").split()
        try:
            addresses = [ip_address(word) for word in words if word[0] in "0123456789abcdef:"]
        except ValueError:
            return cls()
        if not addresses or len(addresses) % 2:
            return cls()
        ends = zip(addresses[::2], addresses[1::2], strict=True)
        return cls(
            tuple((int(first), int(last) - int(first) + 1) for first, last in ends), addresses[0].version
        )

    @property
    def size(self) -> int:
        """The total number of addresses in all ranges."""
        return sum(size for _, size in self.parts)

    @property
    def description(self) -> str:
        """The ranges as human-readable text."""
        return ", ".join(
            f"{self._text(first)} to {self._text(first + size - 1)}" for first, size in self.parts
        )

    def _text(self, number: int) -> str:
        return str(IPv4Address(number) if self.version == IPV4 else IPv6Address(number))

    def _address(self, offset: int) -> str:
        """Returns the address at this offset as a label. A long address keeps only its end, which differs."""
        for first, size in self.parts:
            if offset < size:
                text = self._text(first + offset)
                return text if len(text) <= GUTTER_CHARACTERS else f"…{text[1 - GUTTER_CHARACTERS :]}"
            offset -= size
        raise IndexError(offset)

    @property
    def data(self) -> tuple[tuple[str, str], ...]:
        """The `data-` attributes from which the page's script computes the address under the pointer."""
        if not self.parts:
            return ()
        firsts, sizes = (" ".join(map(str, numbers)) for numbers in zip(*self.parts, strict=True))
        return (("first", firsts), ("size", sizes), ("version", str(self.version)))

    def gutter(self, height: int) -> list[tuple[float, str]]:
        """Returns the address labels for the top, each quarter and the bottom, with their y positions."""
        if not self.parts:
            return []
        offsets = [self.size * quarter // 4 for quarter in range(4)] + [self.size - 1]
        return [(height * index / 4, self._address(offset)) for index, offset in enumerate(offsets)]
