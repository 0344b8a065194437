"""Predicts the addresses that Services get in place of a foreign status. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from weaveipam.controller.services.address_table import AddressTable
from weaveipam.controller.services.assignment import ClusterState, ServicePlan, decide
from weaveipam.controller.services.catalog import Catalog
from weaveipam.controller.services.service import Service, parse_ips, reduce_service
from weaveipam.controller.services.sources import source_from_pool
from weaveipam.core.protocol.values import Pool
from weaveipam.kube.client import Object


def predict_plans(
    names: Iterable[str],
    items: Iterable[Object],
    pools: Iterable[Pool],
    namespaces: Mapping[str, Mapping[str, str]],
    node_addresses: Iterable[str],
    in_use: Mapping[str, str],
    releases: str = "",
) -> Iterator[tuple[str, ServicePlan]]:
    """
    Yields the controller's plan for each named Service, if their statuses are cleared in this order.

    ServiceGroups and the allocations of other clients are not considered.

    Args:
        names: The Services that get new addresses, as `NAMESPACE/NAME`.
        items: All LoadBalancer Services.
        pools: The pools for Services.
        namespaces: The labels of each namespace.
        node_addresses: The nodes' own addresses.
        in_use: The other addresses that the controller never assigns, each with its role.
        releases: The controller's record of released addresses, as `Releases.format` returns it.
    """
    table = AddressTable(wake=lambda _: None, unused=lambda _: None)
    catalog, nodes = Catalog(pools=map(source_from_pool, pools)), parse_ips(node_addresses)
    state = ClusterState(table=table, catalog=catalog, namespaces=dict(namespaces), nodes={"": nodes})
    table.use(catalog.sources())
    table.releases.load(releases)
    table.note_nodes(dict.fromkeys(nodes, ""))
    table.note_in_use({ip: role for text, role in in_use.items() for ip in parse_ips([text])})
    services = {service.name: service for service in map(Service, map(reduce_service, items))}
    for service in services.values():
        table.note(service.key, service)
    for name in names:
        service = services[name].without_addresses()
        table.note(service.key, service)
        plan = decide(service, state)
        table.note(service.key, service, offers=list(plan.addresses))
        yield name, plan
