"""
One colour for each machine, and a paler one for its later identities.

The first nine are Paul Tol's muted scheme. Each further one was chosen to be as far as possible, in OKLab,
from all before it as seen with full, red-blind, green-blind and blue-blind eyes. Then they were ordered so
that adjacent colours differ most, since machines that are adjacent in the list are adjacent in a new ring. If
there are more machines than colours, colours repeat: names on large areas and under the pointer then
distinguish the machines.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from importlib.resources import files

from simulations.report.markup import Markup

COLOURS = tuple(
    re.findall(
        r"#[0-9a-f]{6}", files("weaveipam.daemon").joinpath("ui", "palette.js").read_text(encoding="utf-8")
    )
)
"""As #rrggbb, the same as on the page of a running cluster; chosen for light and dark pages."""

LIFE_MARK = "'"
"""Separates a machine's name from the number of its identity."""


def machine_of(owner: str) -> str:
    """The machine to which this owner belongs."""
    return owner.partition(LIFE_MARK)[0]


class Palette:
    """The colours of one run, as names of CSS classes: `cN` by machine, and `pale` for later identities."""

    def __init__(self, machines: Sequence[str], owners: Sequence[str] = ()) -> None:
        names = dict.fromkeys([*machines, *map(machine_of, owners)])
        self._places = {name: place % len(COLOURS) for place, name in enumerate(names)}

    def of_machine(self, name: str) -> str:
        """Classes of a machine."""
        return f"c{self._places[name]}"

    def of_owner(self, owner: str) -> str:
        """Classes of an owner."""
        machine = machine_of(owner)
        return self.of_machine(machine) if owner == machine else f"{self.of_machine(machine)} pale"

    def ink_on(self, owner: str) -> str:
        """`on-dark`, `on-light` or `on-pale`: the background for text on that owner's colour."""
        if owner != machine_of(owner):
            return "on-pale"
        red, green, blue = rgb(COLOURS[self._places[machine_of(owner)]])
        dark = 0.299 * red + 0.587 * green + 0.114 * blue < 140  # noqa: PLR2004 - the eye's weights, of 255
        return "on-dark" if dark else "on-light"


def rgb(colour: str) -> tuple[int, int, int]:
    """Red, green and blue, 0 to 255."""
    return int(colour[1:3], 16), int(colour[3:5], 16), int(colour[5:7], 16)


def rules() -> Markup:
    """The CSS of all classes."""
    return Markup("".join(f".c{place}{{--c:{colour}}}" for place, colour in enumerate(COLOURS)))
