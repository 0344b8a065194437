"""The warnings about pools that are valid, but probably a mistake."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaveipam.config.config import load
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pool_warnings import ignored_settings, may_ignore_settings, node_in_pool
from weaveipam.config.pools import parse_pool

LAN: Any = {"name": "lan", "ranges": ["192.0.2.0/24", {"range": "2001:db8::/64", "prefix_length": 48}]}


def warning(endpoint: str, state: str = "alive", **settings: Any) -> str:
    """The warning for a cluster of one node."""
    return node_in_pool(LAN | settings, [{"name": "n1", "endpoint": endpoint, "state": state}])


@pytest.mark.parametrize("endpoint", ["192.0.2.7:6783", "[2001:db8::7]:6783"])
def test_a_node_in_a_pool_is_named(endpoint: str) -> None:
    """The warning names a node whose address is in the pool, in either family."""
    assert "node n1" in warning(endpoint)


def test_other_nodes_and_pools_get_no_warning() -> None:
    """
    There is no warning if the node is outside the pool, has only a name, or has left.

    Neither is there one for a pool that serves no ordinary pods.
    """
    assert "" == warning("198.51.100.7:6783") == warning("n1.example:6783") == warning("192.0.2.7:1", "left")
    for settings in ({"manual": True}, {"disabled": True}, {"services": "local"}, {"network": "blue"}):
        assert "" == node_in_pool(
            LAN | settings, [{"name": "n1", "endpoint": "192.0.2.7:1", "state": "alive"}]
        )


@pytest.mark.parametrize(
    ("settings", "ignored"),
    [
        ('per_node = "/26"\ngateway = "10.0.0.1"', "gateway 10.0.0.1"),
        ('per_node = "/26"\nprefix_length = 16', "prefix_length 16"),
        ('per_node = "/26"\ngateway = "none"', ""),
        ('per_node = "/26"', ""),
        ('block_size = "/26"\ngateway = "10.0.0.1"\nprefix_length = 16', ""),
    ],
)
def test_settings_that_per_node_blocks_override_are_named(
    tmp_path: Path, settings: str, ignored: str
) -> None:
    """A pool with per-node blocks gets a warning only if it specifies a gateway or a prefix length."""
    file = tmp_path / "config.toml"
    file.write_text(f'[[pool]]\nname = "lan"\nranges = ["10.0.0.0/24"]\n{settings}\n')

    warnings = load({}, {}, file, host_name="host").warnings

    assert bool(ignored) == bool(warnings)
    assert all(f"override {ignored}:" in text for text in warnings)


SERVICES = {"services": "layer2"}
IGNORED: list[tuple[dict[str, object], str]] = [
    ({**SERVICES, "vlan": 7, "dns": {"domain": "example.org"}}, "not affected by dns"),
    ({**SERVICES, "routes": [{"dst": "0.0.0.0/0"}]}, "not affected by routes"),
    ({**SERVICES, "masquerade": False}, "not affected by masquerade"),
    ({**SERVICES, "cooldown": 0}, "not affected by cooldown"),
    ({**SERVICES, "node_selector": "a", "announcer_selector": "b"}, "not affected by node_selector"),
    ({"services": "none", "announcer_selector": "b"}, "not affected by announcer_selector"),
    ({"services": "remote", "fast_failover": True}, "not affected by fast_failover"),
    ({**SERVICES, "pod_cidr": True}, "Remove pod_cidr"),
    ({**SERVICES, "kind": "aggregate"}, "cannot serve Services"),
    ({**SERVICES, "per_node": "/26"}, "Remove per_node"),
    ({**SERVICES, "node_limit": 5}, "Remove node_limit"),
    ({**SERVICES, "manual": True, "service_selector": "a"}, "set restricted"),
    ({**SERVICES, "restricted": True, "node_selector": "a"}, "admits everyone"),
    ({"restricted": True}, "admits everyone"),
    ({"network": "blue", "masquerade": True}, "masquerade is ignored"),
    ({**SERVICES, "node_selector": "a", "fast_failover": True, "limit": 9, "gateway": "10.0.0.1"}, ""),
    ({**SERVICES, "manual": True, "restricted": True, "namespace_selector": "a"}, ""),
    ({"vlan": 7, "masquerade": True, "restricted": True, "node_selector": "a", "node_limit": 5}, ""),
]


@pytest.mark.parametrize(("settings", "expected"), IGNORED)
def test_a_setting_takes_effect_or_causes_a_warning(settings: dict[str, object], expected: str) -> None:
    """A pool is accepted with a setting that its kind ignores, but then gets a warning that names it."""
    pool = parse_pool({"name": "lan", "ranges": ["10.0.0.0/24"], **settings})

    warning = ignored_settings(pool_table(pool))

    assert bool(warning) == bool(expected)
    assert expected in warning
    assert may_ignore_settings(pool) or not warning
