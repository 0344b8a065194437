"""The choice of the reports that `weaveipam check` shows."""

from __future__ import annotations

from ipaddress import ip_network
from typing import Any

from weaveipam.core.protocol.reports import Level, LoggedProblem
from weaveipam.routing.check.applied import AppliedRouting
from weaveipam.routing.check.inspection import is_relevant
from weaveipam.routing.pods.owners import read


def test_a_missing_pool_is_no_finding_beside_all_pools() -> None:
    """With `*` and routes, only a pool that exists and has no routes is a finding."""
    state: Any = {"version": "1", "name": "a", "state": "ready", "ready": True, "known": True}
    view = read(state | {"pools": [], "members": [], "unrouted": {"pods": "", "q": ""}, "missing": ["pods"]})
    routed = AppliedRouting(view, [ip_network("10.0.0.0/24")], 1500)
    pods, other = (
        LoggedProblem("pool-not-routed", "", level=Level.ERROR, fields={"pool": pool})
        for pool in view.unrouted
    )

    assert not is_relevant(pods, ["pods", "*"], routed)
    assert is_relevant(other, ["q", "*"], routed)
    assert is_relevant(pods, ["pods"], routed)
    assert is_relevant(pods, ["pods", "*"], routed._replace(prefixes=[]))
