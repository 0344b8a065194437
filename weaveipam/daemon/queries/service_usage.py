"""
Completes the usage of Service pools while members do not respond.

The controller assigns a silent member's addresses to Services through the ledger (see
`weaveipam.kube.service_ledger`), so they are not unreachable. The Services themselves show which are in use.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from ring.address import Family, Range, parse_address, subtract
from weaveipam.client import responses
from weaveipam.core.protocol.requests.pledges import GetPledge, Pledge
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.requests.status import GetServicePools, ServicePools
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool
from weaveipam.daemon.queries.refusals import expect_response
from weaveipam.daemon.queries.sources import Sources


class ServiceUsage(NamedTuple):
    """The pools that only Services use, by name, and the sorted addresses of all Services."""

    pools: Mapping[str, Pool] = {}
    addresses: Sequence[tuple[Family, int]] = ()

    def complete(self, usage: responses.ClusterPool) -> responses.ClusterPool:
        """Returns a pool's usage, in which a Service pool's unreachable addresses count as what they are."""
        if usage["name"] not in self.pools or not usage["unreachable"]:
            return usage
        family = Family(usage["family"])
        parts = [part for part in self.pools[usage["name"]].ranges if part.family is family]
        reserved = sum(self._count(family, part.reserved) for part in parts)
        assigned = sum(self._count(family, subtract([part.range], part.excluded)) for part in parts)
        # The members' own counts are lower bounds, because the Services can be slightly newer or older.
        used = min(max(usage["used"], assigned), usage["size"] - usage["free"] - usage["cooling"])
        unused = usage["size"] - used - usage["cooling"]
        free = max(usage["free"], unused - (usage["reserved"] - reserved))
        return {**usage, "used": used, "free": free, "set_apart": unused - free, "unreachable": 0}

    def _count(self, family: Family, ranges: Sequence[Range]) -> int:
        return sum(
            bisect_left(self.addresses, (family, part.stop))
            - bisect_left(self.addresses, (family, part.start))
            for part in ranges
        )


async def read_service_usage(sources: Sources, reports: MemberResponses, wait_s: float) -> ServiceUsage:
    """Returns what completes the usage in `reports`, which is nothing if all members have responded."""
    ask, election = sources.ask, sources.election
    if not reports.silent or election is None or (texts := election.addresses()) is None:
        return ServiceUsage()
    listed = await expect_response(ask, GetServicePools(with_groups=True), ServicePools)
    pools = {pool.name: pool for pool in listed.pools if pool.network == DEFAULT_NETWORK}
    if not pools:
        return ServiceUsage()
    names = tuple(report.peer.name for report in reports.responses)
    replies = await expect_response(ask, AskMembers(GetPledge(), names, wait_s), MemberResponses)
    for pledge in (reply.response for reply in replies.responses):
        if not isinstance(pledge, Pledge) or not pledge.ranges:  # such as a member outside Kubernetes
            return ServiceUsage()
        for name in pledge.shared:
            pools.pop(name, None)
    return ServiceUsage(pools, sorted(map(parse_address, texts)))
