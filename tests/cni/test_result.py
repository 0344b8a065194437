"""The output of ADD in each version."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cni.codes import CniError, Code
from cni.environ import Arguments
from cni.fields import Block
from cni.ipam import read_ipam
from cni.netconf import VERSIONS, Network
from cni.result import format_error, format_result
from ring.address import Family, Range
from weaveipam.core.protocol.values import Allocation, Assigned, Attributes, Route

ALLOCATION = Allocation(
    "cni/net/c1/eth0",
    "default",
    (
        Assigned("p", Family.V4, Range(0x0A000005, 0x0A000006), 24, 0x0A000001),
        Assigned("p", Family.V6, Range(5, 6), 128, None),
    ),
    durable=False,
)
ROUTE = {
    "dst": "0.0.0.0/0",
    "gw": "10.0.0.1",
    "mtu": 1400,
    "advmss": 1360,
    "priority": 0,
    "table": 9,
    "scope": 0,
}


def printed(
    version: str,
    ipam: dict[str, Any],
    dns: Attributes | None = None,
    of: Allocation = ALLOCATION,
    plugin: str = "macvlan",
) -> Any:
    """The result of an ADD for an allocation."""
    network = Network("net", version, Block({"type": plugin, "ipam": {"type": "weaveipam", **ipam}}))
    return json.loads(format_result(network, read_ipam(network, Arguments()), dns or Attributes(), of))


@pytest.mark.parametrize("version", VERSIONS[2:])
def test_the_short_form(version: str) -> None:
    """The result is in the version of the caller, without interfaces, and without empty fields."""
    ips = [{"address": "10.0.0.5/24", "gateway": "10.0.0.1"}, {"address": "::5/128"}]
    if version < "1.0.0":
        ips = [{"version": str(number), **ip} for number, ip in zip((4, 6), ips, strict=True)]

    dns: dict[str, Any] = {"dns": {}} if version < "1.0.0" else {}
    assert printed(version, {}) == {"cniVersion": version, "ips": ips, **dns}


@pytest.mark.parametrize("version", VERSIONS[2:])
def test_routes_have_their_attributes_in_every_version(version: str) -> None:
    """A priority of 0 is left out, but not a table or scope of 0, as in the CNI library."""
    expected = {name: value for name, value in ROUTE.items() if name != "priority"}

    assert printed(version, {"routes": [ROUTE]})["routes"] == [expected]


def test_the_first_versions_know_no_attributes_of_routes() -> None:
    """In early versions, each address has the routes of its family, with only destination and gateway."""
    assert printed("0.2.0", {"routes": [ROUTE, {"dst": "::/0", "mtu": 1400}]}) == {
        "cniVersion": "0.2.0",
        "ip4": {
            "ip": "10.0.0.5/24",
            "gateway": "10.0.0.1",
            "routes": [{"dst": "0.0.0.0/0", "gw": "10.0.0.1"}],
        },
        "ip6": {"ip": "::5/128", "routes": [{"dst": "::/0"}]},
        "dns": {},
    }


def test_default_routes_need_an_address_of_their_family() -> None:
    """
    A default route needs an address of its family, so one `ptp` configuration serves one family or two.

    Routes with a gateway stay.
    """
    routes = [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}, {"dst": "fd00::/8"}, {"dst": "::/0", "gw": "fe80::1"}]
    for given, expected in ((0, [routes[0], *routes[2:]]), (1, routes[1:])):
        allocation = ALLOCATION._replace(addresses=(ALLOCATION.addresses[given],))
        assert expected == printed("1.0.0", {"routes": routes}, of=allocation, plugin="ptp")["routes"]
        assert routes == printed("1.0.0", {"routes": routes}, of=allocation)["routes"]

    assert routes == printed("1.0.0", {"routes": routes}, plugin="ptp")["routes"]


def test_routes_and_dns_of_pools_are_the_default() -> None:
    """Each route is listed once, and the DNS settings are those of the first pool that has any."""
    route = Route("0.0.0.0/0", "10.0.0.1")
    one, other = ALLOCATION.addresses
    addresses = (
        one._replace(attributes=Attributes(routes=(route,))),
        other._replace(attributes=Attributes(("10.0.0.53",), "a", ("b",), ("c",), (route, Route("::/0")))),
    )

    told = printed("1.0.0", {}, of=ALLOCATION._replace(addresses=addresses))
    said = printed("1.0.0", {"routes": [{"dst": "10.0.0.0/8"}]}, Attributes(domain="z"), of=ALLOCATION)

    assert [{"dst": "0.0.0.0/0", "gw": "10.0.0.1"}, {"dst": "::/0"}] == told["routes"]
    assert {"nameservers": ["10.0.0.53"], "domain": "a", "search": ["b"], "options": ["c"]} == told["dns"]
    assert ([{"dst": "10.0.0.0/8"}], {"domain": "z"}) == (said["routes"], said["dns"])


def test_a_range_has_prefix_length_and_gateway() -> None:
    """The prefix length and gateway of a range override those of the pool."""
    ranges = [[{"subnet": "10.0.0.0/8", "gateway": "10.9.9.9"}]]

    expected = {"address": "10.0.0.5/8", "gateway": "10.9.9.9"}
    assert printed("1.0.0", {"ranges": ranges})["ips"][0] == expected


def test_a_gateway_overrides_that_of_the_pool() -> None:
    """A configured gateway overrides the pool's gateway, but only for its own family."""
    ips = printed("1.0.0", {"gateway": "10.0.0.254"})["ips"]

    assert ips == [{"address": "10.0.0.5/24", "gateway": "10.0.0.254"}, {"address": "::5/128"}]


def test_empty_dns_fields_are_left_out() -> None:
    """The result has only the DNS fields that are configured."""
    assert printed("1.0.0", {}, Attributes(("10.0.0.53",), search=("a", "b")))["dns"] == {
        "nameservers": ["10.0.0.53"],
        "search": ["a", "b"],
    }


def test_errors_are_ascii() -> None:
    """Any name in an error gives JSON that all runtimes can read."""
    text = format_error("1.0.0", CniError(Code.BAD_CONFIG, "\udcff ü \n", ""))

    assert text.isascii()
    assert json.loads(text) == {"cniVersion": "1.0.0", "code": 7, "msg": "\udcff ü \n"}


def test_runtimes_can_print_errors_as_one_sentence() -> None:
    """Errors read as one sentence when a runtime puts a semicolon between the message and the advice."""
    printed = json.loads(
        format_error("1.0.0", CniError(Code.BAD_CONFIG, "No address is free.", "add a range"))
    )

    assert "No address is free; add a range" == f"{printed['msg']}; {printed['details']}"
