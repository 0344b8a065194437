"""The status codes of gRPC for the daemon's refusals, in all services."""

from __future__ import annotations

from collections.abc import Mapping

from grpc import StatusCode

from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.nephio.errors import Reason as PlanReason

UNAUTHORIZED = "unauthorized"

CODES: Mapping[str, StatusCode] = {
    # PureLB repeats a call by itself only after these two codes.
    Reason.EXHAUSTED: StatusCode.RESOURCE_EXHAUSTED,
    Reason.NOT_OWNER: StatusCode.UNAVAILABLE,
    Reason.NOT_READY: StatusCode.UNAVAILABLE,
    Reason.OVERLOADED: StatusCode.UNAVAILABLE,
    # Not ALREADY_EXISTS, which in PureLB's schema means that the Service itself has the address.
    Reason.IN_USE: StatusCode.FAILED_PRECONDITION,
    Reason.CONFLICT: StatusCode.FAILED_PRECONDITION,
    Reason.NO_SUCH_POOL: StatusCode.NOT_FOUND,
    Reason.NOT_FOUND: StatusCode.NOT_FOUND,
    Reason.INVALID: StatusCode.INVALID_ARGUMENT,
    UNAUTHORIZED: StatusCode.UNAUTHENTICATED,
    "forbidden": StatusCode.PERMISSION_DENIED,
}

TYPES: Mapping[PlanReason, Reason] = {
    PlanReason.INVALID: Reason.INVALID,
    PlanReason.NO_INSTANCE: Reason.NOT_FOUND,
    PlanReason.NO_PARENT: Reason.NO_SUCH_POOL,
    PlanReason.NO_ANSWER: Reason.NOT_FOUND,
    PlanReason.NESTING: Reason.CONFLICT,
    PlanReason.TAKEN: Reason.IN_USE,
    PlanReason.EXHAUSTED: Reason.EXHAUSTED,
    PlanReason.REFERRED: Reason.IN_USE,
    PlanReason.UNAVAILABLE: Reason.NOT_READY,
}
"""The `type` for each refusal of the planner."""


def code_of(reason: str) -> StatusCode:
    """The code for the `type` of a problem document."""
    return CODES.get(reason, StatusCode.INTERNAL)
