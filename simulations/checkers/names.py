"""
Checks that a name gets the same addresses again, wherever it asks.

The check ends for a name once a daemon has lost its disk, or a pool was changed in another way than by adding
addresses. Nor does it apply if a leaving daemon transferred the address. While the address moves from one
daemon to another, another client may get it, but only from a daemon that has hardly any others.

A name keeps its addresses when its daemon is removed. The electors learn them only after the answer to the
client. So that is certain only if most of them were connected for a moment after this answer.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from simulations.checkers.base import Address, Questions, meet, shown
from simulations.checkers.cooldown import FREE_ENOUGH
from simulations.simulator.facts import (
    Asked,
    Changing,
    Condemned,
    Connected,
    Fact,
    Forgot,
    Given,
    NameLost,
    Removed,
)
from weaveipam.core.protocol.keys import KEPT, kept_key
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.state.sticky_names import sticky_name_of

STORED_S = 1.0
"""Seconds after which connected electors have stored the addresses of a name."""


class Names:
    """The promise to clients that request sticky addresses."""

    name = "names"

    def __init__(self) -> None:
        self._questions = Questions()
        self._had: dict[tuple[str, str], tuple[Address, ...]] = {}
        """By network and name."""
        self._asked_at: dict[tuple[str, str], set[str]] = {}
        """By network and name: the machines to which its addresses may be on their way."""
        self._is_connected = False
        self._stored_at: dict[tuple[str, str], float] = {}
        """By network and name: from when on the electors have its addresses."""

    def hear(self, fact: Fact) -> Iterator[str]:
        """As `Checker.hear`."""
        asked = self._questions.hear(fact)
        match fact:
            case Given() if asked is not None:
                yield from self._judge(asked, fact)
            case Asked(wish=Allocate(sticky=True) as wish):
                self._asked_at.setdefault((wish.network, sticky_name_of(wish)), set()).add(fact.machine)
            case Asked(give=False, key=key) if key.startswith(KEPT):  # a release of the name's address
                self._had = {name: had for name, had in self._had.items() if kept_key(name[1]) != key}
            case NameLost():
                self._had = {name: had for name, had in self._had.items() if name[1] != fact.name}
            case Connected():
                self._is_connected = fact.holds
                self._stored_at = {name: at for name, at in self._stored_at.items() if at <= fact.when}
            case Condemned() | Removed():
                self._had = {name: had for name, had in self._had.items() if self._lasts(name, fact.when)}
            case Forgot() | Changing(only_adds=False):
                self._had.clear()
                self._stored_at.clear()
            case _:
                pass

    def _lasts(self, name: tuple[str, str], now: float) -> bool:
        """Whether a name surely keeps its addresses if any daemon is removed now."""
        return self._stored_at.get(name, math.inf) <= now

    def _judge(self, asked: Asked, answer: Given) -> Iterator[str]:
        name, given = None, answer.addresses
        if asked.wish is not None and asked.wish.sticky:
            name = (asked.wish.network, sticky_name_of(asked.wish))
            if name not in self._had:
                self._stored_at.pop(name, None)
            if self._is_connected:
                self._stored_at.setdefault(name, answer.when + STORED_S)
            had = self._had.setdefault(name, given)
            if had != given:
                has, once = (", ".join(map(shown, addresses)) for addresses in (given, had))
                yield f"{asked.machine} gave {has} to {asked.key} in the name {name[1]}, which had {once}"
        for other in [other for other, had in self._had.items() if other != name and meet(had, given)]:
            del self._had[other]
            is_sure = self._lasts(other, answer.when) or asked.machine in self._asked_at[other]
            if is_sure and (answer.free_before or 0) > FREE_ENOUGH:
                yield (
                    f"{asked.machine} gave {', '.join(map(shown, given))} of the name {other[1]} "
                    f"to {asked.key}, with {answer.free_before} free"
                )
