"""
Recognizes the pools that `weaveipam import whereabouts` has created.

The import names each pool after its subnet, so the original CIDR is known even after the pool has shrunk.
This module performs no I/O.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from functools import lru_cache

from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.controller.address_set import AddressSet, address_set
from weaveipam.controller.pools.derived import KEEP_LABEL, is_derived
from weaveipam.controller.pools.spec import network_of_pool
from weaveipam.controller.secondary_networks.nads import Layout
from weaveipam.core.decisions.pool_change import POOLS_MAX


def imported_subnet(pool: PoolDefinition) -> AddressSet:
    """Returns the CIDR in a pool name of the form `[NETWORK-]ADDRESS-LENGTH[-NUMBER]`, or an empty set."""
    return _subnet_in(pool["name"].removeprefix(f"{network_of_pool(pool)}-"))


@lru_cache(maxsize=POOLS_MAX)
def _subnet_in(name: str) -> AddressSet:
    for text in (name, name.rpartition("-")[0]):
        address, _, length = text.rpartition("-")
        with suppress(ValueError):
            return address_set([f"{address.replace('-', ':')}/{length}"])
    return AddressSet()


def unlabelled_imports(layout: Layout) -> dict[str, str]:
    """
    Returns the imported pools that lack `NAD_NAMESPACE_LABEL`, as a mapping from name to label value.

    COMPAT(0.4.0, stored): that release's import omitted the label if NetworkAttachmentDefinitions in several
    namespaces shared a range. Such a pool still has its whole CIDR, so a pool that has shrunk is never
    labelled again.
    """
    candidates = [
        name
        for name, pool in layout.pools.items()
        if pool.get("manual") and not is_derived(pool) and KEEP_LABEL not in pool.get("labels", ())
        if not pool.get("services") and imported_subnet(pool) == layout.addresses_of([pool])
    ]
    if not candidates:
        return {}
    namespaces: defaultdict[str, set[str]] = defaultdict(set)
    for nad in layout.nads:
        for pool in layout.pools_in(layout.network_of(nad), nad.addresses):
            namespaces[pool["name"]].add(nad.namespace)
    return {name: min(namespaces[name]) for name in candidates if len(namespaces[name]) > 1}
