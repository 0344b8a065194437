"""
Numbers the local addresses that this node holds, so that all daemons agree on the incumbent. Without I/O.

If two nodes hold one address, as after a network partition, the higher term keeps it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from weaveipam.core.protocol.node_profile import NodeProfile

YIELDING = 0
"""The term of a contested address on a node that was cut off, because clients probably use the other node."""
BASE = 1
"""The term of an address whose history is unknown. Any takeover has a higher one."""


def advance_terms(
    terms: Mapping[str, int], held: Collection[str], others: Iterable[NodeProfile], *, is_cut_off: bool
) -> dict[str, int]:
    """
    Returns the term of each held address, sorted by address.

    Args:
        terms: The previous result.
        held: The addresses in this node's kernel.
        others: The profiles of the other members, including dead ones.
        is_cut_off: Whether this node has lost its gateway or most other nodes.
    """
    rivals: dict[str, int] = {}
    for node in others:
        for address, term in (node.terms or {}).items():
            rivals[address] = max(term, rivals.get(address, term))

    def term_of(address: str) -> int:
        rival = rivals.get(address)
        if is_cut_off and rival is not None and rival > YIELDING:
            return YIELDING
        if address not in terms:
            return max(rival or BASE, BASE) + 1
        return max(terms[address], BASE) if rival is None else terms[address]

    return {address: term_of(address) for address in sorted(held)}
