"""The routes that a node needs, and the order of their changes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import replace
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from random import Random
from typing import TypeAlias

import pytest

from ring.address import Family, Range, blocks, parse_cidr
from ring.changes import divide
from ring.ring import Peer
from weaveipam.routing.model import Address, MemberRange, NodeRoute, RoutedPool, View
from weaveipam.routing.pods.plan import Plan, changes
from weaveipam.routing.pods.prefixes import prefix_of, range_of

FIRST = {Family.V4: int(IPv4Address("10.0.0.0")), Family.V6: int(IPv6Address("fd00::"))}
SIZE = 32
"""The number of addresses of each family that the tests check. Some of them are in pools."""
PLACES = [(family, at) for family in Family for at in range(SIZE)]

NODES = {
    "me": ip_address("192.0.2.1"),
    "a": ip_address("192.0.2.2"),
    "b": ip_address("192.0.2.3"),
    "far": ip_address("2001:db8::4"),
    "beside": ip_address("192.0.2.1"),
    "lost": None,
}
"""The members. One is on the same host as this node, and the host of another is unknown."""

Table: TypeAlias = dict[tuple[Family, int, int], Address | None]
"""The nodes by family, first address counted from `FIRST`, and size of the prefix."""


def plan_routes(view: View, before: Collection[NodeRoute] = ()) -> frozenset[NodeRoute]:
    """The routes of a new plan."""
    return frozenset(Plan(view, before))


def _table(routes: Iterable[NodeRoute]) -> Table:
    table: Table = {}
    for route in routes:
        assert _key(route) not in table, "one route to a prefix"
        table[_key(route)] = route.node
    return table


def _key(route: NodeRoute) -> tuple[Family, int, int]:
    family, what = Family(route.prefix.version), range_of(route.prefix)
    return family, what.start - FIRST[family], what.size


def _found(table: Table, family: Family, at: int) -> Address | str | None:
    """The node for an address, by the longest matching prefix, as in the kernel."""
    keys = ((family, at // size * size, size) for size in (1, 2, 4, 8, 16, 32))
    return next((table[key] for key in keys if key in table), "no route")


def _members(rng: Random) -> list[str | None]:
    """A member or none for each address. Neighbouring addresses mostly have the same."""
    found: list[str | None] = []
    while len(found) < SIZE:
        found += [rng.choice([None, *NODES])] * rng.randint(1, 12)
    return found


def _view(rng: Random) -> View:
    """A response of daemon `me` about a pool of each family."""
    pools, owned, lent = [], [], []
    for family in Family:
        start = rng.randrange(SIZE)
        whole = range(start, rng.randint(start + 1, SIZE))
        pool = Range(FIRST[family] + whole.start, FIRST[family] + whole.stop)
        pools.append(RoutedPool(f"v{family}", tuple(prefix_of(family, block) for block in blocks(pool))))
        owners, holders = _members(rng), _members(rng)
        for at in whole:
            place = Range(FIRST[family] + at, FIRST[family] + at + 1)
            if (owner := owners[at]) is not None:
                owned.append(MemberRange(family, place, owner))
            if owner == "me" and (holder := holders[at]) not in (None, "me"):
                lent.append(MemberRange(family, place, holder))
    return View(
        version="1",
        name="me",
        state="ready",
        ready=True,
        known=True,
        pools=tuple(pools),
        unrouted={},
        nodes=NODES,
        owned=tuple(owned),
        lent=tuple(lent),
    )


def _pairs(seed: int) -> Iterator[tuple[frozenset[NodeRoute], View]]:
    """Existing routes and the next response."""
    rng = Random(seed)
    for _ in range(30):
        yield plan_routes(_view(rng)), _view(rng)


def _expected(view: View, before: Table, family: Family, at: int) -> Address | str | None:
    """The node for each address."""
    address = FIRST[family] + at
    if not any(
        address in range_of(prefix)
        for pool in view.pools
        for prefix in pool.prefixes
        if prefix.version == family
    ):
        return "no route"
    having = [
        piece.member
        for piece in (*view.lent, *view.owned)
        if piece.family is family and address in piece.range
    ]
    if having and having[0] == "lost":
        then = _found(before, family, at)
        return None if then == "no route" else then
    return None if not having or having[0] in ("me", "beside") else NODES[having[0]]


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.computes
def test_every_address_has_the_node_that_has_it(seed: int) -> None:
    """
    Lent addresses lead to their users, and others to their owners.

    Those of a lost member do not change.
    """
    for there, view in _pairs(seed):
        table = _table(plan_routes(view, there))
        for family, at in PLACES:
            assert _expected(view, _table(there), family, at) == _found(table, family, at)


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.computes
def test_no_address_has_a_third_node_while_routes_change(seed: int) -> None:
    """After each step, an address leads to its old or its new node."""
    for old, view in _pairs(seed):
        new = plan_routes(view, old)
        table, after = _table(old), _table(new)
        allowed = {place: {_found(table, *place), _found(after, *place)} for place in PLACES}
        for change in changes(old, new):
            if change.present:
                table[_key(change.route)] = change.route.node
            else:
                assert table.pop(_key(change.route)) == change.route.node
            assert all(_found(table, *place) in nodes for place, nodes in allowed.items())
        assert table == after


def _shared(pool: str, count: int, *, owned: bool = True) -> View:
    """The response of the first of several daemons that have just formed a cluster with one pool."""
    family, whole, _ = parse_cidr(pool)
    peers = [Peer(f"n{number:04}", 1) for number in range(1, count + 1)]
    runs = divide(whole, peers) if owned else ()
    return View(
        version="1",
        name=peers[0].name,
        state="ready",
        ready=True,
        known=True,
        pools=(RoutedPool("p", (prefix_of(family, whole),)),),
        unrouted={},
        nodes={peer.name: IPv4Address("192.0.2.10") + number for number, peer in enumerate(peers, 1)},
        owned=tuple(MemberRange(family, Range(run.start, run.stop), run.owner.name) for run in runs),
        lent=(),
    )


def test_three_nodes_need_seven_routes() -> None:
    """A cluster of three nodes needs the seven routes that docs/design/details.md lists."""
    routes = plan_routes(_shared("10.32.0.0/16", 3))
    assert {
        "10.32.0.0/16": None,
        "10.32.64.0/18": "192.0.2.12",
        "10.32.64.0/20": None,
        "10.32.80.0/22": None,
        "10.32.128.0/17": "192.0.2.13",
        "10.32.128.0/19": "192.0.2.12",
        "10.32.160.0/21": "192.0.2.12",
    } == {str(route.prefix): route.node and str(route.node) for route in routes}


def test_pools_bring_routes_and_take_them_along() -> None:
    """A new pool is unreachable until its addresses have owners. A deleted one has no routes."""
    new = plan_routes(_shared("10.32.0.0/16", 3, owned=False))
    assert {NodeRoute(ip_network("10.32.0.0/16"), None)} == new
    shared = _shared("10.32.0.0/16", 3)
    assert frozenset() == plan_routes(replace(shared, pools=(), owned=()), plan_routes(shared))


def test_a_plan_costs_as_the_ring(steps: Callable[[Callable[[], object]], int]) -> None:
    """The cost of a plan grows in proportion to the ring, not with its square."""
    few, many = (_shared("10.0.0.0/8", count) for count in (100, 800))
    assert steps(lambda: plan_routes(many, plan_routes(many))) < 1.5 * 8 * steps(
        lambda: plan_routes(few, plan_routes(few))
    )
