"""Status codes for refusals."""

from grpc import StatusCode

from weaveipam.core.protocol.requests import Reason
from weaveipam.integrations.grpc.status import TYPES, code_of
from weaveipam.integrations.nephio.errors import Reason as PlanReason


def test_every_refusal_has_a_code() -> None:
    """Only daemon errors, and the refusals of later releases, have the status code INTERNAL."""
    assert [reason for reason in Reason if code_of(reason) is StatusCode.INTERNAL] == []
    assert set(TYPES) == set(PlanReason)
    assert code_of("internal") is StatusCode.INTERNAL
