"""Tables of pools."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import Family, Range, format_range, parse_address, parse_range, subtract
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool, parse_pools
from weaveipam.config.range_drafts import parse_draft
from weaveipam.core.decisions.pool_change import POOLS_MAX, RANGES_MAX
from weaveipam.core.protocol.values import Attributes, Pool, Route


def pool(ranges: list[Any], **more: Any) -> Pool:
    """The pool `p` with these ranges."""
    return parse_pool({"name": "p", "ranges": ranges, **more})


def excluded(found: Pool) -> list[str]:
    """The excluded addresses of its ranges, as text."""
    return [format_range(part.family, hole) for part in found.ranges for hole in part.excluded]


@pytest.mark.parametrize(
    ("text", "length", "aside"),
    [
        ("10.0.0.0/24", 24, ["10.0.0.0", "10.0.0.255"]),
        ("10.0.0.0/30", 30, ["10.0.0.0", "10.0.0.3"]),
        ("10.0.0.0/31", 31, []),
        ("10.0.0.5/32", 32, []),
        ("0.0.0.0/0", 0, ["0.0.0.0", "255.255.255.255"]),  # noqa: S104 - an address, not bound to
        ("10.0.0.0-10.0.0.255", 32, []),
        ("10.0.0.7", 32, []),
        ("fd00::/64", 64, ["fd00::"]),
        ("fd00::/126", 126, ["fd00::"]),
        ("fd00::/127", 127, []),
        ("fd00::1/128", 128, []),
        ("fd00::-fd00::ff", 128, []),
        ("fd00::7", 128, []),
        ("::/0", 0, ["::"]),
    ],
)
def test_only_a_cidr_sets_addresses_aside(text: str, length: int, aside: list[str]) -> None:
    """
    A CIDR excludes its network and broadcast, or anycast address.

    Small CIDRs and other ranges exclude none.
    """
    found = parse_draft(text, None, None).to_pool_range()

    assert parse_range(text) == (found.family, found.range)
    assert length == found.prefix_length
    assert aside == [format_range(found.family, hole) for hole in found.excluded]
    assert found.gateway is None


def test_a_gateway_is_set_aside_in_its_own_subnet() -> None:
    """Each CIDR gets the gateway that is in it, and the gateway is never allocated."""
    ranges = [{"range": "10.0.1.0/24", "gateway": "none"}, "10.0.0.0/24", "fd00::/64"]
    found = pool(ranges, gateway=["10.0.0.1", "fd00::1"])

    gateways = [part.gateway for part in found.ranges]
    assert [parse_address("10.0.0.1")[1], None, parse_address("fd00::1")[1]] == gateways
    assert ["10.0.0.0/31", "10.0.0.255", "10.0.1.0", "10.0.1.255", "fd00::/127"] == excluded(found)


def test_a_range_that_is_no_cidr_takes_the_gateway_of_its_family() -> None:
    """A range that is not a CIDR takes the gateway of its family, which is excluded if it is in the range."""
    found = pool(["10.0.0.10-10.0.0.20", "fd00::1-fd00::9"], gateway=["10.0.0.1", "fd00::1"])

    gateways = [part.gateway for part in found.ranges]
    assert [parse_address("10.0.0.1")[1], parse_address("fd00::1")[1]] == gateways
    assert ["fd00::1"] == excluded(found)


def test_exclusions_are_cut_to_the_ranges() -> None:
    """Exclusions are clipped to the ranges, and adjacent exclusions are joined."""
    found = pool(["10.0.0.0/24", "10.0.2.0-10.0.2.9"], exclude=["10.0.0.250-10.0.2.1", "10.0.0.1"])

    assert ["10.0.0.0/31", "10.0.0.250-10.0.0.255", "10.0.2.0/31"] == excluded(found)


def test_ranges_are_sorted_by_family_and_start() -> None:
    """Ranges are sorted by family and first address, whatever their order in the table."""
    found = pool(["fd00::/64", "10.1.0.0/24", "10.0.0.0/24"])

    texts = [format_range(part.family, part.range) for part in found.ranges]
    assert ["10.0.0.0/24", "10.1.0.0/24", "fd00::/64"] == texts


@pytest.mark.parametrize(
    ("table", "sentences"),
    [
        ({"name": "p", "ranges": ["10.0.0.7/24"]}, ["did you mean 10.0.0.0/24?"]),
        ({"name": "p", "ranges": ["10.0.0.0/33"]}, ["is not a CIDR"]),
        ({"name": "p", "ranges": ["10.0.0.9-10.0.0.1"]}, ["ends before it starts"]),
        ({"name": "p", "ranges": ["10.0.0.9-fd00::1"]}, ["ends in IPv6"]),
        ({"name": "p", "ranges": []}, ["ranges: expected at least one"]),
        ({"name": "p"}, ["ranges: expected a list"]),
        ({"name": "p", "ranges": [7]}, ["ranges: expected a list"]),
        ({"ranges": ["10.0.0.0/24"]}, ["name: expected a name of 1 to 63"]),
        ({"name": "a/b", "ranges": ["10.0.0.0/24"], "network": 1}, ["name: ", "network: "]),
        ({"name": "p", "ranges": ["10.0.0.0/24"], "gatway": "10.0.0.1"}, ["did you mean gateway?"]),
        (
            {"name": "p", "ranges": ["10.0.0.0/24"], "gateway": "10.0.1.1"},
            ["gateway: 10.0.1.1 is not on the link of any"],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0/24"], "gateway": "fd00::1"},
            ["gateway: fd00::1 is not on the link of any"],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0/24"], "gateway": ["10.0.0.1", "10.0.0.2"]},
            ["gateway: 10.0.0.2 is a second gateway for 10.0.0.0/24"],
        ),
        ({"name": "p", "ranges": ["10.0.0.0/24"], "exclude": ["10.0.1.0/24"]}, ["exclude: 10.0.1.0/24"]),
        (
            {"name": "p", "ranges": ["10.0.0.0/24", "10.0.0.128-10.0.1.5"]},
            ["10.0.0.0/24 and 10.0.0.128-10.0.1.5 overlap"],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0/30"], "exclude": ["10.0.0.0/30"]},
            ["no address can be allocated"],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0-10.0.1.9"], "prefix_length": 24},
            ["10.0.0.0-10.0.1.9 is larger than a link of /24"],
        ),
        ({"name": "p", "ranges": ["10.0.0.0/24"], "prefix_length": 64}, ["/64 is too long for 10.0.0.0/24"]),
        (
            {"name": "p", "ranges": [{"range": "10.0.0.0/24", "gateway": "10.0.1.1", "vlan": 0, "mtu": 1}]},
            ["ranges[0].gateway: 10.0.1.1", "ranges[0].vlan: ", "ranges[0].there is no 'mtu'"],
        ),
        (
            {"name": "p", "ranges": [{"range": "10.0.0.0/24", "reserve": "10.0.1.1", "exclude": ["::1"]}]},
            ["ranges[0].reserve: 10.0.1.1 is not in", "ranges[0].exclude: ::1 is not in"],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0/24"], "dns": {"nameservers": "x", "srch": []}, "routes": 5},
            ["dns.there is no 'srch'", "dns.nameservers: 'x'", "routes: expected a list of tables"],
        ),
        (
            {
                "name": "p",
                "ranges": ["10.0.0.0/24"],
                "routes": [{"gw": "::1"}, {"dst": "::/0", "gw": "1.1.1.1"}],
            },
            ["routes[0].dst: expected one CIDR", "routes[1].gw: 1.1.1.1 is not IPv6"],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0/24"], "routes": [{"dst": "::/0"}]},
            ["::/0 does not match the IP family of any range of the pool"],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0/24"], "order": "random", "limit": 0, "cooldown": -1},
            ["order: expected spread or sequential", "limit: expected", "cooldown: expected"],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0/24"], "labels": {"-": "x"}, "pod_selector": "a in b"},
            ["labels: ", "pod_selector: "],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0/24"], "preallocate": {"a": "10.0.0.0", "b": ["10.0.0.2"] * 2}},
            [
                "preallocate.a: 10.0.0.0 is not in a range",
                "preallocate.b: expected a name",
                "is already preallocated to b",
            ],
        ),
        (
            {"name": "p", "ranges": ["10.0.0.0/24"], "dns": {"domain": "x" * 5000}},
            ["Attributes.domain is not text of 0 to 4096 bytes"],
        ),
        (
            {"name": "", "ranges": ["x", "10.0.0.1/8"], "gateway": "y", "exclude": "z"},
            ["name: ", "'x'", "10.0.0.0/8", "'y'", "'z'"],
        ),
    ],
    ids=lambda value: repr(value)[:70],
)
def test_all_problems_of_a_pool_are_listed(table: dict[str, Any], sentences: list[str]) -> None:
    """All problems of a pool are listed, each on a line that names the pool."""
    with pytest.raises(ValueError, match=re.escape(sentences[0])) as refused:
        parse_pool(table)

    lines = str(refused.value).splitlines()
    unnamed = [sentence for sentence in sentences if not any(sentence in line for line in lines)]
    assert [] == unnamed


def test_pools_of_one_network_must_not_overlap() -> None:
    """Overlapping pools in one network are rejected, naming both. Pools of different networks may overlap."""
    tables = [
        {"name": "a", "ranges": ["10.0.0.0/8"]},
        {"name": "b", "ranges": ["11.0.0.0/24"]},
        {"name": "c", "ranges": ["10.1.0.0-10.1.0.9", "fd00::/64"]},
        {"name": "d", "ranges": ["10.0.0.0/8"], "network": "blue"},
    ]
    problems: list[str] = []

    parse_pools("--pool", tables, problems)

    overlap = "--pool: pools a (10.0.0.0/8) and c (10.1.0.0-10.1.0.9) overlap in network default"
    assert [f"{overlap}. Change one of the ranges"] == problems


def test_pool_names_are_unique() -> None:
    """Two pools cannot have the same name, even in different networks."""
    tables = [
        {"name": "a", "ranges": ["10.0.0.0/8"]},
        {"name": "a", "ranges": ["10.0.0.0/8"], "network": "b"},
    ]
    problems: list[str] = []

    parse_pools("config.toml: pool", tables, problems)

    assert ["config.toml: pool a: two pools have this name"] == problems


@pytest.mark.parametrize(
    ("tables", "sentence"),
    [
        ([{}] * (POOLS_MAX + 1), f"there are {POOLS_MAX + 1} pools"),
        ([{"ranges": ["x"]}, {"ranges": ["x"] * RANGES_MAX}], f"together have {RANGES_MAX + 1} ranges"),
    ],
    ids=["pools", "ranges"],
)
def test_too_many_pools_are_refused_at_once(tables: list[Any], sentence: str) -> None:
    """With too many pools, the only error is the limit, whatever else is wrong."""
    problems: list[str] = []

    assert () == parse_pools("pool", tables, problems)
    assert [True] == [sentence in problem for problem in problems]


def test_settings_of_a_range_override_those_of_the_pool() -> None:
    """A range's gateway, prefix length, DNS, routes and VLAN each override those of the pool."""
    found = pool(
        [
            "10.0.0.10-10.0.0.99",
            {"range": "10.0.1.10-10.0.1.99", "gateway": "10.0.1.254", "vlan": 7, "dns": {"search": ["b"]}},
        ],
        prefix_length=24,
        gateway="10.0.0.1",
        vlan=5,
        dns={"nameservers": ["10.0.0.53"], "domain": "a"},
        routes=[{"dst": "0.0.0.0/0", "gw": "10.0.0.1"}],
    )

    first, other = found.ranges
    default = Route("0.0.0.0/0", "10.0.0.1")
    assert (24, parse_address("10.0.0.1")[1]) == (first.prefix_length, first.gateway)
    assert Attributes(("10.0.0.53",), "a", routes=(default,), vlan=5) == first.attributes
    assert (24, parse_address("10.0.1.254")[1]) == (other.prefix_length, other.gateway)
    assert Attributes(search=("b",), routes=(default,), vlan=7) == other.attributes


def test_addresses_come_with_routes_of_their_family() -> None:
    """An address comes only with routes of its family, because an IPv4-only pod cannot have IPv6 routes."""
    found = pool(["10.0.0.0/24", "fd00::/64"], routes=[{"dst": "10.0.0.0/8"}, {"dst": "fd00::/8"}])

    assert [["10.0.0.0/8"], ["fd00::/8"]] == [
        [route.destination for route in part.attributes.routes] for part in found.ranges
    ]


@pytest.mark.parametrize(
    ("entry", "aside"),
    [
        ({"range": "10.0.0.0/24", "set_aside": False}, []),
        ({"range": "10.0.0.0-10.0.0.99", "prefix_length": 24}, []),
        ({"range": "10.0.0.0-10.0.0.99", "prefix_length": 24, "set_aside": True}, ["10.0.0.0"]),
        ({"range": "10.0.0.128/25", "prefix_length": 24}, ["10.0.0.255"]),
        ({"range": "fd00::-fd00::9", "prefix_length": 64, "set_aside": True}, ["fd00::"]),
    ],
)
def test_set_aside(entry: dict[str, Any], aside: list[str]) -> None:
    """`set_aside` applies to the first and last address of the link, for any kind of range."""
    assert aside == excluded(pool([entry]))


def test_a_limit_leaves_the_first_addresses_of_each_family() -> None:
    """The limit counts from the lowest address, without excluded ones."""
    found = pool(["10.0.0.0/29", "10.0.1.0-10.0.1.9", "fd00::/126"], limit=8)

    assert ["10.0.0.0", "10.0.0.7", "10.0.1.3-10.0.1.9", "fd00::"] == excluded(found)


def test_reserved_addresses_are_not_excluded() -> None:
    """An address that is both reserved and excluded is excluded."""
    found = pool(["10.0.0.0/24"], reserve=["10.0.0.0-10.0.0.9"], exclude=["10.0.0.5"])

    assert ["10.0.0.1-10.0.0.4", "10.0.0.6-10.0.0.9"] == [
        format_range(part.family, addresses) for part in found.ranges for addresses in part.reserved
    ]


@pytest.mark.parametrize(
    "table",
    [
        {"ranges": ["10.0.0.0/24", "fd00::/64"], "gateway": ["10.0.0.1", "fd00::1"]},
        {"ranges": ["10.0.0.0/24"], "exclude": ["10.0.0.0-10.0.0.9"], "reserve": ["10.0.0.20"], "limit": 9},
        {"ranges": ["10.0.0.0-10.0.0.255"], "prefix_length": 20, "gateway": "10.0.1.1"},
        {"ranges": ["10.0.0.0/31", "10.0.0.4/30"], "prefix_length": 24, "set_aside": True},
        {"ranges": [{"range": "10.0.0.0/24", "set_aside": False, "vlan": 3}], "network": "red"},
        {
            "ranges": ["10.0.0.0/24", {"range": "fd00::/64", "routes": [{"dst": "::/0"}]}],
            "dns": {"nameservers": ["10.0.0.53"], "domain": "a", "search": ["b"], "options": ["ndots:2"]},
            "labels": {"zone": "a", "example.org/x": ""},
            "disabled": True,
            "manual": True,
            "order": "sequential",
            "cooldown": 0,
            "limit": 50,
            "node_limit": 5,
            "node_selector": "zone in (b, a), !gpu",
            "namespace_selector": "team=x",
            "pod_selector": "app!=y",
            "preallocate": {"vm-1": ["10.0.0.7", "fd00::7"], "vm-2": "10.0.0.8"},
        },
    ],
    ids=lambda value: repr(value)[:70],
)
def test_a_printed_pool_is_read_as_the_same_pool(table: dict[str, Any]) -> None:
    """A printed pool is parsed as the same pool, even after a conversion to JSON."""
    found = parse_pool({"name": "p", **table})

    assert found == parse_pool(json.loads(json.dumps(pool_table(found))))


CIDRS = st.builds(
    lambda family, length, seed: (
        family,
        length,
        seed % (1 << length) << (family.bits - length) if length else 0,
    ),
    st.sampled_from(Family),
    st.integers(0, 32),
    st.integers(0, 2**32 - 1),
)


@given(CIDRS)
def test_a_cidr_excludes_at_most_its_ends(cidr: tuple[Family, int, int]) -> None:
    """All addresses except one or two at its ends can be allocated."""
    family, length, start = cidr
    whole = Range(start, start + (1 << (family.bits - length)))

    found = parse_draft(
        format_range(family, whole) if whole.size > 1 else f"{format_range(family, whole)}/32", None, None
    ).to_pool_range()

    assert (family, whole, length) == (found.family, found.range, found.prefix_length)
    left = subtract((whole,), found.excluded)
    small = family is Family.V4 and length > 30
    cut = (0, 0) if small else (1, 1 if family is Family.V4 else 0)
    assert (Range(whole.start + cut[0], whole.stop - cut[1]),) == left


@pytest.mark.parametrize(
    ("kind", "aside"),
    [("aggregate", []), ("pool", []), ("loopback", []), ("network", ["10.0.0.0", "10.0.0.255"])],
)
def test_only_networks_set_their_edges_aside(kind: str, aside: list[str]) -> None:
    """Only network pools set their first and last addresses aside. Other kinds need `set_aside`."""
    found = pool(["10.0.0.0/24"], kind=kind)

    assert (kind, aside) == (found.kind, excluded(found))
    assert ["10.0.0.0", "10.0.0.255"] == excluded(pool(["10.0.0.0/24"], kind=kind, set_aside=True))
    assert found == parse_pool(json.loads(json.dumps(pool_table(found))))


def test_an_unknown_kind_is_refused() -> None:
    """An unknown pool kind is rejected with a message that lists the valid kinds."""
    with pytest.raises(ValueError, match="kind: expected aggregate, network, pool, loopback or nothing"):
        pool(["10.0.0.0/24"], kind="odd")


def test_nested_pools_are_checked_against_each_other() -> None:
    """Nested pools are validated against each other, and the error says where the pool could be placed."""
    tables = [
        {"name": "top", "ranges": ["10.0.0.0/16"], "kind": "aggregate"},
        {"name": "net", "ranges": ["10.0.1.0/24"], "kind": "network"},
        {"name": "sub", "ranges": ["10.0.1.0/28"], "kind": "network"},
        {"name": "two", "ranges": ["10.1.0.0/24", "10.2.0.0/24"], "kind": "pool"},
    ]
    problems: list[str] = []
    parse_pools("pool", tables[:2], problems)
    assert [] == problems
    parse_pools("pool", tables[:3], problems)
    (sentence,) = problems
    assert "10.0.1.0/28 'sub': a network prefix must be directly in an aggregate" in sentence
    problems.clear()
    parse_pools("pool", tables[3:], problems)
    assert [
        "pool: pool two: a pool with a kind must be one CIDR, not 2 ranges; create several pools"
    ] == problems
