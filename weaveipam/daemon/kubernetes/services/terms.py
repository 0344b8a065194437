"""
Assigns a term to each Service address that this node holds, so that all daemons agree on who keeps it.

Only one node may announce a `local` (layer 2) address, but after a network partition, two nodes can hold it.
Each node therefore publishes a *term* with each of its addresses. As in Raft, this is a counter that every
takeover increments, and the node with the higher term keeps the address. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

YIELDING = 0
"""
The lowest term, which an isolated node uses for an address that another node also holds.

Clients probably reach the other node, so that node should keep the address when the partition heals.
"""
BASE = 1
"""The term of an address whose history is unknown. Any takeover gets a higher term."""


def advance_terms(
    terms: Mapping[str, int], held: Collection[str], rivals: Mapping[str, int], *, is_isolated: bool
) -> dict[str, int]:
    """
    Returns the new term of each address that this node holds, sorted by address.

    Args:
        terms: The result of the previous call.
        held: The addresses in this node's kernel.
        rivals: The highest term of each address among the other members, including dead ones.
        is_isolated: Whether this node has lost contact with its gateway or with most other nodes.
    """

    def term_of(address: str) -> int:
        """Returns the new term of one address. A newly held address outranks all its other holders."""
        rival = rivals.get(address)
        if is_isolated and rival is not None and rival > YIELDING:
            return YIELDING
        if address not in terms:
            return max(rival or BASE, BASE) + 1
        return max(terms[address], BASE) if rival is None else terms[address]

    return {address: term_of(address) for address in sorted(held)}
