"""
Lists the replicas that this member stores for another member.

A backup uses them to include the sticky names and durable allocations of a node that is down.
"""

from __future__ import annotations

from weaveipam.core.protocol.decisions import RecordPage, RingRanges
from weaveipam.core.protocol.messages.names import RecordQuery
from weaveipam.core.protocol.requests.remote import GetReplicas
from weaveipam.core.protocol.values import by_ring
from weaveipam.core.requests.record_fetch import ranges_after
from weaveipam.core.state.local_state import LocalState

PAGE = 1000
"""The most records and tombstones in one response."""


def list_replicas(local: LocalState, query: GetReplicas) -> RecordPage:
    """Returns one page of the replicas and tombstones for the addresses that belong to `query.node`."""
    node_ranges = [
        (ring, run.range)
        for ring in sorted(local.rings.all())
        for run in local.rings[ring]
        if local.current_holder(run).name == query.node
    ]
    if node_ranges and query.after is not None:
        node_ranges = ranges_after(node_ranges, query.after)
    spans = tuple(RingRanges(ring, tuple(ranges)) for ring, ranges in by_ring(node_ranges).items())
    return local.names.page(RecordQuery(spans, is_brief=False), PAGE)
