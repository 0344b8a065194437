"""
Observes whether the firewall really drops connections between pods, while its rules suggest that it does.

Probes cannot show this, because they expire before the forward hook. So two chains count the pods' own SYNs,
before and after all other chains of that hook. A healthy host has no such chains.
"""

from __future__ import annotations

import socket
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import product

from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.kernel.nft_expressions import COUNTER, Expressions, equals, has_version
from weaveipam.routing.kernel.nft_schema import INET
from weaveipam.routing.kernel.own_table import Definition, NftChain, OwnTable
from weaveipam.routing.kernel.rules import DESTINATION, IP_PROTOCOL, SOURCE, Field
from weaveipam.routing.model import Prefix

TABLE = "weaveipam-watch"
SYNS_MIN = 5
"""The fewest SYNs from which the result changes."""
PREFIXES_MAX = 8
"""The most prefixes that are watched, because each pair needs a rule."""
_PRIORITIES = {"before": -1000, "after": 1000}
_TCP_FLAGS = Field("transport", 1, 13)
_IS_SYN = equals(IP_PROTOCOL, bytes([socket.IPPROTO_TCP])) + equals(_TCP_FLAGS.masked(b"\x12"), b"\x02")
_DROPPING = Problem(
    "packets-lost",
    "this host's firewall drops most new connections between pods.",
    steps=("To allow them, see firewall-drops-pods",),
)


class ForwardWatch:
    """Compares the two counts from one inspection to the next."""

    def __init__(self) -> None:
        self._prefixes: Sequence[Prefix] | None = None
        self._counts: Counter[str] = Counter()
        self._is_dropping = False
        self._table = OwnTable(INET, TABLE)

    def findings(self, prefixes: Sequence[Prefix]) -> list[Problem]:
        """Returns a finding if most SYNs within these prefixes are dropped. No prefix ends the watch."""
        if prefixes != self._prefixes:
            self._table.remove()
            self._prefixes, self._is_dropping = prefixes, False
        if prefixes:
            with suppress(OSError):  # the prediction is still reported
                self._update(prefixes)
        return [_DROPPING] if self._is_dropping else []

    def _update(self, prefixes: Sequence[Prefix]) -> None:
        counts = self._table.read_counters()
        new = counts - self._counts
        if not counts:
            self._table.install(_definition(prefixes), lease_s=0)
            self._counts = counts
        elif new["before"] >= SYNS_MIN:
            self._counts, self._is_dropping = counts, 2 * new["after"] < new["before"]


def _definition(prefixes: Sequence[Prefix]) -> Definition:
    def is_within(fields: Mapping[int, Field], prefix: Prefix) -> Expressions:
        return equals(fields[prefix.version].masked(prefix.netmask.packed), prefix[0].packed)

    largest = sorted(prefixes, key=lambda prefix: prefix.prefixlen)[:PREFIXES_MAX]
    rules = [
        _IS_SYN + has_version(one.version) + is_within(SOURCE, one) + is_within(DESTINATION, other) + COUNTER
        for one, other in product(largest, largest)
        if one.version == other.version
    ]
    return Definition([NftChain(name, rules, "forward", priority) for name, priority in _PRIORITIES.items()])
