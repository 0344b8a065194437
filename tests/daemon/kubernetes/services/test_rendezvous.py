"""The hash that chooses among equal nodes."""

from __future__ import annotations

import hashlib

from hypothesis import given
from hypothesis import strategies as st

from weaveipam.daemon.kubernetes.services.rendezvous import Rendezvous


@given(st.lists(st.frozensets(st.sampled_from("abcdefg"), min_size=1)))
def test_earlier_calls_change_nothing(sets: list[frozenset[str]]) -> None:
    """Whatever was computed before, each choice matches earlier releases, which hash all nodes each time."""
    rendezvous = Rendezvous()
    for nodes in sets:
        expected = min(nodes, key=lambda node: hashlib.sha256(f"{node} 192.0.2.1".encode()).digest())

        assert expected == rendezvous.first("192.0.2.1", nodes)


def test_a_change_of_members_costs_few_hashes() -> None:
    """A lost node costs hashes only for its own addresses, and a new one two for each address."""
    rendezvous, nodes = Rendezvous(), frozenset(f"node-{number}" for number in range(100))
    addresses = [f"192.0.2.{number}" for number in range(100)]
    chosen = [rendezvous.first(address, nodes) for address in addresses]

    def cost(candidates: frozenset[str]) -> int:
        before = rendezvous.hashes
        for address in addresses:
            rendezvous.first(address, candidates)
        return rendezvous.hashes - before

    assert 99 * chosen.count(chosen[0]) == cost(nodes - {chosen[0]})
    assert 2 * len(addresses) == cost(nodes)
