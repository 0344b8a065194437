"""
Arranges iptables rules for many addresses in a tree of chains. This module performs no I/O.

Each level of the tree selects one hexadecimal digit of the destination. So a packet passes only a few rules,
and a new address changes only a few, also on kernels without ipset or nftables sets.

The order of the rules in a chain does not matter, except that those that drop come last. Rules must be
spelled as `iptables -S` prints them, because they are compared with that listing.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from hashlib import blake2b
from ipaddress import ip_network
from itertools import groupby
from typing import TypeAlias

from weaveipam.routing.model import Address

Tree: TypeAlias = Mapping[str, AbstractSet[str]]
"""The rules of each chain, by the chain's name."""
Leaf: TypeAlias = tuple[Address, Collection[str]]
"""An address with its rules."""

_DIGIT_BITS = 4
_NAME_LENGTH_MAX = 28


def root_of(name: str) -> str:
    """Returns the name of the first chain of a tree."""
    return f"{name}-ALL"


def build_tree(name: str, leaves: Collection[Leaf]) -> Tree:
    """Returns the tree for one or more addresses of one IP version. Its chains' names start with `name`."""
    tree: dict[str, set[str]] = {}

    def rules_for(group: Sequence[Leaf]) -> Collection[str]:
        """Returns the rules of a single address, or the jump to a new chain for the common prefix."""
        (first, rules), (last, _) = group[0], group[-1]
        if len(group) == 1:
            return rules
        shift = ((int(first) ^ int(last)).bit_length() - 1) // _DIGIT_BITS * _DIGIT_BITS
        prefix = ip_network((first.packed, first.max_prefixlen - shift - _DIGIT_BITS), strict=False)
        chain = f"{name}-{blake2b(str(prefix).encode()).hexdigest()}"[:_NAME_LENGTH_MAX]
        parts = groupby(group, lambda leaf: int(leaf[0]) >> shift)
        tree[chain] = {rule for _, part in parts for rule in rules_for([*part])}
        return [f"-d {prefix} -j {chain}" if prefix.prefixlen else f"-j {chain}"]

    tree[root_of(name)] = set(rules_for(sorted(leaves, key=lambda leaf: int(leaf[0]))))
    return tree


def parse_tree(name: str, listing: str) -> Tree:
    """Returns the tree in the output of `iptables -S`."""
    tree: dict[str, set[str]] = {}
    for line in listing.splitlines():
        if line.startswith((f"-N {name}-", f"-A {name}-")):
            _, chain, *rule = line.split(" ", 2)
            tree.setdefault(chain, set()).update(rule)
    return tree


def tree_changes(before: Tree, after: Tree) -> Iterator[str]:
    """Yields the lines for `iptables-restore --noflush` that turn one tree into another."""
    # A declaration creates a new chain, and empties an old one.
    yield from (f":{chain} - [0:0]" for chain in sorted(before.keys() ^ after.keys()))
    for chain, rules in after.items():
        old = before.get(chain, frozenset())
        yield from (f"-D {chain} {rule}" for rule in sorted(old - rules))
        for rule in sorted(rules - old):
            yield f"{'-A' if rule.endswith('DROP') else '-I'} {chain} {rule}"
    yield from (f"-X {chain}" for chain in sorted(before.keys() - after.keys()))
