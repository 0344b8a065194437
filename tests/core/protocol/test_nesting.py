"""
The rules for nested prefixes, which are those of nokia/k8s-ipam, and that suggested places are allowed.

README: the section "ipam use cases" of nokia/k8s-ipam, with parents and children of each kind.
Behaviour: its pkg/backend/ipam/validator_functions.go, and apply_dynamic.go for addresses that it chooses.
"""

from __future__ import annotations

import re

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from ring.address import Family, Range, parse_range
from weaveipam.core.protocol.nesting import (
    ADDRESS_SOURCES,
    PARENTS,
    Prefix,
    PrefixKind,
    address_problem,
    clashes,
    removal_problem,
)

AGGREGATE, NETWORK, POOL, LOOPBACK = (
    PrefixKind.AGGREGATE,
    PrefixKind.NETWORK,
    PrefixKind.POOL,
    PrefixKind.LOOPBACK,
)
KINDS = (AGGREGATE, NETWORK, POOL, LOOPBACK)


def prefix(text: str, kind: PrefixKind, name: str = "") -> Prefix:
    """The prefix or address in a text, with the name of its kind."""
    return Prefix(name or kind.value, kind, *parse_range(text))


TOP = prefix("10.0.0.0/8", AGGREGATE, "top")


# README: "Parents of a ... IP prefix can be of kind"; behaviour: validateParentExist, with createPrefix.
@pytest.mark.parametrize(
    ("new", "parent", "accepted"),
    [
        (AGGREGATE, AGGREGATE, True),
        (AGGREGATE, NETWORK, False),
        (AGGREGATE, POOL, False),
        (AGGREGATE, LOOPBACK, False),
        (NETWORK, AGGREGATE, True),
        (NETWORK, NETWORK, False),
        (NETWORK, POOL, False),
        (NETWORK, LOOPBACK, False),
        (POOL, AGGREGATE, True),
        (POOL, NETWORK, False),
        (POOL, POOL, True),
        (POOL, LOOPBACK, False),
        (LOOPBACK, AGGREGATE, True),
        (LOOPBACK, NETWORK, False),
        (LOOPBACK, POOL, False),
        (LOOPBACK, LOOPBACK, False),
    ],
)
@pytest.mark.parametrize(("above", "below"), [("10.1.0.0/16", "10.1.2.0/24"), ("10.1.2.0/30", "10.1.2.2/31")])
def test_kinds_of_parents(
    new: PrefixKind, parent: PrefixKind, accepted: bool, above: str, below: str
) -> None:
    """A prefix can be directly in the kinds that are its parents, and in no others."""
    problems = clashes([TOP, prefix(above, parent), prefix(below, new)])

    assert accepted == (not problems)


# Behaviour: validateParentExist without createPrefix; loopback addresses are among its /32 and /128.
@pytest.mark.parametrize(
    ("new", "parent", "accepted"),
    [
        (AGGREGATE, AGGREGATE, False),
        (AGGREGATE, NETWORK, False),
        (AGGREGATE, POOL, False),
        (AGGREGATE, LOOPBACK, False),
        (NETWORK, AGGREGATE, False),
        (NETWORK, NETWORK, True),
        (NETWORK, POOL, False),
        (NETWORK, LOOPBACK, False),
        (POOL, AGGREGATE, True),
        (POOL, NETWORK, False),
        (POOL, POOL, True),
        (POOL, LOOPBACK, False),
        (LOOPBACK, AGGREGATE, True),
        (LOOPBACK, NETWORK, False),
        (LOOPBACK, POOL, False),
        (LOOPBACK, LOOPBACK, True),
    ],
)
@pytest.mark.parametrize(("above", "below"), [("10.1.0.0/16", "10.1.2.3"), ("2001:db8::/64", "2001:db8::7")])
def test_kinds_of_parents_of_addresses(
    new: PrefixKind, parent: PrefixKind, accepted: bool, above: str, below: str
) -> None:
    """An address that a request names can be directly in the kinds that the reference allows."""
    problem = address_problem([TOP, prefix(above, parent)], prefix(below, new))

    assert accepted == (not problem)


# Behaviour: GetSelectedRouteWithPrefixLength, own kind before aggregates; validateInput for aggregates.
@pytest.mark.parametrize(
    ("kind", "sources"),
    [
        (AGGREGATE, ()),
        (NETWORK, (NETWORK, AGGREGATE)),
        (POOL, (POOL,)),
        (LOOPBACK, (LOOPBACK, AGGREGATE)),
    ],
)
def test_sources_of_addresses(kind: PrefixKind, sources: tuple[PrefixKind, ...]) -> None:
    """An address comes from its own kind first, then from an aggregate, except for kind pool."""
    assert sources == ADDRESS_SOURCES[kind]


# Behaviour: validateNoParentExist.
@pytest.mark.parametrize("kind", KINDS)
def test_only_aggregates_are_at_the_top(kind: PrefixKind) -> None:
    """Other kinds need a parent."""
    assert (kind is AGGREGATE) == (not clashes([prefix("10.1.0.0/16", kind)]))


@pytest.mark.parametrize("kind", KINDS)
def test_two_prefixes_have_different_addresses(kind: PrefixKind) -> None:
    """Two prefixes with the same addresses clash, whatever their kinds are, but families are separate."""
    aggregate = prefix("10.1.0.0/16", AGGREGATE, "blue")

    (problem,) = clashes([TOP, aggregate, prefix("10.1.0.0/16", kind, "red")])

    assert "has the same addresses" in problem
    assert [] == clashes([aggregate, prefix("::a01:0/112", AGGREGATE)])


@pytest.mark.parametrize(
    ("prefixes", "sentence"),
    [
        (
            [("10.1.0.0/24", NETWORK)],
            (
                "a network prefix must be directly in an aggregate, but this one is in no prefix;"
                " add an aggregate with room for a /24 first"
            ),
        ),
        (
            [("10.2.0.0/16", AGGREGATE), ("10.2.0.0/24", POOL), ("10.1.0.0/24", NETWORK)],
            (
                "a network prefix must be directly in an aggregate, but this one is in no prefix;"
                " 10.2.1.0/24 in 10.2.0.0/16 'aggregate' is free"
            ),
        ),
        (
            [("10.0.0.0/8", AGGREGATE), ("10.1.0.0/16", POOL), ("10.1.2.0/24", LOOPBACK)],
            (
                "a loopback prefix must be directly in an aggregate, but this one is in"
                " 10.1.0.0/16 'pool' (pool); 10.0.255.0/24 in 10.0.0.0/8 'aggregate' is free"
            ),
        ),
        (
            [
                ("10.0.0.0/16", AGGREGATE),
                ("10.0.0.0/17", NETWORK),
                ("10.0.128.0/17", NETWORK),
                ("10.0.1.0/24", POOL),
            ],
            (
                "a pool prefix must be directly in a pool prefix or an aggregate, but this one is in"
                " 10.0.0.0/17 'network' (network); add a pool prefix or an aggregate with room for a /24"
                " first"
            ),
        ),
    ],
)
def test_a_clash_names_a_place_that_is_free(prefixes: list[tuple[str, PrefixKind]], sentence: str) -> None:
    """The message for a clash gives the broken rule, and the nearest free place for the prefix."""
    wrong = prefix(*prefixes[-1])

    assert [f"{wrong}: {sentence}"] == clashes([prefix(*entry) for entry in prefixes])


@pytest.mark.parametrize(
    ("prefixes", "kind", "sentence"),
    [
        (
            [],
            NETWORK,
            (
                "an address of kind network must be directly in a network prefix, but 10.1.0.5 is in"
                " no prefix; add one for IPv4 first"
            ),
        ),
        (
            [("10.0.0.0/8", AGGREGATE), ("10.0.1.0/24", NETWORK), ("10.9.0.0/24", NETWORK)],
            NETWORK,
            (
                "an address of kind network must be directly in a network prefix, but 10.1.0.5 is in"
                " 10.0.0.0/8 'aggregate' (aggregate); use 10.0.1.0/24 'network'"
            ),
        ),
        (
            [("10.0.0.0/8", AGGREGATE)],
            AGGREGATE,
            "an aggregate is never an address; request kind network, pool or loopback",
        ),
    ],
)
def test_a_refused_address_names_another_prefix(
    prefixes: list[tuple[str, PrefixKind]], kind: PrefixKind, sentence: str
) -> None:
    """The message for a rejected address gives the broken rule, and the nearest prefix that allows it."""
    assert sentence == address_problem([prefix(*entry) for entry in prefixes], prefix("10.1.0.5", kind))


def test_a_prefix_that_contains_others_cannot_be_removed() -> None:
    """Removing a prefix that contains others is rejected, naming the outermost of them."""
    pool, inner = prefix("10.1.0.0/16", POOL), prefix("10.1.2.0/24", POOL)
    prefixes = [TOP, inner, pool, prefix("::a01:0/112", AGGREGATE)]

    assert "10.0.0.0/8 'top' contains 10.1.0.0/16 'pool' (pool); remove these first" == removal_problem(
        prefixes, TOP
    )
    assert "" == removal_problem(prefixes, inner)


@pytest.mark.parametrize(
    ("text", "parts"),
    [("10.0.0.0-10.0.0.9", "10.0.0.0/29, 10.0.0.8/31"), ("::1-::2", "::1, ::2")],
)
def test_a_prefix_is_a_cidr(text: str, parts: str) -> None:
    """A prefix must be a CIDR, because other ranges could overlap without containing each other."""
    with pytest.raises(ValueError, match=re.escape(f"{text} is not a single CIDR; it consists of {parts}")):
        prefix(text, POOL)


@st.composite
def some_prefix(draw: st.DrawFn) -> Prefix:
    """Any prefix among 32 addresses of either family."""
    size = 1 << draw(st.integers(1, 5))
    start = draw(st.integers(0, 31)) // size * size
    kind, family = draw(st.sampled_from(PrefixKind)), draw(st.sampled_from(Family))
    return Prefix(draw(st.sampled_from("abc")), kind, family, Range(start, start + size))


def parent_among(prefixes: list[Prefix], child: Prefix) -> Prefix | None:
    """The smallest prefix that contains another one."""
    above = [prefix for prefix in prefixes if child.inside(prefix)]
    return min(above, key=lambda prefix: prefix.range.size, default=None)


@pytest.mark.slow
@given(st.lists(some_prefix(), max_size=8))
def test_prefixes_without_clashes_obey_the_table(prefixes: list[Prefix]) -> None:
    """There is a clash exactly if a prefix has the wrong parent, or the same addresses as another one."""
    parents = [(prefix, parent_among(prefixes, prefix)) for prefix in prefixes]
    misplaced = any(
        prefix.kind is not AGGREGATE if parent is None else parent.kind not in PARENTS[prefix.kind]
        for prefix, parent in parents
    )
    repeated = len({(prefix.family, prefix.range) for prefix in prefixes}) < len(prefixes)

    problems = clashes(prefixes)

    assert (misplaced or repeated) == bool(problems)
    assert problems == clashes(prefixes[::-1])


@pytest.mark.slow
@given(st.lists(some_prefix(), max_size=8), some_prefix())
def test_a_suggested_place_is_allowed(prefixes: list[Prefix], new: Prefix) -> None:
    """A prefix is allowed in the place that the message suggests."""
    assume(not clashes(prefixes))
    for problem in clashes([*prefixes, new]):
        found = re.search(r"; (\S+) in (\S+) '\w' is free$", problem)
        if found and problem.startswith(f"{new}: "):
            better = Prefix(new.name, new.kind, *parse_range(found[1]))
            assert better.range.size == new.range.size
            assert [] == clashes([*prefixes, better])
