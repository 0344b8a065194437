"""Warns about a claim whose address is in a restricted pool, because `restricted` does not stop claims."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import AddressSet
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.pools.spec import addresses_in, network_of_pool
from weaveipam.core.access import Client, Kind, Labels, Specified, labels_of_namespace, why_denied
from weaveipam.kube.client import Object
from weaveipam.kube.events import Event


def restriction_warning(
    claim: Object,
    ip: AddressRange,
    network: str,
    tables: Iterable[PoolDefinition],
    namespace: Mapping[str, str] | None,
) -> Event | None:
    """
    Returns the warning for a claim that has got an address of a restricted pool that does not select it.

    Args:
        claim: The claim.
        ip: Its address.
        network: The daemons' network of the claim's pool.
        tables: The definitions of the daemons' pools.
        namespace: The labels of the claim's namespace, or None if they are unknown.
    """
    metadata = claim["metadata"]
    own = Labels(metadata.get("labels") or {})
    client = Client(Kind.MACHINE, labels_of_namespace(metadata["namespace"], namespace), own)
    address = AddressSet.of(ip.family, ip.addresses)
    restricted = (table for table in tables if table.get("restricted") and network_of_pool(table) == network)
    for table in restricted:
        if not addresses_in([table]) & address:
            continue
        denial = why_denied(parse_pool(table), client, Specified.POOL)
        if denial and not denial.is_pending:
            message = (
                f"{ip} is in pool {table['name']}, which {denial.why}. Claims are not restricted, so this "
                "one keeps the address. To prevent that, remove the range from the claim's pool"
            )
            return Event("PoolRestricted", message)
    return None
