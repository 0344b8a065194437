"""The prediction of the addresses that replace a foreign status."""

from __future__ import annotations

from weaveipam.config.pools import parse_pool
from weaveipam.controller.services.prediction import predict_plans


def test_services_fill_the_pools_in_order() -> None:
    """Services skip the addresses of nodes, gateways and each other, and then use the next matching pool."""
    tables: list[dict[str, object]] = [
        {"name": "first", "ranges": ["192.0.2.1-192.0.2.4"]},
        {"name": "other", "ranges": ["203.0.113.1"], "namespace_selector": "team=other"},
        {"name": "second", "ranges": ["198.51.100.1"]},
    ]
    items = [
        {
            "metadata": {"namespace": "shop", "name": name},
            "spec": {"type": "LoadBalancer", "ipFamilies": ["IPv4"]},
            "status": {"loadBalancer": {"ingress": [{"ip": f"192.0.2.{number}"}]}},
        }
        for name, number in {"a": 1, "b": 1, "c": 1, "kept": 3}.items()
    ]
    pools = [parse_pool({**table, "services": "layer2"}) for table in tables]

    plans = predict_plans(
        ["shop/a", "shop/b", "shop/c"], items, pools, {"shop": {}}, ["192.0.2.1"], {"192.0.2.2": "a gateway"}
    )

    assert [[ip.address for ip in plan.addresses] for _, plan in plans] == [
        ["192.0.2.4"],
        ["198.51.100.1"],
        [],
    ]
