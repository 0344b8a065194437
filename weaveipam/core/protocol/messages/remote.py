"""Requests that a member answers for the clients of another one."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from weaveipam.core.protocol.decisions import RecordPage
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Release, Released
from weaveipam.core.protocol.requests.history import GetHistory, History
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
    Asks a member for something that its own clients can ask as well.

    Exactly one field besides `request` is set. A new kind of request is a new last field. A release that
    lacks it finds none set, and refuses.
    """

    request: int
    """A random number. A repeated request has the same, and is done only once."""
    allocations: GetAllocations | None = None
    release: Release | None = None
    report: GetReport | None = None
    history: GetHistory | None = None
    replicas: GetReplicas | None = None
    claims: Claims | None = None


@dataclass(frozen=True, slots=True)
class RemoteResponse:
    """Answers a `RemoteRequest`. Exactly one field besides `request` is set."""

    request: int
    refused: Refused | None = None
    allocations: Allocations | None = None
    released: Released | None = None
    report: MemberReport | None = None
    history: History | None = None
    replicas: RecordPage | None = None
    claims: ClaimResults | None = None


RemoteMessage: TypeAlias = RemoteRequest | RemoteResponse
