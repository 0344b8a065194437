"""Measures how soon every node can allocate from a newly created pool."""

from __future__ import annotations

from random import Random

from simulations.scale.dissemination import Readings
from simulations.scale.fleet import Fleet, Host
from simulations.scale.removals import once_all_satisfy
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests.pools import ChangePool
from weaveipam.core.protocol.requests.remote import GetReport, MemberReport

WITHIN_S = 60.0
"""The most virtual seconds to wait until every node can allocate."""
AFTER_S = 5.0
"""Seconds for which transfers are still counted after every node can allocate."""


def new_pool(fleet: Fleet, rng: Random) -> Readings:
    """Creates a /12 pool, and measures the time until every node owns free addresses in it."""
    hosts, began = fleet.running(), fleet.now
    pool = parse_pool({"name": "new", "ranges": ["172.16.0.0/12"]})
    grants = _count_grants(fleet)
    rng.choice(hosts).ask(1, ChangePool(pool.name, None, pool), lambda _result: None)
    serves_s = (
        fleet.now - began if fleet.run_until(once_all_satisfy(hosts, _can_allocate), WITHIN_S, 0.05) else None
    )
    fleet.run(AFTER_S)
    return {"serves_s": serves_s, "grants": float(_count_grants(fleet) - grants)}


def _can_allocate(host: Host) -> bool:
    """Returns whether a node owns a free address in the new pool."""
    report = host.show(GetReport()) if host.idle else None
    return isinstance(report, MemberReport) and any(
        count.free for count in report.counts if count.pool == "new"
    )


def _count_grants(fleet: Fleet) -> int:
    """Returns the number of requested address transfers between nodes so far."""
    return sum(host.reports["space-granted"] for host in fleet.hosts.values())
