"""Which IPv6 pools serve clients that name no family."""

from __future__ import annotations

import pytest

from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import Pool
from weaveipam.core.state.families import default_family_pools, with_keeps_families

FOUR = parse_pool({"name": "four", "ranges": "10.0.0.0/24"})
SIX = parse_pool({"name": "six", "ranges": "fd00::/64"})
OLD_FOUR = parse_pool({"name": "four", "ranges": "10.0.0.0/24", "gateway": "none"})
OLD_SIX = parse_pool({"name": "six", "ranges": "fd00::/64", "gateway": "none"})
"""An IPv6 pool as release 0.1.0 created it."""


@pytest.mark.parametrize("is_initial", [True, False])
@pytest.mark.parametrize(
    ("four", "six", "serves"),
    [
        pytest.param(OLD_FOUR, OLD_SIX, True, id="of 0.1.0"),
        pytest.param(OLD_FOUR, with_keeps_families(OLD_SIX, OLD_SIX), True, id="of 0.1.0, changed"),
        pytest.param(OLD_FOUR, with_keeps_families(OLD_SIX, None), False, id="new"),
        pytest.param(
            OLD_FOUR,
            with_keeps_families(OLD_SIX, with_keeps_families(OLD_SIX, None)),
            False,
            id="new, changed",
        ),
        pytest.param(OLD_FOUR, SIX, False, id="with a default gateway"),
        pytest.param(OLD_FOUR, with_keeps_families(OLD_SIX, SIX), False, id="had a default gateway"),
        pytest.param(FOUR, OLD_SIX, False, id="in a later cluster"),
    ],
)
def test_only_an_ipv6_pool_of_the_first_release_serves_all(
    four: Pool, six: Pool, *, serves: bool, is_initial: bool
) -> None:
    """
    An added IPv6 pool serves all clients only if release 0.1.0 created it.

    This holds whether the cluster was formed with its IPv4 pool or without pools.
    """
    assert serves == ("six" in default_family_pools((four, six), (four,) if is_initial else ()))


def test_the_pools_that_a_cluster_was_formed_with_serve_all() -> None:
    """The pools that a cluster was formed with serve all clients, regardless of their gateways."""
    assert {"four", "six"} == default_family_pools((FOUR, SIX), (FOUR, SIX))
