"""Turning requests into queries."""

from __future__ import annotations

from dataclasses import replace

from ring.address import Family, Range
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.values import Allocation, Assigned, Pool, PoolRange, Preallocation, RingId
from weaveipam.core.requests.resolve import AddressQuery, repeated, resolve, satisfies
from weaveipam.core.state.pools import Pools, PoolSlice

V4, V6 = RingId("default", Family.V4), RingId("default", Family.V6)
POOLS = Pools(
    (
        Pool("blue", "default", (PoolRange(Family.V4, Range(0, 16), 28, None, (Range(0, 1),)),)),
        Pool("six", "default", (PoolRange(Family.V6, Range(0, 1 << 64), 64),), keeps_families=True),
    ),
    0,
)
BLUE, SIX = PoolSlice("blue", V4), PoolSlice("six", V6)


def test_a_plain_request_gets_the_families_of_the_ipv4_pools() -> None:
    """A pool of both families gives one address of each. An IPv6 pool counts if it is a first pool."""
    ranges = (PoolRange(Family.V4, Range(16, 32), 28), PoolRange(Family.V6, Range(1 << 70, 1 << 71), 57))
    pools = Pools((*POOLS, Pool("both", "default", ranges)), 0)
    mixed = (
        AddressQuery(V4, (BLUE, PoolSlice("both", V4)), (), 1),
        AddressQuery(V6, (PoolSlice("both", V6), SIX), (), 1),
    )

    assert (AddressQuery(V4, (BLUE,), (), 1),) == resolve(Allocate("k"), POOLS)
    assert (AddressQuery(V6, (SIX,), (), 1),) == resolve(Allocate("k"), Pools([POOLS["six"]], 0))
    assert mixed == resolve(Allocate("k"), pools)
    first = Pools(POOLS, 0, initial=tuple(POOLS))
    assert (AddressQuery(V4, (BLUE,), (), 1), AddressQuery(V6, (SIX,), (), 1)) == resolve(
        Allocate("k"), first
    )


def test_other_families_come_from_the_same_pools() -> None:
    """The request gets an address of each family that the named pools have, also when it is repeated."""
    ranges = (PoolRange(Family.V4, Range(16, 32), 28), PoolRange(Family.V6, Range(1 << 70, 1 << 71), 57))
    pools = Pools((*POOLS, Pool("both", "default", ranges)), 0)
    both = Allocate("k", wants=(Want(pools=("both",)),), other_families=True)
    expected = (
        AddressQuery(V4, (PoolSlice("both", V4),), (), 1),
        AddressQuery(V6, (PoolSlice("both", V6),), (), 1),
    )
    given = (
        Assigned("both", Family.V4, Range(20, 21), 28, None),
        Assigned("both", Family.V6, Range(1 << 70, (1 << 70) + 1), 57, None),
    )

    assert expected == resolve(both, pools)
    assert expected == resolve(repeated(both, Allocation("k", "default", given, durable=False)), pools)
    blue = Allocate("k", wants=(Want(pools=("blue",)),), other_families=True)
    assert (AddressQuery(V4, (BLUE,), (), 1),) == resolve(blue, pools)
    elsewhere = replace(blue, wants=(Want(Family.V4, ("blue",)),), other_pools=("both",))
    assert (AddressQuery(V4, (BLUE,), (), 1), expected[1]) == resolve(elsewhere, pools)


def test_without_a_family_ipv4_comes_first() -> None:
    """IPv6 is used if the pools have no IPv4."""
    assert (AddressQuery(V4, (BLUE,), (), 1),) == resolve(Allocate("k", wants=(Want(),)), POOLS)
    assert (AddressQuery(V6, (SIX,), (), 1),) == resolve(Allocate("k", wants=(Want(pools=("six",)),)), POOLS)


def test_an_excluded_address_is_refused() -> None:
    """A request for an excluded address is rejected, saying that the pool excludes it."""
    want = Want(Family.V4, within=(Range(0, 1),))
    refusal = resolve(Allocate("k", wants=(want,)), POOLS)

    assert isinstance(refusal, Refusal)
    assert "reserves it" in refusal.detail
    assert (Cause.UNUSABLE_ADDRESS, refusal.detail.split()[0]) == (refusal.cause, refusal.subject)


def test_a_query_for_one_range_of_its_size_is_exact() -> None:
    """A query for one range of its own size is exact, whereas two ranges or a larger one leave a choice."""
    assert AddressQuery(V4, (BLUE,), (Range(4, 5),), 1).exact
    assert not AddressQuery(V4, (BLUE,), (Range(4, 6),), 1).exact
    assert not AddressQuery(V4, (BLUE,), (Range(4, 5), Range(7, 8)), 1).exact


def test_an_allocation_satisfies_the_same_request() -> None:
    """An allocation satisfies the request that created it, but not a different request."""
    held = Allocation("k", "default", (Assigned("blue", Family.V4, Range(4, 5), 28, None),), durable=False)

    assert satisfies(held, (AddressQuery(V4, (BLUE,), (), 1),))
    assert satisfies(held, (AddressQuery(V4, (BLUE,), (Range(4, 5),), 1),))
    assert not satisfies(held, (AddressQuery(V4, (BLUE,), (Range(5, 6),), 1),))
    assert not satisfies(held, (AddressQuery(V4, (BLUE,), (), 2),))
    assert not satisfies(held, (AddressQuery(V6, (SIX,), (), 1),))
    assert not satisfies(held, (AddressQuery(V4, (BLUE,), (), 1), AddressQuery(V6, (SIX,), (), 1)))


KEPT = Pools(
    (
        Pool(
            "kept",
            "default",
            (
                PoolRange(Family.V4, Range(16, 20), 32, excluded=(Range(17, 18),)),
                PoolRange(Family.V4, Range(32, 40), 32, reserved=(Range(38, 40),)),
                PoolRange(Family.V6, Range(0, 16), 128),
            ),
            preallocations=(Preallocation("vm", Family.V4, 33),),
        ),
    ),
    0,
)
OPEN, APART = PoolSlice("kept", V4), PoolSlice("kept", V4, reserved=True)


def resolved(want: Want, name: str = "") -> AddressQuery:
    """The only query of a request."""
    lines = resolve(Allocate("k", wants=(want,), name=name), KEPT)
    assert not isinstance(lines, Refusal), lines
    (line,) = lines
    return line


def refused(want: Want, name: str = "") -> str:
    """Why a request is refused."""
    refusal = resolve(Allocate("k", wants=(want,), name=name), KEPT)
    assert isinstance(refusal, Refusal)
    return refusal.detail


def test_an_index_counts_over_the_ranges_of_a_pool() -> None:
    """An index counts from 0 over a pool's ranges of one family, in order, including excluded addresses."""
    assert AddressQuery(V4, (OPEN,), (Range(18, 19),), 1) == resolved(Want(index=2))
    assert AddressQuery(V4, (OPEN,), (Range(32, 33),), 1) == resolved(Want(index=4))
    assert AddressQuery(
        RingId("default", Family.V6), (PoolSlice("kept", V6),), (Range(15, 16),), 1
    ) == resolved(Want(Family.V6, index=15))


def test_an_index_outside_the_pool_is_refused() -> None:
    """An index outside the pool, or of an excluded address, is rejected."""
    assert "its IPv4 addresses are 0 to 11" in refused(Want(index=12))
    assert "0.0.0.17 cannot be allocated from pool kept" in refused(Want(index=1))
    assert "Omit the range" in refused(Want(index=1, prefix_length=31))


def test_a_name_gets_its_pre_allocated_address() -> None:
    """A name gets its pre-allocated address, or any address if it has none in that family."""
    ordinary = resolved(Want())
    assert isinstance(ordinary, AddressQuery)
    assert AddressQuery(V4, (APART,), (Range(33, 34),), 1, ordinary=ordinary) == resolved(Want(), name="vm")
    assert AddressQuery(V6, (PoolSlice("kept", V6),), (), 1) == resolved(Want(Family.V6), name="vm")
    assert AddressQuery(V4, (OPEN,), (), 1) == resolved(Want(), name="another")


def test_a_pre_allocated_address_needs_its_name() -> None:
    """A request for a pre-allocated address is rejected unless it has the right name."""
    want = Want(Family.V4, within=(Range(33, 34),))

    assert "reserved for vm" in refused(want)
    assert "reserved for vm" in refused(want, name="another")
    assert (APART,) == resolved(want, name="vm").slices


def test_a_reserved_address_must_be_named() -> None:
    """A query covers the pool's reserved slice only if it asks for nothing but reserved addresses."""
    assert (APART,) == resolved(Want(Family.V4, within=(Range(38, 39),))).slices
    assert (OPEN,) == resolved(Want(Family.V4, within=(Range(32, 40),))).slices


def test_a_repeated_request_keeps_its_family() -> None:
    """A repeated request keeps its address family, although the first request allowed any family."""
    held = Allocation("k", "default", (Assigned("kept", Family.V6, Range(4, 5), 128, None),), durable=False)
    request = Allocate("k", wants=(Want(),))

    lines = resolve(repeated(request, held), KEPT)

    assert not isinstance(lines, Refusal)
    assert satisfies(held, lines)
    assert request == repeated(request, Allocation("k", "default", held.addresses * 2, durable=False))


def test_a_repeated_request_for_another_pool_keeps_that_pool() -> None:
    """A repeated request for an address of another pool is not redirected to the key's current pool."""
    held = Allocation("k", "default", (Assigned("kept", Family.V4, Range(4, 5), 24, None),), durable=False)
    request = Allocate("k", wants=(Want(Family.V4, within=(Range(200, 201),)),))

    assert request == repeated(request, held)


def test_a_refused_address_has_its_place() -> None:
    """The refusal for an address says whether it is in no pool, in another pool, or excluded."""
    blue, red = (
        Pool(name, "default", (PoolRange(Family.V4, Range(at, at + 8), 29, excluded=(Range(at, at + 1),)),))
        for name, at in (("blue", 0), ("red", 16))
    )
    pools = Pools((blue, red), 0)

    def why(start: int, *names: str) -> tuple[Reason, str]:
        want = Want(Family.V4, pools=names, within=(Range(start, start + 1),))
        found = resolve(Allocate("k", wants=(want,)), pools)
        assert isinstance(found, Refusal)
        return found.reason, found.detail

    assert why(9) == (
        Reason.NOT_FOUND,
        "0.0.0.9 is in no pool of network default. To list the pools: weaveipam pools",
    )
    assert why(17, "blue") == (
        Reason.INVALID,
        "0.0.0.17 is in pool red, not in pool blue. Specify that pool.",
    )
    assert why(0) == (
        Reason.INVALID,
        "0.0.0.0 cannot be allocated from pool blue, which reserves it. Request another address.",
    )


def test_a_range_of_a_pool_with_selectors_is_refused_with_the_selector() -> None:
    """The refusal for a range of a pool with selectors names the selector, and no other pools."""
    apart = Pool(
        "apart",
        "default",
        (PoolRange(Family.V4, Range(16, 32), 28),),
        namespace_selector="env notin (prod)",
    )
    pools = Pools((*POOLS, apart), 0)
    want = Want(Family.V4, within=(Range(16, 24),))

    found = resolve(Allocate("k", wants=(want,)), pools, {})

    assert isinstance(found, Refusal)
    assert (
        "0.0.0.16/29 is in pool apart, which serves only namespaces with env notin (prod) (the request "
        "does not contain its label env). Specify the pool in the request."
    ) == found.detail
    named = replace(want, pools=("apart",))
    assert not isinstance(resolve(Allocate("k", wants=(named,)), pools, {}), Refusal)


def test_a_wholly_reserved_family_is_left_out() -> None:
    """A fully reserved family is omitted, unless the request specifies it or has an address kept in it."""
    six = Range(1 << 70, 1 << 71)
    ranges = (PoolRange(Family.V4, Range(16, 32), 28), PoolRange(Family.V6, six, 57, reserved=(six,)))
    kept = (Preallocation("vm", Family.V6, six.start),)
    pools = Pools([Pool("both", "default", ranges, preallocations=kept)], 0)

    def rings(request: Allocate) -> list[RingId]:
        queries = resolve(request, pools)
        assert not isinstance(queries, Refusal)
        return [query.ring for query in queries]

    assert [V4] == rings(Allocate("k"))
    assert [V4] == rings(Allocate("k", wants=(Want(pools=("both",)),), other_families=True))
    assert [V6] == rings(Allocate("k", wants=(Want(Family.V6),)))
    assert [V4, V6] == rings(Allocate("k", name="vm"))
