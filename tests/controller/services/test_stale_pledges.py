"""The pledge of a daemon that is down counts only for pools that have remained pools for Services."""

from __future__ import annotations

import asyncio
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services.ledger import ServiceLedger
from weaveipam.core.protocol.values import MANAGED_BY_SERVICES
from weaveipam.kube.service_ledger import NAME, pledge_data, pledge_key

RANGES = {"lan": "192.0.2.0/28", "dmz": "198.51.100.0/28"}
IN_LAN, IN_DMZ = AddressRange.of("192.0.2.5"), AddressRange.of("198.51.100.5")


def table(name: str, **settings: Any) -> dict[str, Any]:
    """The definition of a pool, as the daemon reports it."""
    return pool_table(parse_pool({"name": name, "ranges": [RANGES[name]], **settings}))


def ledger_with(tables: dict[str, Any]) -> ServiceLedger:
    """The ledger of a cluster whose only daemon has pledged both ranges."""
    data = pledge_data(pledge_key("n1", "1"), RANGES.values())

    async def ring(_network: str) -> list[dict[str, str]]:
        return [{"owner": "n1", "owner_incarnation": "1"}]

    async def patch(_item: object, body: Any) -> None:
        data.update(body["data"])

    manager = SimpleNamespace(
        namespace="system",
        daemon=SimpleNamespace(members=partial(asyncio.sleep, 0, []), ring=ring),
        pools=SimpleNamespace(tables=tables, held=lambda _: {}, refresh=partial(asyncio.sleep, 0)),
        clock=SimpleNamespace(now=lambda: 0.0),
    )
    informer = SimpleNamespace(objects={("system", NAME): {"data": data}}, patch=patch)
    controller: Any = SimpleNamespace(manager=manager, informer=lambda *_, **__: informer)
    return ServiceLedger(controller)


@pytest.mark.parametrize("settings", [{}, {"services": "local"}, {"labels": dict([MANAGED_BY_SERVICES])}])
async def test_only_pools_for_services_are_exclusive(settings: dict[str, Any]) -> None:
    """The controller and the daemons agree on which pools those are."""
    lan = table("lan", **settings)

    assert parse_pool(lan).holds_services == await ledger_with({"lan": lan}).is_exclusive(IN_LAN)


async def test_an_old_pledge_does_not_count_when_a_pool_regains_services() -> None:
    """The daemon may have allocated from the pool in between. Its pledge for another pool remains."""
    tables = {"lan": table("lan"), "dmz": table("dmz", services="local")}
    ledger = ledger_with(tables)

    await ledger.narrow_pledges()
    tables["lan"] = table("lan", services="local")

    assert [False, True] == [await ledger.is_exclusive(ip) for ip in (IN_LAN, IN_DMZ)]
