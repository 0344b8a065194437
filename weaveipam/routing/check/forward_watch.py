"""
Observes whether the firewall really drops connections between pods, while its rules suggest that it does.

Probes cannot show this, because they expire before the forward hook. So two chains count the pods' own SYNs,
before and after all other chains of that hook. A healthy host has no such chains.
"""

from __future__ import annotations

import socket
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import product

from weaveipam.core.protocol.reports import Report
from weaveipam.routing.check.nftables_rules import text
from weaveipam.routing.kernel import nft_netlink as nft
from weaveipam.routing.kernel.netlink import FAMILIES, attributes
from weaveipam.routing.kernel.nft_expressions import (
    COUNTER,
    IP_FAMILY,
    IP_PROTOCOL,
    NETWORK,
    TRANSPORT,
    Field,
    equals,
    masked,
)
from weaveipam.routing.model import Prefix

TABLE = "weaveipam-watch"
SYNS_MIN = 5
"""The fewest SYNs from which the result changes."""
PREFIXES_MAX = 8
"""The most prefixes that are watched, because each pair needs a rule."""
_FORWARD = 2
_PRIORITIES = {"before": -1000, "after": 1000}
_ADDRESS_OFFSETS = {4: (12, 16), 6: (8, 24)}
_IS_SYN = equals(IP_PROTOCOL, bytes([socket.IPPROTO_TCP])) + equals(
    masked(Field(TRANSPORT, 13, 1), b"\x12"), b"\x02"
)
_WHY = "this host's firewall drops most new connections between pods. To allow them, see firewall-drops-pods"


class ForwardWatch:
    """Compares the two counts from one inspection to the next."""

    def __init__(self) -> None:
        self._prefixes: Sequence[Prefix] | None = None
        self._counts: Counter[str] = Counter()
        self._is_dropping = False

    def findings(self, prefixes: Sequence[Prefix]) -> list[Report]:
        """Returns a finding if most SYNs within these prefixes are dropped. No prefix ends the watch."""
        if prefixes != self._prefixes:
            nft.delete_table(nft.INET, TABLE)
            self._prefixes, self._is_dropping = prefixes, False
        if prefixes:
            with suppress(OSError), nft.Connection() as connection:  # the prediction is still reported
                self._update(connection, prefixes)
        return [Report.warning("packets-lost", why=_WHY)] if self._is_dropping else []

    def _update(self, connection: nft.Connection, prefixes: Sequence[Prefix]) -> None:
        counts: Counter[str] = Counter()
        for _, rule in connection.request(nft.GET_RULE, nft.INET, {1: TABLE}, nft.DUMP):
            *_, counter = nft.items(rule[4])
            counts[text(rule[2])] += int.from_bytes(attributes(counter[2], 0)[2])
        new = counts - self._counts
        if not counts:
            connection.commit([*_create_table(prefixes)])
            self._counts = counts
        elif new["before"] >= SYNS_MIN:
            self._counts, self._is_dropping = counts, 2 * new["after"] < new["before"]


def _create_table(prefixes: Sequence[Prefix]) -> Iterator[nft.Change]:
    largest = sorted(prefixes, key=lambda prefix: prefix.prefixlen)[:PREFIXES_MAX]
    yield nft.Change(nft.NEW_TABLE, nft.INET, {1: TABLE})
    for chain, priority in _PRIORITIES.items():
        yield nft.Change(nft.NEW_CHAIN, nft.INET, {1: TABLE, 3: chain, 4: {1: _FORWARD, 2: priority}})
        for source, target in product(largest, largest):
            if source.version == target.version:
                rule = _IS_SYN + equals(IP_FAMILY, bytes([FAMILIES[source.version]]))
                for offset, prefix in zip(_ADDRESS_OFFSETS[source.version], (source, target), strict=True):
                    mask = prefix.netmask.packed
                    rule += equals(masked(Field(NETWORK, offset, len(mask)), mask), prefix[0].packed)
                yield nft.Change(nft.NEW_RULE, nft.INET, {1: TABLE, 2: chain, 4: rule + COUNTER})
