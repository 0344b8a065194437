"""The addresses of sticky names. `tests/core/node/test_names.py` tests their use."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import NAMES, Pool, PoolRange, RingId
from weaveipam.core.requests.resolve import AddressQuery, name_query
from weaveipam.core.state.pools import Pools
from weaveipam.core.state.sticky_names import name_address, sticky_name_of

V6 = RingId("default", Family.V6)


@pytest.mark.slow
@given(st.text(max_size=64))
def test_a_name_is_one_address_that_pools_give(name: str) -> None:
    """A name always maps to the same address, and never to the excluded first address."""
    addresses = name_address(name)

    assert addresses == name_address(name)
    assert (1, True) == (addresses.size, NAMES.covers(addresses))
    assert addresses.start != NAMES.start


def test_names_apart_are_addresses_apart() -> None:
    """Ten thousand names have different addresses."""
    assert 10_000 == len({name_address(f"default/db-{n}") for n in range(10_000)})


def test_only_what_is_sticky_has_a_name() -> None:
    """Only a sticky request has a name, which defaults to its key."""
    assert ["", "k", "n"] == [
        sticky_name_of(Allocate("k", name="n")),
        sticky_name_of(Allocate("k", sticky=True)),
        sticky_name_of(Allocate("k", name="n", sticky=True)),
    ]


def test_a_pool_of_names_serves_nothing_else() -> None:
    """No request gets an ordinary address from a name pool."""
    blue = Pool("blue", "default", (PoolRange(Family.V4, Range(0, 256), 24),))
    names = Pool("names", "default", (PoolRange(Family.V6, NAMES, 64),))
    pools = Pools((blue, names), 1.0)

    assert ("blue",) == pools.names("default")
    assert isinstance(name_query("n", "default", pools), AddressQuery)
    assert isinstance(name_query("n", "default", Pools((blue,), 1.0)), Refusal)
    assert [V6] == [pool_slice.ring for pool_slice in pools.spaces if pool_slice.reserved]
