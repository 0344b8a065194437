"""Messages with which a daemon forwards a client's request to another member."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from weaveipam.core.protocol.decisions import RecordPage
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Release, Released
from weaveipam.core.protocol.requests.history import GetHistory, History
from weaveipam.core.protocol.requests.pledges import GetPledge, Pledge
from weaveipam.core.protocol.requests.remote import (
    ClaimResults,
    Claims,
    GetReplicas,
    GetReport,
    MemberReport,
    Refused,
)


@dataclass(frozen=True, slots=True)
class RemoteRequest:
    """
    Forwards a client's request to a member, which handles it like a request from its own clients.

    Exactly one field besides `request` is set. To add a kind of request, append a field. A release that does
    not know the field sees none set, and rejects the request.
    """

    request: int
    """A random ID. A retransmission has the same ID, so that releases and claims are not executed twice."""
    allocations: GetAllocations | None = None
    release: Release | None = None
    report: GetReport | None = None
    history: GetHistory | None = None
    replicas: GetReplicas | None = None
    claims: Claims | None = None
    pledge: GetPledge | None = None


@dataclass(frozen=True, slots=True)
class RemoteResponse:
    """The response to a `RemoteRequest`. Exactly one field besides `request` is set."""

    request: int
    refused: Refused | None = None
    allocations: Allocations | None = None
    released: Released | None = None
    report: MemberReport | None = None
    history: History | None = None
    replicas: RecordPage | None = None
    claims: ClaimResults | None = None
    pledge: Pledge | None = None


RemoteMessage: TypeAlias = RemoteRequest | RemoteResponse
