"""Warns about a claim whose address is in a restricted pool, because `restricted` does not stop claims."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress

from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.pool_cache import PoolCache
from weaveipam.core.access import Client, Kind, Labels, Specified, labels_of_namespace, why_denied
from weaveipam.core.protocol.values import Pool
from weaveipam.kube.client import Object
from weaveipam.kube.events import Event


def restriction_warning(
    claim: Object,
    ip: AddressRange,
    network: str,
    pools: PoolCache,
    namespace: Mapping[str, str] | None,
) -> Event | None:
    """
    Returns the warning for a claim that has got an address of a restricted pool that does not select it.

    Args:
        claim: The claim.
        ip: Its address.
        network: The daemons' network of the claim's pool.
        pools: The daemons' pools.
        namespace: The labels of the claim's namespace, or None if they are unknown.
    """
    metadata = claim["metadata"]
    own = Labels(metadata.get("labels") or {})
    client = Client(Kind.MACHINE, labels_of_namespace(metadata["namespace"], namespace), own)
    for pool in _restricted_pools(pools, network):
        if pool.range_with(ip.family, ip.addresses.start) is None:
            continue
        denial = why_denied(pool, client, Specified.POOL)
        if denial and not denial.is_pending:
            message = (
                f"{ip} is in pool {pool.name}, which {denial.why}. Claims are not restricted, so this "
                "one keeps the address. To prevent that, remove the range from the claim's pool"
            )
            return Event("PoolRestricted", message)
    return None


def _restricted_pools(pools: PoolCache, network: str) -> Iterator[Pool]:
    """Yields the restricted pools of a network, except those whose rules are unknown."""
    for name in pools.names_in(network):
        with suppress(ValueError):  # a missing warning must not delay the claim
            if (pool := pools.get(name)) and pool.restricted:
                yield pool
