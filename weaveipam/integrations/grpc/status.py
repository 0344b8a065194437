"""Maps the errors of the daemon and of the Nephio planner to gRPC status codes, for all services."""

from __future__ import annotations

from collections.abc import Mapping

from grpc import StatusCode

from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.nephio.errors import Reason as PlanReason

UNAUTHORIZED = "unauthorized"

CODES: Mapping[str, StatusCode] = {
    # PureLB retries a call automatically only after RESOURCE_EXHAUSTED or UNAVAILABLE.
    Reason.EXHAUSTED: StatusCode.RESOURCE_EXHAUSTED,
    Reason.NOT_OWNER: StatusCode.UNAVAILABLE,
    Reason.NOT_READY: StatusCode.UNAVAILABLE,
    Reason.OVERLOADED: StatusCode.UNAVAILABLE,
    # Not ALREADY_EXISTS, which in PureLB's schema means that the Service itself already has the address.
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
"""Maps each planner error reason to the corresponding error `type` of the HTTP API."""


def code_of(reason: str) -> StatusCode:
    """Returns the status code for an error `type` of the HTTP API, or INTERNAL if it has none."""
    return CODES.get(reason, StatusCode.INTERNAL)
