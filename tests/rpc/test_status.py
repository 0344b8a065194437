"""Status codes for refusals."""

from grpc import StatusCode

from weaveipam.planning.errors import Reason as PlanReason
from weaveipam.protocol.requests import Reason
from weaveipam.rpc.status import TYPES, code_of


def test_every_refusal_has_a_code() -> None:
    """Only errors of the daemon, and refusals of later releases, are internal."""
    assert [reason for reason in Reason if code_of(reason) is StatusCode.INTERNAL] == []
    assert set(TYPES) == set(PlanReason)
    assert code_of("internal") is StatusCode.INTERNAL
