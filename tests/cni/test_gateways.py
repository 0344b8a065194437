"""The gateway in a result, and the gateways that a network uses."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from cni.codes import CniError
from cni.environ import Arguments, Verb
from cni.gateways import check_gateways, link_settings, used_gateways
from cni.ipam import Ipam, read_ipam
from cni.netconf import read_network
from ring.address import Family, Range, format_address, parse_address
from weaveipam.core.protocol.values import Allocation, Assigned

Conf = Callable[..., bytes]


def requested(conf: Conf, ipam: dict[str, Any], **more: Any) -> Ipam:
    """The request in a configuration."""
    network = read_network(Verb.ADD, conf(ipam={"type": "weaveipam", **ipam}, **more))
    return read_ipam(network, Arguments())


def assigned(text: str, length: int, gateway: str = "") -> Assigned:
    """An address of a pool."""
    family, address = parse_address(text)
    router = parse_address(gateway)[1] if gateway else None
    return Assigned("pods", family, Range(address, address + 1), length, router)


@pytest.mark.parametrize(
    ("ipam", "main", "pools", "expected"),
    [
        ({}, "macvlan", "", (24, "")),
        ({}, "macvlan", "10.0.0.254", (24, "10.0.0.254")),
        ({}, "ptp", "10.0.0.254", (24, "10.0.0.254")),
        ({}, "ptp", "", (24, "10.0.0.1")),
        ({"gateway": "10.0.0.9"}, "ptp", "10.0.0.254", (24, "10.0.0.9")),
        ({"gateway": "fd00::9"}, "macvlan", "10.0.0.254", (24, "10.0.0.254")),
        ({"subnet": "10.0.0.0/25"}, "macvlan", "10.0.0.254", (25, "10.0.0.1")),
        ({"range": "10.0.0.0/25"}, "macvlan", "10.0.0.126", (25, "10.0.0.126")),
        ({"range": "10.0.0.0/25"}, "macvlan", "10.0.0.254", (25, "")),
        ({"range": "10.0.0.0/25"}, "ptp", "10.0.0.254", (25, "10.0.0.1")),
    ],
)
def test_the_configuration_overrides_the_gateway_of_the_pool(
    conf: Conf, ipam: dict[str, Any], main: str, pools: str, expected: tuple[int, str]
) -> None:
    """The configured gateway overrides the pool's. Without either, it is the main plugin's default."""
    length, gateway = link_settings(requested(conf, ipam, type=main), assigned("10.0.0.5", 24, pools))

    assert expected == (length, "" if gateway is None else format_address(Family.V4, gateway))


@pytest.mark.parametrize(
    ("ipam", "more"),
    [
        ({"gateway": "10.0.0.9"}, {"runtimeConfig": {"ips": ["10.0.0.9"]}}),
        ({"addresses": [{"address": "10.0.0.9/24", "gateway": "10.0.0.9"}]}, {}),
        ({"addresses": [{"address": "10.0.0.1/24"}]}, {"type": "ptp"}),
    ],
)
def test_a_request_for_a_gateway_is_refused(conf: Conf, ipam: dict[str, Any], more: dict[str, Any]) -> None:
    """A request for a gateway's address is rejected with an error that names the address."""
    with pytest.raises(CniError, match=r"10\.0\.0\.[19] is a gateway of this network"):
        used_gateways("net", requested(conf, ipam, **more))


def test_a_plugin_that_needs_a_gateway_has_one(conf: Conf) -> None:
    """An address on a link that is too small for a gateway is refused, with the command that helps."""
    single = Allocation("k", "default", (assigned("10.0.0.5", 32),), durable=False)
    with pytest.raises(CniError, match=r"no gateway for the range of 10\.0\.0\.5/32") as caught:
        check_gateways(requested(conf, {}, type="ptp"), single)

    assert "weaveipam pool change pods --gateway" in caught.value.details
    check_gateways(requested(conf, {}, type="macvlan"), single)
