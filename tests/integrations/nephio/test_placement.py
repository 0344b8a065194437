"""Table-driven tests of where claims may be placed."""

from __future__ import annotations

from collections.abc import Callable
from ipaddress import ip_address, ip_network
from itertools import product
from random import Random
from typing import Any

import pytest

from support.network_plans import claim, prefix
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.selectors import labels_problems, parse_selector
from weaveipam.integrations.nephio import names, placement
from weaveipam.integrations.nephio.documents import read_claim
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.plan import InstancePlan, PlanPrefix
from weaveipam.integrations.nephio.values import InstanceName, Owner

BLOCKS = {4: ("10.0.0.0/8", "10.1.0.0/16", "10.1.1.0/24"), 6: ("fd00::/16", "fd00:1::/32", "fd00:1:1::/48")}


def plan(*entries: tuple[str, str]) -> InstancePlan:
    """Prefixes by kind and block. Each has its number as the label `n`."""
    prefixes = [
        PlanPrefix(f"p{number}", PrefixKind(kind), ip_network(block), {"n": str(number)})
        for number, (kind, block) in enumerate(entries)
    ]
    return InstancePlan(InstanceName("default", "vpc"), prefixes)


def refusal(check: Callable[..., object], *arguments: object) -> Reason | None:
    """Why a check refuses, if it does."""
    try:
        check(*arguments)
    except PlanError as error:
        return error.reason
    return None


def prefix_refusal(present: InstancePlan, kind: PrefixKind, block: str) -> Reason | None:
    """Why a new prefix is refused."""
    wanted = read_claim(prefix("vpc", "new", block, kind=kind))
    return refusal(placement.check_prefix, present, wanted, ip_network(block))


@pytest.mark.parametrize(("family", "outer", "inner"), list(product(BLOCKS, PrefixKind, PrefixKind)))
def test_matrices(family: int, outer: PrefixKind, inner: PrefixKind) -> None:
    """Prefixes and addresses fit only in some parents, and only aggregates go around other prefixes."""
    top, middle, bottom = BLOCKS[family]
    with_parent = plan(("aggregate", top), (outer, middle))
    fits = outer == "aggregate" or outer == inner == "pool"
    assert prefix_refusal(with_parent, inner, bottom) is (None if fits else Reason.NESTING)
    with_child = plan(("aggregate", top), (inner, bottom))
    assert prefix_refusal(with_child, outer, middle) is (None if outer == "aggregate" else Reason.NESTING)
    assert prefix_refusal(with_child, outer, bottom) is Reason.TAKEN
    assert prefix_refusal(plan(), outer, middle) is Reason.NO_PARENT
    if inner != "aggregate":
        fits = outer == inner or (outer == "aggregate" and inner != "network")
        found = refusal(placement.parent_of_address, with_parent, inner, ip_network(bottom)[9])
        assert found is (None if fits else Reason.NESTING)


@pytest.mark.parametrize(
    ("used", "length", "chosen"),
    [
        ([], 24, "10.0.0.0/24"),
        (["10.0.1.0/24"], 24, "10.0.0.0/24"),
        (["10.0.1.0/24"], 23, "10.0.2.0/23"),
        (["10.0.200.0/24"], 24, "10.0.201.0/24"),
        (["10.0.128.0/17", "10.0.129.0/24", "10.0.0.1/32"], 18, "10.0.64.0/18"),
        (["10.0.200.0/24", "10.0.0.1/32"], 17, None),
    ],
)
def test_best_fit(used: list[str], length: int, chosen: str | None) -> None:
    """A block comes from the smallest free CIDR that has room for it."""
    found = placement.best_fit(ip_network("10.0.0.0/16"), map(ip_network, used), length)
    assert found == (chosen and ip_network(chosen))


MIXED = plan(
    ("aggregate", "10.0.0.0/8"),
    ("network", "10.0.1.0/24"),
    ("network", "10.0.2.0/24"),
    ("pool", "10.1.0.0/16"),
    ("aggregate", "fd00::/32"),
    ("network", "fd00::/64"),
)
POOL = {"kind": "pool", "createPrefix": True}


@pytest.mark.parametrize(
    ("spec", "pools"),
    [
        ({}, "p1 p2"),
        ({"addressFamily": "ipv6"}, "p5"),
        ({"kind": "loopback"}, "p0"),
        ({"select": {"n": "3"}}, ""),
        ({"select": {"nephio.org/subnet": "10.0.2.0-24"}}, "p2"),
        ({"selector": {"matchExpressions": [{"key": "n", "operator": "NotIn", "values": ["1"]}]}}, "p2"),
        ({**POOL, "prefixLength": 24}, "p0"),
        ({**POOL, "prefixLength": 24, "select": {"nephio.org/pool": "true"}}, "p3"),
        ({**POOL, "prefixLength": 16, "select": {"n": "3"}}, ""),
        ({**POOL, "prefixLength": 48}, "p4"),
    ],
)
def test_sources(spec: dict[str, Any], pools: str) -> None:
    """Labels, kind, family and length choose the prefixes that serve a claim."""
    found = placement.sources(MIXED, read_claim(claim("vpc", "a", **spec)))
    assert [source.pool for source in found] == pools.split()


def test_index() -> None:
    """An index counts blocks of the claimed length, and has a limit."""
    wanted = read_claim(claim("vpc", "a", kind="pool", createPrefix=True, prefixLength=16, index=3))
    block = placement.block_at_index(MIXED.prefixes[0], wanted, 3)
    assert block[0] == ip_address("10.3.0.0")
    assert placement.satisfies(MIXED, wanted, block)
    assert not placement.satisfies(MIXED, wanted, ip_network("10.4.0.0/16"))
    assert refusal(placement.block_at_index, MIXED.prefixes[0], wanted, 256) is Reason.EXHAUSTED


@pytest.mark.parametrize("name", ["plain", "--0-vpc-aggregate", "x" * 253, "a/b c"])
def test_owners_are_stored_as_valid_labels(name: str) -> None:
    """Any owner can be read back from labels that a pool accepts."""
    owner = Owner.of("Interface.v1alpha1.req.nephio.org", "edge", name, "edge", "upf")
    labels = names.owner_labels(owner)
    assert (labels_problems(labels), names.owner_in(labels)) == ([], owner)


def test_a_changed_plan_equals_a_new_one() -> None:
    """A changed plan has the same indexes as a newly built one, and the earlier plan is unchanged."""
    blocks = (
        "10.0.0.0/8",
        "10.0.0.0/16",
        "10.0.0.0/24",
        "10.0.1.0/24",
        "10.255.255.254/31",
        "11.0.0.0/8",
        "a::/16",
    )
    every = plan(*(("aggregate", block) for block in blocks)).prefixes
    selector, rng, present = parse_selector("n notin (2)"), Random(1), plan()

    def seen(of: InstancePlan) -> object:
        places = [
            (of.inside(it.block), of.enclosing(it.block), of.gaps(it.block), of.at(it.block)) for it in every
        ]
        return [*of.prefixes], [*of.matching(selector)], places

    for prefix_to_turn in rng.choices(every, k=60):
        earlier, was = present, seen(present)
        is_there = prefix_to_turn in present.prefixes
        present = present.changed([prefix_to_turn] * is_there, [prefix_to_turn] * (not is_there))

        assert seen(InstancePlan(present.instance, present.prefixes)) == seen(present)
        assert was == seen(earlier)
    assert every[1:5] == InstancePlan(present.instance, every).inside(every[0].block)
