"""The rules for Service addresses cost little for each packet and each change, however many there are."""

from __future__ import annotations

from ipaddress import ip_address, ip_network

import pytest

from weaveipam.routing.firewall.chains import SERVICES, host_ports_chain, services_chain
from weaveipam.routing.firewall.rule_tree import Tree, root_of, tree_changes
from weaveipam.routing.model import Address, Port


def tree_of(addresses: list[Address]) -> Tree:
    """The port filter for Services with one port."""
    chain = services_chain(addresses[0].version, {address: [Port("tcp", 80)] for address in addresses})
    assert chain is not None
    return chain.tree


def rules_passed(tree: Tree, chain: str, address: Address) -> list[str]:
    """All rules in the chains that a packet to an address enters."""
    jumps = (rule.split() for rule in tree[chain] if SERVICES in rule)
    entered = (words[-1] for words in jumps if address in ip_network(words[1]))
    return [*tree[chain], *(rule for name in entered for rule in rules_passed(tree, name, address))]


@pytest.mark.parametrize(("first", "step"), [("198.18.0.1", 1), ("2001:db8::80", 1 << 32)])
def test_two_thousand_services(first: str, step: int) -> None:
    """A packet passes a few dozen rules, or one if it is not for a Service, and a change writes a few."""
    addresses = [ip_address(first) + number * step for number in range(2000)]
    tree = tree_of(addresses)

    passed = rules_passed(tree, root_of(SERVICES), addresses[777])
    assert f"-d {ip_network(addresses[777])} -j DROP" in passed
    assert len(passed) < 60
    assert 1 == len(rules_passed(tree, root_of(SERVICES), addresses[0] - 1000))
    assert len([*tree_changes(tree, tree_of([*addresses, addresses[-1] + step]))]) <= 8


def test_host_ports_stay_on_the_own_address() -> None:
    """A few ranges exempt all Service addresses from host ports, but no own address between them."""
    addresses = [ip_address("198.18.0.1") + 2 * number for number in range(2000)]
    own = addresses[500] + 1

    chain = host_ports_chain(4, addresses, [own])

    assert chain is not None
    covered = {address for rule in chain.rules for address in ip_network(rule.split()[1])}
    assert covered.issuperset(addresses)
    assert own not in covered
    assert len(chain.rules) < 30
