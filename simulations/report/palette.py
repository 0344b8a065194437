"""
Assigns a colour to each machine, and a paler shade of it to the machine's later identities.

The first nine colours are Paul Tol's muted scheme. Each further colour was chosen to be as far as possible in
OKLab from all earlier ones, under normal vision and under red, green and blue colour blindness. The colours
were then ordered so that adjacent ones differ most, because machines that are adjacent in the list are also
adjacent in a new ring.

If there are more machines than colours, the colours repeat. Labels on large areas and tooltips then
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
"""The colours as `#rrggbb`. They are shared with the daemon's web UI, and suit light and dark themes."""

IDENTITY_SEPARATOR = "'"
"""The separator between a machine's name and the number of its identity, as in `n1'2`."""


def machine_of(owner: str) -> str:
    """Returns the name of the machine to which an owner identity belongs."""
    return owner.partition(IDENTITY_SEPARATOR)[0]


class Palette:
    """The colours of one run as CSS classes: `cN` for a machine, plus `pale` for its later identities."""

    def __init__(self, machines: Sequence[str], owners: Sequence[str] = ()) -> None:
        names = dict.fromkeys([*machines, *map(machine_of, owners)])
        self._places = {name: index % len(COLOURS) for index, name in enumerate(names)}

    def of_machine(self, name: str) -> str:
        """Returns the CSS class of a machine's colour."""
        return f"c{self._places[name]}"

    def of_owner(self, owner: str) -> str:
        """Returns the CSS classes of an owner identity's colour."""
        machine = machine_of(owner)
        return self.of_machine(machine) if owner == machine else f"{self.of_machine(machine)} pale"

    def ink_on(self, owner: str) -> str:
        """
        Returns the CSS class that keeps text legible on the owner's colour.

        The class is `on-dark`, `on-light` or `on-pale`.
        """
        if owner != machine_of(owner):
            return "on-pale"
        red, green, blue = rgb(COLOURS[self._places[machine_of(owner)]])
        dark = 0.299 * red + 0.587 * green + 0.114 * blue < 140  # noqa: PLR2004 - luma, from 0 to 255
        return "on-dark" if dark else "on-light"


def rgb(colour: str) -> tuple[int, int, int]:
    """Returns the red, green and blue components of a `#rrggbb` colour, each from 0 to 255."""
    return int(colour[1:3], 16), int(colour[3:5], 16), int(colour[5:7], 16)


def rules() -> Markup:
    """Returns the CSS rules that define the colour classes."""
    return Markup("".join(f".c{index}{{--c:{colour}}}" for index, colour in enumerate(COLOURS)))
