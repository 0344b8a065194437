"""
The requests that clients send to a node, and the node's responses.

The HTTP API, the CNI plugin and the commands all use these types. Their field names match those of the HTTP
API.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import TypeAlias

from weaveipam.core.protocol.decisions import RecordPage
from weaveipam.core.protocol.findings import Reference
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.refusals import Reason as Reason
from weaveipam.core.protocol.requests import (
    allocation,
    conflicts,
    history,
    membership,
    network,
    pledges,
    pools,
    remote,
    routing,
    settings,
    status,
)

Query: TypeAlias = (
    allocation.Lookup
    | status.GetStatus
    | status.GetMembers
    | status.GetRing
    | status.GetServicePools
    | pools.GetPools
    | pools.GetNetworks
    | allocation.GetAllocations
    | settings.GetKeyring
    | membership.GetDecisionProgress
    | conflicts.GetConflicts
    | conflicts.GetCheck
    | membership.GetLeaveProgress
    | routing.GetRouting
    | status.GetFormationStatus
    | remote.GetReport
    | remote.GetReplicas
    | pledges.GetPledge
)
"""The read-only requests."""


Request: TypeAlias = (
    allocation.Allocate
    | allocation.Release
    | allocation.Collect
    | settings.Setting
    | membership.RemovePeers
    | membership.ReplaceElectors
    | pools.Change
    | conflicts.ReportPodMismatches
    | network.ReportNetwork
    | membership.Leave
    | membership.Stay
    | remote.AskMembers
    | remote.ClaimsDone
    | history.HistoryRead
    | pledges.OpenServicePools
    | Query
)


@dataclass(frozen=True, slots=True)
class Refusal:
    """The error response, for a request that was rejected or could not be completed in time."""

    reason: Reason
    detail: str
    """One sentence that explains what is wrong and how to fix it."""
    cause: Cause | None = None
    subject: str = ""
    """The member, address or pool that `cause` refers to."""
    findings: tuple[Reference, ...] = field(default=(), compare=False)
    """The findings that would explain this refusal, such as `pool-full` for its pool."""


Response: TypeAlias = (
    Refusal
    | pools.PoolChanged
    | pools.NetworkChanged
    | membership.DecisionProgress
    | allocation.Allocated
    | allocation.Released
    | allocation.LookupResult
    | status.Status
    | status.MemberList
    | status.RingView
    | status.ServicePools
    | pools.PoolList
    | pools.Networks
    | allocation.Allocations
    | settings.Keyring
    | conflicts.Conflicts
    | conflicts.Check
    | membership.LeaveProgress
    | routing.RoutingView
    | status.FormationStatus
    | remote.MemberResponses
    | remote.MemberReport
    | RecordPage
    | remote.ClaimResults
    | history.History
    | pledges.Pledge
)


Ask: TypeAlias = Callable[[Request], Awaitable[Response]]
"""
A function that sends a request to a daemon, and returns the response.

Cancelling the caller also cancels the request, if that is still possible.
"""
