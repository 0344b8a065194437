"""
Reads the nftables rules of other programs.

This module reads only the chains that a packet enters, and looks up set elements individually, so the size of
kube-proxy's ruleset does not matter.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator, Mapping, Sequence
from functools import partial
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.routing.check.nftables_rules import (
    FAMILIES,
    Expression,
    data,
    loads_source,
    number,
    steps,
    text,
)
from weaveipam.routing.check.verdicts import Hook, Packet, admits_other_clients, dropping_chain
from weaveipam.routing.kernel.netlink import attributes
from weaveipam.routing.kernel.nft_netlink import (
    DUMP,
    GET_CHAIN,
    GET_ELEMENT,
    GET_RULE,
    GET_SET,
    GET_TABLE,
    INET,
    Attributes,
    Connection,
    items,
)
from weaveipam.routing.model import Address

_FAMILY_NAMES: Mapping[int, str] = {INET: "inet", 2: "ip", 10: "ip6"}
_HOOKS: Mapping[int, Hook] = {1: "input", 2: "forward", 3: "output"}
_DORMANT = 1
"""The flag of a table that is disabled."""
_SKIPPED = frozenset({"nat", "mangle", "raw", "kube-proxy"})
"""Tables that are not firewalls, and that may be large or change often."""


class _TableId(NamedTuple):
    family: int
    table: str


class Nftables:
    """This host's nftables firewalls, with a cache of their base chains."""

    def __init__(self) -> None:
        self._tables: Mapping[_TableId, bytes] = {}
        """The handle and object count of each table when `_bases` was read, to detect changes."""
        self._bases: list[tuple[_TableId, str]] = []
        """The table and name of each base chain, which the kernel calls from a filter hook."""

    def drops(self, packets: Sequence[Packet], *, force_reload: bool) -> dict[Packet, tuple[str, str]]:
        """
        Returns the table, such as `inet firewalld`, and the chain that drop or reject each packet.

        Args:
            packets: The test packets. Those that may pass are omitted from the result.
            force_reload: Whether to list all chains even if the tables seem unchanged. That is expensive,
                because the kernel cannot list the chains of a single table, and kube-proxy can have 100,000.

        Raises:
            OSError: the kernel has no nftables, or the rules changed while they were being read.
        """
        result: dict[Packet, tuple[str, str]] = {}
        with Connection() as connection:
            self._refresh_bases(connection, force_reload=force_reload)
            for name, base in self._bases:
                table = _Table(connection, name)
                # Chain attributes: 3 is the name, and 5 is the policy, where 0 means drop.
                chain = table.request(GET_CHAIN, {3: base})[0]
                hook, policy_drops = _hook(chain), not number(chain.get(5, b"\1"))
                trace = partial(table.trace, base, policy_drops=policy_drops)
                for packet in packets:
                    if packet.hook == hook and name.family in {INET, FAMILIES[packet.source.version]}:
                        culprit, named = trace(packet), table.named_sources(packet.source)
                        if culprit is not None and not admits_other_clients(packet, named, trace):
                            result.setdefault(packet, (f"{_FAMILY_NAMES[name.family]} {name.table}", culprit))
        return result

    def _refresh_bases(self, connection: Connection, *, force_reload: bool) -> None:
        """Lists the base chains again if a table has changed, or if `force_reload` is set."""
        # Table attributes: 2 holds the flags, 3 the object count, and 4 the handle.
        tables = {
            _TableId(family, text(table[1])): table.get(3, b"") + table.get(4, b"")
            for family, table in connection.request(GET_TABLE, 0, {}, DUMP)
            if family in _FAMILY_NAMES and text(table[1]) not in _SKIPPED and not number(table[2]) & _DORMANT
        }
        if force_reload or tables != self._tables:
            self._bases = [
                (name, text(chain[3]))
                for family in sorted({name.family for name in tables})
                for _, chain in connection.request(GET_CHAIN, family, {}, DUMP)
                if _hook(chain) is not None and (name := _TableId(family, text(chain[1]))) in tables
            ]
            self._tables = tables


def chain_rules(version: int, table: str, chain: str) -> Sequence[Sequence[Expression]]:
    """
    Returns the rules of a chain in an `ip` or `ip6` table, or no rules if the chain does not exist.

    Raises:
        OSError: the kernel has no nftables, or the rules changed while they were being read.
    """
    with Connection() as connection:
        return _Table(connection, _TableId(FAMILIES[version], table)).rules(chain)


def mapped_chains(version: int, table: str, name: str) -> Generator[str, None, None]:
    """
    Yields the chains that a verdict map jumps to. Reads only as much of the map as the caller consumes.

    Raises:
        OSError: the map does not exist, or the kernel has no nftables.
    """
    with Connection() as connection:
        for _, values in connection.request(GET_ELEMENT, FAMILIES[version], {1: table, 2: name}, DUMP):
            # Attribute 3 lists the elements. The chain name is nested in attribute 2 at each level: the
            # element's data, the data's verdict, and the verdict's chain.
            for element in items(values.get(3, b"")):
                verdict = attributes(attributes(element.get(2, b""), 0).get(2, b""), 0)
                yield text(verdict.get(2, b""))


def _hook(chain: Mapping[int, bytes]) -> Hook | None:
    """Returns the hook of a base chain of type `filter`, or None for any other chain."""
    # Attribute 7 is the chain's type, and attribute 4 contains the hook number.
    return _HOOKS.get(number(attributes(chain[4], 0)[1])) if chain.get(7) == b"filter\0" else None


class _Table:
    """An implementation of `nftables_rules.RuleTable` that queries the kernel and caches the results."""

    def __init__(self, connection: Connection, name: _TableId) -> None:
        self._connection = connection
        self._id = name
        self._rules: dict[str, list[list[Expression]]] = {}
        self._key_bytes: dict[str, int] = {}
        self._elements: dict[tuple[str, bytes], bytes | None] = {}

    def request(self, kind: int, body: Attributes, flags: int = 0) -> list[dict[int, bytes]]:
        responses = self._connection.request(kind, self._id.family, {1: self._id.table, **body}, flags)
        return [values for _, values in responses]

    def rules(self, chain: str) -> Sequence[Sequence[Expression]]:
        if chain not in self._rules:
            # Attribute 4 of a rule lists its expressions, each with a name (1) and its own attributes (2).
            self._rules[chain] = [
                [
                    Expression(text(part[1]), attributes(part.get(2, b""), 0))
                    for part in items(rule.get(4, b""))
                ]
                for rule in self.request(GET_RULE, {2: chain}, DUMP)
            ]
        return self._rules[chain]

    def trace(self, base: str, packet: Packet, *, policy_drops: bool) -> str | None:
        return dropping_chain(partial(steps, self, packet), base, policy_drops=policy_drops)

    def named_sources(self, like: Address) -> Iterator[Address]:
        """Yields the start of each source range in the chains read so far, and possibly other addresses."""
        size = len(like.packed)
        for rule in [rule for rules in self._rules.values() for rule in rules]:
            for index, expression in enumerate(rule):
                if loads_source(expression, like.version):
                    for value in self._compared_values(rule[index:]):
                        # A prefix of whole bytes is shorter than an address, and a concatenation is longer.
                        for start in range(0, max(len(value) - size, 0) + 1, 4):
                            yield ip_address(value[start : start + size].ljust(size, b"\0"))

    def _compared_values(self, expressions: Sequence[Expression]) -> Iterator[bytes]:
        """Yields the constant, the lower bound or the set's keys of the first comparison."""
        for name, values in expressions:
            if name in {"cmp", "range"}:
                yield data(values[3])
                return
            if name == "lookup":
                with Connection() as connection:  # the caller may abandon the dump of a large set
                    body = {1: self._id.table, 2: text(values[1])}
                    for _, page in connection.request(GET_ELEMENT, self._id.family, body, DUMP):
                        yield from (data(element[1]) for element in items(page.get(3, b"")) if 1 in element)
                return

    def key_bytes(self, name: str) -> int:
        if name not in self._key_bytes:
            # Set attributes: 2 is the name, and 5 is the key length.
            self._key_bytes[name] = number(self.request(GET_SET, {2: name})[0][5])
        return self._key_bytes[name]

    def element(self, name: str, key: bytes) -> bytes | None:
        if (name, key) not in self._elements:
            try:
                (element,) = items(self.request(GET_ELEMENT, {2: name, 3: [{1: {1: key}}]})[0][3])
                self._elements[name, key] = element.get(2, b"")
            except FileNotFoundError:
                self._elements[name, key] = None
        return self._elements[name, key]
