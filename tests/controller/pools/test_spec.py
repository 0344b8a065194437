"""Specs of WeavePools and tables of pools."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import address_set
from weaveipam.controller.pools.spec import camel, is_same, object_name, pool_name, snake, spec_of, table_of

SPECS: list[dict[str, Any]] = [
    {"ranges": ["10.32.0.0/16"]},
    {"ranges": ["10.32.0.0/16", "fd00:32::/64"], "gateway": "10.32.0.9,fd00:32::9"},
    {"ranges": ["10.33.0.0/24"], "gateway": "none", "exclude": ["10.33.0.53"], "reserve": ["10.33.0.8/29"]},
    {
        "ranges": ["10.1.0.0/24"],
        "subnets": [{"range": "10.2.0.10-10.2.0.99", "prefixLength": 24, "gateway": "10.2.0.1", "vlan": 12}],
        "dns": {"nameservers": ["10.0.0.53"], "search": ["example.org"]},
    },
    {
        "ranges": ["fd00::/32"],
        "limit": str(2**70),
        "nodeLimit": 5,
        "cooldown": 0,
        "labels": {"node_selector": "stays"},
        "nodeSelector": "zone in (a,b)",
        "order": "sequential",
        "manual": True,
        "disabled": True,
        "preallocate": {"web_1": ["fd00::5"]},
    },
    {"ranges": ["10.244.0.0/16", "fd00:10:244::/48"], "perNode": ["/24", "/64"]},
    {"ranges": ["10.244.0.0/16"], "blockSize": ["/26"]},
    {"ranges": ["10.244.0.0/16"], "perNode": ["/25"], "podCIDR": True},
    {"ranges": ["10.50.0.0/16"], "kind": "aggregate", "network": "lab"},
    {"ranges": ["10.6.0.0/24", "10.7.0.0/24"], "vlan": 7, "routes": [{"dst": "0.0.0.0/0", "gw": "10.6.0.1"}]},
]


@pytest.mark.parametrize("spec", SPECS)
def test_a_spec_survives_the_cluster(spec: dict[str, Any]) -> None:
    """A spec comes back as the operator wrote it when the WeavePool is regenerated from its pool."""
    item = {"metadata": {"name": "pods"}, "spec": spec}
    pool = parse_pool(table_of(item))

    assert spec_of(pool_table(pool)) == spec
    assert is_same(table_of(item), pool)
    assert not is_same(table_of(item, ["192.0.2.1"]), pool)


def test_shared_reservations_are_not_the_pools_own() -> None:
    """Addresses of reservations are in the pool's table, but not in the spec that is read from it."""
    item = {"metadata": {"name": "pods"}, "spec": {"ranges": ["10.1.0.0/24"], "reserve": ["10.1.0.8/30"]}}
    pool = parse_pool(table_of(item, ["10.1.0.64/28"]))

    assert spec_of(pool_table(pool), address_set(["10.1.0.64/28"])) == item["spec"]


@pytest.mark.parametrize("key", ["name", "node_selector", "per_node", "pod_cidr", "block_size"])
def test_keys_have_one_name_each(key: str) -> None:
    """Each pool setting has its own field name in the Kubernetes API."""
    assert snake(camel(key)) == key


def test_every_pool_can_have_an_object() -> None:
    """Names that Kubernetes does not allow get a similar one, which is different for different pools."""
    assert object_name("pods.v6") == "pods.v6"
    assert object_name("Blue_Pool").startswith("blue-pool-")
    assert len({object_name(name) for name in ("a_b", "a-b", "A_b", "a..b")}) == 4
    assert object_name("pods", is_taken=True) != "pods"
    assert pool_name({"metadata": {"name": "a-b-1"}, "spec": {"name": "A_b"}}) == "A_b"
