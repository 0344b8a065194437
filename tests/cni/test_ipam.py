"""The `ipam` block of a network configuration."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from cni.codes import CniError, Code
from cni.environ import Arguments, Verb
from cni.fields import Block
from cni.ipam import Ipam, Route, read_ipam
from cni.netconf import Network, read_network
from ring.address import Family, Range, parse_address
from weaveipam.core.protocol.requests.allocation import Want
from weaveipam.core.protocol.values import Attributes

Conf = Callable[..., bytes]
RANGES = [[{"subnet": "10.0.0.0/29"}], [{"subnet": "fd00::/126"}]]


def exactly(text: str, pools: tuple[str, ...] = ()) -> Want:
    """A `Want` for one particular address."""
    family, address = parse_address(text)
    return Want(family, pools, (Range(address, address + 1),))


def requested(conf: Conf, ipam: dict[str, Any], old_ip: str = "", **more: Any) -> Ipam:
    """The request in a configuration and `IP=`."""
    network = read_network(Verb.ADD, conf(ipam={"type": "weaveipam", **ipam}, **more))
    return read_ipam(network, Arguments((old_ip,) if old_ip else ()))


@pytest.mark.parametrize(
    ("ipam", "expected"),
    [
        ({}, ()),
        ({"pools": []}, ()),
        ({"pools": ["a", "b"]}, (Want(None, ("a", "b"), local_first=True),)),
        ({"family": 4}, (Want(Family.V4),)),
        ({"family": "6", "pools": ["a"]}, (Want(Family.V6, ("a",)),)),
        ({"family": "dual"}, (Want(Family.V4), Want(Family.V6))),
    ],
)
def test_wants_of_pools(conf: Conf, ipam: dict[str, Any], expected: tuple[Want, ...]) -> None:
    """
    Pools and family become wants.

    Without both, the daemon allocates one address of each of its families.
    """
    assert expected == requested(conf, ipam).wants()


def test_wants_of_ranges(conf: Conf) -> None:
    """Each range set is one `Want` for its addresses without the gateway, from the named pools."""
    v4 = Range(0x0A000002, 0x0A000007)
    v6 = Range((0xFD00 << 112) + 2, (0xFD00 << 112) + 4)

    expected = (Want(Family.V4, ("a",), (v4,), ranged=True), Want(Family.V6, ("a",), (v6,), ranged=True))
    assert expected == requested(conf, {"ranges": RANGES, "pools": ["a"]}).wants()


@pytest.mark.parametrize(
    ("args", "expected"),
    [
        ({}, ("10.0.0.2", "10.0.0.1", "fd00::1")),
        ({"cni": {"ips": []}}, ("10.0.0.2", "10.0.0.1", "fd00::1")),
        ({"cni": {"ips": ["10.0.0.2"]}}, ("10.0.0.2", "fd00::1")),
        ({"cni": {"IPs": ["10.0.0.3/24"]}}, ("10.0.0.2", "10.0.0.3", "fd00::1")),
    ],
)
def test_requested_addresses_are_combined(conf: Conf, args: Any, expected: tuple[str, ...]) -> None:
    """Addresses of the `ips` capability are combined with `args`, or else with `IP=`. Repeats count once."""
    runtime = {"ips": ["10.0.0.2/24", "fd00::1"]}
    found = requested(conf, {"pools": ["a"]}, "10.0.0.1", runtimeConfig=runtime, args=args)

    assert tuple(exactly(item, ("a",)) for item in expected) == found.wants()


def test_a_requested_address_is_that_of_its_range_set(conf: Conf) -> None:
    """A requested address fills its own range set, and the other range sets give any address."""
    wants = requested(conf, {"ranges": RANGES}, "10.0.0.5").wants()

    assert (exactly("10.0.0.5"), Family.V6) == (wants[0], wants[1].family)


@pytest.mark.parametrize(
    "ips", [["10.0.0.1"], ["10.0.0.0"], ["10.0.0.7"], ["10.9.9.9"], ["10.0.0.2", "10.0.0.3"]]
)
def test_addresses_outside_of_ranges_are_refused(conf: Conf, ips: list[str]) -> None:
    """A gateway, an address in no range, and a second one of a set are error 7, as with host-local."""
    with pytest.raises(CniError, match="no range can provide") as caught:
        requested(conf, {"ranges": RANGES}, runtimeConfig={"ips": ips}).wants()

    assert caught.value.code is Code.BAD_CONFIG


def test_all_families_of_the_named_pools(conf: Conf) -> None:
    """The allocator gets a request for the other families too, even if the runtime requests one address."""
    for family, pools, others in (("all", ["a"], True), ("all", [], False), ("", ["a"], False)):
        ipam = requested(conf, {"family": family, "pools": pools})
        assert (others, (Want(pools=("a",)),) if pools else ()) == (ipam.other_families, ipam.wants())

    ipam = requested(conf, {"family": "all", "pools": ["a"]}, "10.0.0.5")
    assert (True, (exactly("10.0.0.5", ("a",)),)) == (ipam.other_families, ipam.wants())


def test_a_family_limits_the_requested_addresses(conf: Conf) -> None:
    """With `family`, a requested address of another family is rejected."""
    with pytest.raises(CniError, match="fd00::1"):
        requested(conf, {"family": "4"}, "fd00::1").wants()
    assert (Want(Family.V4), exactly("fd00::1")) == requested(conf, {"family": "dual"}, "fd00::1").wants()


@pytest.mark.parametrize(
    ("ipam", "where"),
    [
        (None, "ipam"),
        ([], "ipam"),
        ({"pools": "a"}, r"ipam\.pools"),
        ({"pools": [1]}, r"ipam\.pools"),
        ({"pools": [""]}, r"ipam\.pools"),
        ({"family": 5}, r"ipam\.family"),
        ({"family": True}, r"ipam\.family"),
        ({"family": {}}, r"ipam\.family"),
        ({"family": 4, "ranges": RANGES}, r"ipam\.family"),
        ({"family": "all", "ranges": RANGES}, r"ipam\.family"),
        ({"gateway": "x"}, r"ipam\.gateway"),
        ({"routes": {}}, r"ipam\.routes"),
        ({"routes": [{}]}, r"ipam\.routes\[0\]\.dst"),
        ({"routes": [{"dst": "10.0.0.0"}]}, r"ipam\.routes\[0\]\.dst"),
        ({"routes": [{"dst": "10.0.0.0/33"}]}, r"ipam\.routes\[0\]\.dst"),
        ({"routes": [{"dst": "::/0", "gw": "x"}]}, r"ipam\.routes\[0\]\.gw"),
        ({"routes": [{"dst": "::/0", "mtu": "x"}]}, r"ipam\.routes\[0\]"),
        ({"dns": []}, r"ipam\.dns"),
        ({"dns": {"search": "a"}}, r"ipam\.dns\.search"),
        ({"resolvConf": 1}, r"ipam\.resolvConf"),
        ({"sticky": "db-0"}, r"ipam\.sticky"),
    ],
)
def test_a_wrong_key_is_named(conf: Conf, ipam: Any, where: str) -> None:
    """An invalid key gives error 7, with the path of the key."""
    document = {**json.loads(conf()), "ipam": ipam} if ipam != {} else {}
    with pytest.raises(CniError, match=where) as caught:
        read_ipam(Network("net", "1.0.0", Block(document)), Arguments())

    assert caught.value.code is Code.BAD_CONFIG


@pytest.mark.parametrize(
    "more",
    [
        {"runtimeConfig": {"ips": "10.0.0.1"}},
        {"runtimeConfig": {"ips": ["x"]}},
        {"runtimeConfig": {"ips": ["10.0.0.1/33"]}},
        {"runtimeConfig": {"ips": ["10.0.0.1"] * 49}},
        {"runtimeConfig": []},
        {"runtimeConfig": {"ipRanges": [[{}]]}},
        {"runtimeConfig": {"dns": {"servers": 1}}},
        {"args": {"cni": {"ips": [None]}}},
        {"args": {"cni": []}},
    ],
)
def test_wrong_requests_of_the_runtime_are_refused(conf: Conf, more: dict[str, Any]) -> None:
    """The runtime's requests are validated like the configuration."""
    with pytest.raises(CniError) as caught:
        requested(conf, {}, **more)

    assert caught.value.code is Code.BAD_CONFIG


def test_routes_and_dns(conf: Conf) -> None:
    """Routes are returned as they are written, with host bits. Unknown keys are ignored."""
    routes = [
        {"dst": "10.5.6.7/16", "mtu": 1400, "color": "red"},
        {"dst": "::/0", "gw": "fd00::1", "table": 0},
    ]
    dns = {"nameservers": ["10.0.0.53"], "domain": "a", "search": ["b"], "options": ["c"]}
    found = requested(conf, {"routes": routes, "dns": dns, "dataDir": "/x"}, mtu="outer")

    assert (
        Route("10.5.6.7/16", "", (("mtu", 1400),)),
        Route("::/0", "fd00::1", (("table", 0),)),
    ) == found.routes
    assert Attributes(("10.0.0.53",), "a", ("b",), ("c",)) == found.dns


@pytest.mark.parametrize("spell", [str.lower, str.title])
def test_dns_settings_of_the_runtime_override_the_configuration(
    conf: Conf, spell: Callable[[str], str]
) -> None:
    """The runtime's DNS settings override the configuration, although containerd capitalizes the keys."""
    said = {"servers": ["192.0.2.1"], "searches": ["s"], "options": ["o"]}
    told = {spell(key): value for key, value in said.items()}
    found = requested(conf, {"dns": {"nameservers": ["10.0.0.53"]}}, runtimeConfig={"dns": told, "mac": "x"})

    assert Attributes(("192.0.2.1",), "", ("s",), ("o",)) == found.dns


def test_empty_dns_settings_of_the_runtime_are_ignored(conf: Conf) -> None:
    """Empty DNS settings are ignored, because containerd sends empty lists for pods without their own."""
    told: dict[str, Any] = {"Servers": None, "Searches": [], "Options": None}
    found = requested(conf, {"dns": {"nameservers": ["10.0.0.53"]}}, runtimeConfig={"dns": told})

    assert Attributes(("10.0.0.53",)) == found.dns


def test_keys_count_in_any_letter_case(conf: Conf) -> None:
    """Keys match in any letter case, and the last of several counts, as in Go's decoder."""
    spelled = {"POOLS": ["a"], "Gateway": "10.0.0.1", "Routes": [{"DST": "::/0", "Gw": "fd00::1"}]}
    plain = {"pools": ["a"], "gateway": "10.0.0.1", "routes": [{"dst": "::/0", "gw": "fd00::1"}]}

    assert requested(conf, spelled) == requested(conf, plain)
    assert requested(conf, {"pools": ["a"], "Pools": ["b"], "POOLS": None}).pools == ("b",)


def test_addresses_of_the_static_plugin(conf: Conf) -> None:
    """With static `addresses`, only those are requested, and keep their prefix length and gateway."""
    addresses = [{"address": "10.0.0.9/25", "gateway": "10.0.0.126"}, {"address": "fd00::9/64"}]
    found = requested(conf, {"addresses": addresses})

    assert (exactly("10.0.0.9"), exactly("fd00::9")) == found.wants()
    assert found.link_settings(Family.V4, 0x0A000009) == (25, 0x0A00007E)
    assert found.link_settings(Family.V6, parse_address("fd00::9")[1]) == (64, None)


def test_requested_addresses_replace_static_ones(conf: Conf) -> None:
    """The capability and `args` replace static addresses, and `IP=` adds to them, as in the static plugin."""
    ipam = {"addresses": [{"address": "10.0.0.9/24"}]}

    assert (exactly("10.0.0.7"),) == requested(conf, ipam, runtimeConfig={"ips": ["10.0.0.7/24"]}).wants()
    assert (exactly("10.0.0.7"),) == requested(conf, ipam, args={"cni": {"ips": ["10.0.0.7/24"]}}).wants()
    assert (exactly("10.0.0.7"), exactly("10.0.0.9")) == requested(conf, ipam, "10.0.0.7/24").wants()


@pytest.mark.parametrize(
    ("ipam", "where"),
    [
        ({"addresses": ["10.0.0.9/24"]}, r"ipam\.addresses: expected a list of objects"),
        ({"addresses": [{"address": "10.0.0.9"}]}, r"ipam\.addresses\[0\]\.address"),
        ({"addresses": [{"address": "10.0.0.9/24", "gateway": "fd00::1"}]}, r"ipam\.addresses\[0\]\.gateway"),
        ({"addresses": [{"adress": "10.0.0.9/24"}]}, r"ipam\.addresses\[0\]\.adress: .* address"),
        ({"addresses": [{"address": "10.0.0.9/24"}], "family": "4"}, r"ipam\.family"),
        ({"exclude": ["10.0.0.0/30"]}, r"ipam\.exclude"),
        ({"skipDad": "yes"}, r"ipam\.skipDad: expected true or false"),
        ({"routes": [{"dst": "::/0", "via": "fd00::1"}]}, r"ipam\.routes\[0\]\.via: .* gw"),
        ({"dns": {"servers": ["10.0.0.53"]}}, r"ipam\.dns\.servers: .* nameservers"),
        ({"ranges": [[{"subnet": "10.0.0.0/24", "rangeStrat": "10.0.0.9"}]]}, r"rangeStrat: .* rangeStart"),
    ],
)
def test_misplaced_keys_are_refused(conf: Conf, ipam: dict[str, Any], where: str) -> None:
    """A key in an unreadable form, or with a meaning elsewhere, is error 7."""
    with pytest.raises(CniError, match=where) as caught:
        requested(conf, ipam)

    assert caught.value.code is Code.BAD_CONFIG
