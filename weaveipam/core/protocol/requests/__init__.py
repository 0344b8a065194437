"""
Requests of clients, and their answers.

The HTTP API, the CNI program and the commands all use these. The names of their fields are those of the HTTP
API.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TypeAlias

from weaveipam.core.protocol.decisions import RecordPage
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.refusals import Reason as Reason
from weaveipam.core.protocol.requests import (
    allocation,
    conflicts,
    history,
    membership,
    network,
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
    | status.GetForming
    | remote.GetReport
    | remote.GetReplicas
)
"""Requests that change nothing."""


Request: TypeAlias = (
    allocation.Allocate
    | allocation.Release
    | allocation.Collect
    | settings.Setting
    | membership.RemovePeers
    | membership.ReplaceElectors
    | pools.Change
    | conflicts.ResolveConflict
    | conflicts.ReportVanished
    | network.ReportNetwork
    | membership.Leave
    | membership.Stay
    | remote.AskMembers
    | remote.ClaimsDone
    | history.HistoryRead
    | Query
)


@dataclass(frozen=True, slots=True)
class Refusal:
    """The request was refused, and changed nothing."""

    reason: Reason
    detail: str
    """One sentence: what is wrong, and what helps."""
    cause: Cause | None = None
    subject: str = ""
    """The member or address that the cause is about."""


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
    | conflicts.Resolution
    | conflicts.Check
    | membership.LeaveProgress
    | routing.RoutingView
    | status.Forming
    | remote.MemberResponses
    | remote.MemberReport
    | RecordPage
    | remote.ClaimResults
    | history.History
)


Ask: TypeAlias = Callable[[Request], Awaitable[Response]]
"""
Sends one request to a daemon.

If the caller is cancelled the request is too, if that is still possible.
"""
