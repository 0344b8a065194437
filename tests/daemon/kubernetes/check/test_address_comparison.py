"""Comparing the addresses in use with allocations, also if two networks have the same range."""

from __future__ import annotations

from collections.abc import Sequence

from ring.address import parse_address, parse_range
from weaveipam.core.protocol.values import Allocation, Assigned, Pool, PoolRange
from weaveipam.daemon.kubernetes.check.address_comparison import AddressComparison
from weaveipam.daemon.kubernetes.check.address_users import Use

FAMILY, RANGE = parse_range("10.32.0.0/24")
EXCLUDED, RESERVED = (parse_range(text)[1] for text in ("10.32.0.192/26", "10.32.0.128/26"))
PART = PoolRange(FAMILY, RANGE, 24, RANGE.start + 1, (EXCLUDED,), (RESERVED,))
POOLS = [Pool(network, network, (PART,)) for network in ("default", "red")]


def use(name: str, address: str, nad: str = "") -> Use:
    """An address of a pod."""
    return Use(*parse_address(address), f"shop/{name}", nad=nad)


def allocation(name: str, addresses: str, network: str = "default") -> Allocation:
    """The allocation of a pod."""
    given = Assigned(network, *parse_range(addresses), 24, None)
    return Allocation(name, network, (given,), durable=False, labels=(("namespace", "shop"), ("pod", name)))


def suspects(uses: Sequence[Use], allocations: Sequence[Allocation]) -> list[tuple[str, str, bool]]:
    """The network, the pods' names, and whether there is an allocation."""
    comparison = AddressComparison(POOLS)
    for each in uses:
        comparison.add_use(each)
    for held in allocations:
        comparison.add_allocation(held)
    return [
        (suspect.network, "".join(each.name[-1] for each in suspect.uses), suspect.is_allocated)
        for suspect in filter(None, comparison.suspects())
    ]


def test_duplicates_and_unallocated_addresses_are_found() -> None:
    """Duplicate and unallocated addresses are found. An allocated block covers all its addresses."""
    uses = [use("a", "10.32.0.2"), use("b", "10.32.0.2"), use("c", "10.32.0.3"), use("d", "10.32.0.19")]

    found = suspects(uses, [allocation("a", "10.32.0.2"), allocation("x", "10.32.0.16/30")])

    assert [("default", "ab", True), ("default", "c", False)] == found


def test_addresses_that_no_pool_assigns_are_ignored() -> None:
    """Gateways, excluded addresses and addresses of other IPAMs are ignored, as no pool assigns them."""
    assert [] == suspects([use("a", "10.32.0.1"), use("b", "10.32.0.200"), use("c", "10.33.0.2")], [])


def test_reserved_addresses_need_no_allocation() -> None:
    """
    Reserved addresses must be unique, but need no allocation.

    During a migration, the previous IPAM still assigns them.
    """
    uses = [use("a", "10.32.0.130"), use("b", "10.32.0.131"), use("c", "10.32.0.131")]

    assert [("default", "bc", True)] == suspects(uses, [])


def test_a_service_conflicts_with_a_pod_of_the_same_name() -> None:
    """A Service and a pod with the same name are different users, so sharing an address is a conflict."""
    pod = use("a", "10.32.0.2")

    assert [("default", "aa", False)] == suspects([pod, pod._replace(is_service=True)], [])


def test_networks_are_separate() -> None:
    """A pod without an allocation is in the network of the other pods of its attachment."""
    uses = [use("a", "10.32.0.2"), use("b", "10.32.0.2", "vlan")]
    uses += [use("c", "10.32.0.3"), use("d", "10.32.0.3", "vlan")]
    held = [allocation("a", "10.32.0.2"), allocation("b", "10.32.0.2", "red"), allocation("c", "10.32.0.3")]

    assert [("red", "d", False)] == suspects(uses, held)
