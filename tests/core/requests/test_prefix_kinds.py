"""Which pools may serve a request by their kinds, as the tables of `protocol.nesting` say."""

from __future__ import annotations

import pytest

from ring.address import Family, Range, parse_address, parse_cidr
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Want
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.core.requests.prefix_kinds import filter_by_kind
from weaveipam.core.state.pools import Pools


def pool(name: str, cidr: str, kind: str, network: str = "default") -> Pool:
    """A pool of one CIDR."""
    family, what, length = parse_cidr(cidr)
    return Pool(name, network, (PoolRange(family, what, length),), kind=kind)


POOLS = Pools(
    (
        pool("lo", "10.8.3.0/24", "loopback"),
        pool("net", "10.8.1.0/24", "network"),
        pool("plain", "10.9.0.0/24", ""),
        pool("supply", "10.8.2.0/24", "pool"),
        pool("top", "10.8.0.0/16", "aggregate"),
        pool("far", "10.9.0.0/24", "", "red"),
    ),
    0,
)
ALL = POOLS.names("default")


def chosen(want: Want, names: tuple[str, ...] = ALL) -> tuple[str, ...]:
    """The pools that match. The test fails on a refusal."""
    found = filter_by_kind(want, "default", names, POOLS)
    assert not isinstance(found, Refusal), found
    return found


def refused(want: Want, names: tuple[str, ...] = ALL) -> str:
    """Returns why no pool matches. The test fails if one does."""
    found = filter_by_kind(want, "default", names, POOLS)
    assert isinstance(found, Refusal), found
    assert Reason.INVALID is found.reason
    return found.detail


def at(text: str, kind: str = "") -> Want:
    """Exactly this address."""
    family, address = parse_address(text)
    return Want(family, within=(Range(address, address + 1),), kind=kind)


@pytest.mark.parametrize(
    ("want", "expected"),
    [
        (Want(), ("net", "plain", "supply")),
        (Want(prefix_length=32), ("net", "plain", "supply")),
        (Want(selector="a=b"), ("lo", "net", "plain", "supply")),
        (Want(prefix_length=28), ("plain", "supply", "top")),
        (Want(kind="network"), ("net", "top")),
        (Want(kind="pool"), ("supply",)),
        (Want(kind="loopback"), ("lo", "top")),
        (Want(kind="pool", prefix_length=28), ("supply", "top")),
        (Want(kind="pool", prefix_length=24), ("top", "supply")),
        (Want(kind="loopback", prefix_length=28), ("top",)),
        (Want(kind="aggregate", prefix_length=28), ("top",)),
        (at("10.8.1.7"), ("net",)),
        (at("10.8.3.7"), ("lo",)),
        (at("10.9.0.7"), ("plain",)),
        (at("10.8.0.7", "pool"), ("top",)),
        (at("10.8.0.7", "loopback"), ("top",)),
        (at("10.8.2.7", "pool"), ("supply",)),
    ],
)
def test_pools_match_by_kind(want: Want, expected: tuple[str, ...]) -> None:
    """If a request names a kind, larger pools of that kind come first."""
    assert expected == chosen(want)


def test_named_pools_keep_their_order() -> None:
    """Named pools keep their order, without those that do not match. A named loopback pool matches."""
    assert ("lo", "net") == chosen(Want(pools=("lo", "top", "net")), ("lo", "top", "net"))


@pytest.mark.parametrize(
    ("want", "names", "said"),
    [
        (Want(pools=("top",)), ("top",), "top (aggregate) cannot serve an address: "),
        (
            Want(prefix_length=28),
            ("net", "lo"),
            "net (network), lo (loopback) cannot serve a block: only pools of ",
        ),
        (Want(), ("lo",), "Use pool net, plain, supply."),
        (Want(kind="aggregate"), ALL, "no single address of kind aggregate"),
        (
            Want(kind="network", prefix_length=28),
            ("plain",),
            "cannot serve a block of kind network: only pools of kind",
        ),
        (Want(kind="odd"), ALL, "there is no kind odd. Use one of aggregate, network, pool, loopback."),
        (at("10.8.0.7"), ALL, "top (aggregate) cannot serve"),
        (at("10.8.0.7", "network"), ALL, "use 10.8.1.0/24 'net'"),
        (at("10.8.1.7", "loopback"), ALL, "use 10.8.0.0/16 'top'"),
    ],
)
def test_a_refusal_has_the_rule(want: Want, names: tuple[str, ...], said: str) -> None:
    """A refusal gives the rule, the pools that broke it, and other pools that match."""
    assert said in refused(want, names)


def test_without_kinds_all_pools_match() -> None:
    """If no pool has a kind, all pools match a request that specifies no kind."""
    assert ("far",) == filter_by_kind(Want(prefix_length=28), "red", ("far",), POOLS)
    assert isinstance(filter_by_kind(Want(Family.V4, kind="pool"), "red", ("far",), POOLS), Refusal)
