"""Known and unknown keys of an `ipam` block."""

from __future__ import annotations

from typing import Any

import pytest

from cni.codes import CniError, Code
from cni.fields import Block
from cni.knownkeys import IPAM, ROUTE, KnownKeys, reject_unknown_keys


@pytest.mark.parametrize(
    ("keys", "name", "nearest"),
    [
        (IPAM, "pool", "pools"),
        (IPAM, "Subnets", "subnet"),
        (IPAM, "rangeStrat", "rangeStart"),
        (IPAM, "range-end", "rangeEnd"),
        (IPAM, "cidr", "subnet"),
        (IPAM, "ips", "addresses"),
        (IPAM, "ipv4_pools", "pools"),
        (IPAM, "assign_ipv6", "family"),
        (IPAM, "excludeIPs", "exclude"),
        (IPAM, "defaultGw", "gateway"),
        (ROUTE, "metric", "priority"),
        (ROUTE, "destination", "dst"),
    ],
)
def test_unknown_keys_about_addresses_are_refused(keys: KnownKeys, name: str, nearest: str) -> None:
    """An unknown key about addresses is rejected with an error that names it and the nearest known key."""
    with pytest.raises(CniError, match=rf"^here\.{name}: .* is {nearest}$") as caught:
        reject_unknown_keys(Block({name: "x"}, "here."), keys)

    assert caught.value.code is Code.BAD_CONFIG


@pytest.mark.parametrize(
    "document",
    [
        dict.fromkeys(IPAM.known, "x"),
        {name.upper(): "x" for name in IPAM.known},
        {"dataDir": "/x", "name": "n", "log_file": "/x", "kubernetes": {}, "enable_overlapping_ranges": True},
        {"debug": True, "comment": "x", "_subnet": "10.0.0.0/24", "//pool": "x", "daemonSocketPath": "/x"},
        {"isGateway": True, "isDefaultGateway": True, "forceAddress": False},
        {"pool": None},
        {"pool" * 100_000: "x"},
    ],
)
def test_other_keys_are_ignored(document: dict[str, Any]) -> None:
    """Known keys, harmless keys of other plugins, unrelated keys and comments cause no error."""
    reject_unknown_keys(Block(document), IPAM)
