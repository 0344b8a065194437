"""
Builds the requests that claim records. This module performs no I/O.

A *sticky name* keeps its addresses after its key is released, and is *idle* while no key uses it. The API
cannot create an idle name directly. Such a record is therefore claimed with a temporary key, which is then
released.
"""

from __future__ import annotations

import hashlib

from ring.address import Family, Range, format_address
from weaveipam.cli.records.cluster_map import ClusterMap
from weaveipam.client import api
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.integrations.migration.allocation_records import AllocationRecord

TEMPORARY_KEY_TTL_S = 60
"""Seconds after which a temporary key releases its sticky name, in case the command is interrupted."""


def request_for(record: AllocationRecord, cluster: ClusterMap) -> api.AllocationRequest:
    """Builds the body of the claim for a record whose addresses are all in pools."""
    first = record.addresses[0]
    pools = {pool.name: pool for _, pool in cluster.pools_of(record)}
    body: api.AllocationRequest = {
        "key": record.key,
        "network": record.network,
        "pools": list(pools),
        "sticky": bool(record.name),
        "cluster_key": record.cluster_key,
        "durable": record.durable,
    }
    if name := record.name or cluster.preallocated_name(record):
        body["name"] = name
    if record.labels:
        body["labels"] = dict(record.labels)
    if record.ttl is not None:
        body["ttl"] = record.ttl
    if first.range.size > 1:
        body |= block_fields(first.family, first.range)
    else:
        body["addresses"] = [*map(str, record.addresses)]
        if any(pool.kind == PrefixKind.AGGREGATE for pool in pools.values()):
            body["kind"] = PrefixKind.POOL.value  # an aggregate rejects addresses without a kind
    if record.is_idle:
        body |= {"key": temporary_key(record), "ttl": TEMPORARY_KEY_TTL_S}
    return body


def address_request(record: AllocationRecord) -> api.AllocationRequest:
    """Builds a claim without a `name`, so that the daemon rejects an address that is preallocated to one."""
    body: api.AllocationRequest = {"key": record.key, "network": record.network}
    body |= {"addresses": [*map(str, record.addresses)], "durable": record.durable}
    if record.labels:
        body["labels"] = dict(record.labels)
    return body


def block_fields(family: Family, block: Range) -> api.AllocationRequest:
    """Returns the fields of a request for exactly this block."""
    return {"address": format_address(family, block.start), "prefix_length": family.prefix_length(block.size)}


def temporary_key(record: AllocationRecord) -> str:
    """Returns the key that claims an idle sticky name. The name is hashed, as it can be as long as a key."""
    return f"restoring/{hashlib.sha256(record.name.encode(errors='replace')).hexdigest()[:32]}"
