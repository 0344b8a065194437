"""What the controller and the import read from a NetworkAttachmentDefinition."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cni.nad import NadIpam, read_nad
from ring.address import format_range, parse_range


def read(config: Any) -> tuple[NadIpam, ...]:
    """Reads a NAD named `lan`."""
    text = config if isinstance(config, str) else json.dumps(config)
    return read_nad({"metadata": {"name": "lan"}, "spec": {"config": text}})


def test_the_addresses_are_those_that_pods_can_get() -> None:
    """A NAD's addresses omit the gateway and exclusions, and its name replaces a missing network name."""
    ipam = {"type": "whereabouts", "range": "10.0.0.0/24", "gateway": "10.0.0.1", "exclude": ["10.0.0.8/29"]}
    addresses = (parse_range("10.0.0.2-10.0.0.7"), parse_range("10.0.0.16-10.0.0.254"))

    assert (NadIpam("lan", "whereabouts", addresses=addresses),) == read({"type": "macvlan", "ipam": ipam})


def test_plugins_inherit_name_and_version_of_their_list() -> None:
    """Plugins inherit their list's name and version, without which two addresses of one family would fail."""
    ranges = [{"range": "10.0.0.0/24"}, {"range": "10.0.1.0/24"}]
    plugins = [{"ipam": {"type": "weaveipam", "network": "red", "ipRanges": ranges}}, {"type": "tuning"}]
    (ipam,) = read({"cniVersion": "1.0.0", "name": "vlan7", "plugins": plugins})

    assert ("vlan7", "red", 2) == (ipam.cni_network, ipam.network, len(ipam.addresses))


def test_an_error_is_that_of_an_add() -> None:
    """An invalid NAD gives the same error as an ADD, which names the key."""
    (ipam,) = read({"ipam": {"type": "weaveipam", "range": "10.0.0.0/24", "range_strat": "10.0.0.9"}})

    assert "range_strat" in ipam.error


@pytest.mark.parametrize("config", ["", "{", "\ud800", [], {"plugins": 3}, {"ipam": {"type": "dhcp"}}])
def test_other_configurations_are_ignored(config: Any) -> None:
    """Configurations that do not call our plugin are ignored."""
    assert () == read(config)


@pytest.mark.parametrize(
    ("ipam", "fixed"),
    [
        ({"addresses": [{"address": "10.0.0.5/24"}, {"address": "10.0.0.9/24"}]}, ["10.0.0.5", "10.0.0.9"]),
        ({"range": "10.0.0.5-10.0.0.5/24"}, ["10.0.0.5"]),
        ({"range": "10.0.0.5-10.0.0.7/24", "exclude": ["10.0.0.6/32"]}, []),
    ],
)
def test_an_address_without_an_alternative_is_fixed(ipam: dict[str, Any], fixed: list[str]) -> None:
    """Static IPs and ranges of one address are fixed, but the single addresses of a split range are not."""
    (block,) = read({"cniVersion": "1.0.0", "type": "macvlan", "ipam": {"type": "weaveipam", **ipam}})
    assert fixed == [format_range(*part) for part in block.fixed]
