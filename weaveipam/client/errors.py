"""
The exceptions that the daemon's clients raise.

`RefusedError` and its subclasses mean that the daemon rejected a request, and `UnreachableError` and its
subclasses mean that no valid response arrived.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from weaveipam.client.silent_members import advice_about
from weaveipam.core.protocol.refusals import Reason
from weaveipam.errors import WeaveipamError

if TYPE_CHECKING:  # slow to import, and CLI commands do not need it
    from weaveipam.client.results import SilentMember


class DaemonError(WeaveipamError):
    """
    The base class of all errors from a request to the daemon.

    Match on the class and its attributes rather than on the message, because the wording can change.
    """

    reason: str
    """
    A machine-readable error code, such as `in-use`. Later releases may add codes.

    It is the `type` field of the API's problem document (RFC 9457).
    """
    detail: str
    """A human-readable explanation."""

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, pickle would call `__init__` with the message.
        return type(self).__new__, (type(self), *self.args), vars(self)


class RefusedError(DaemonError):
    """
    The daemon rejected the request. The message has the form `REASON: DETAIL`.

    Attributes:
        reason: The error code, such as `in-use`. Later releases may add codes that have no subclass.
        detail: A human-readable explanation that says what to do.
        cause: A more specific error code, such as `node-limit`. Empty if there is none.
        subject: The member or address that `cause` refers to. Empty if there is none.
        errors: One message for each problem, if the daemon found several.
    """

    def __init__(
        self, reason: str, detail: str, *, cause: str = "", subject: str = "", errors: Sequence[str] = ()
    ) -> None:
        super().__init__(f"{reason}: {detail}")
        self.reason = reason
        self.detail = detail
        self.cause = cause
        self.subject = subject
        self.errors = errors

    @staticmethod
    def of(problem: Mapping[str, Any]) -> RefusedError:
        """Converts a problem document from the HTTP API to an instance of the matching subclass."""
        optional = {name: problem[name] for name in ("cause", "subject", "errors") if name in problem}
        reason = str(problem.get("type"))
        return _CLASS_BY_REASON.get(reason, RefusedError)(reason, str(problem.get("detail")), **optional)


class ExhaustedError(RefusedError):
    """No reachable daemon has a free address that matches the request."""


class InUseError(RefusedError):
    """The address is allocated to another key, or the resource that you want to delete is still in use."""


class NotOwnerError(RefusedError):
    """Another daemon owns the address, and that daemon is unreachable or will not transfer it."""


class ConflictError(RefusedError):
    """The key already has different addresses, or the pool already exists with different settings."""


class NoSuchPoolError(RefusedError):
    """The specified pool does not exist, or no pool matches the request."""


class NotFoundError(RefusedError):
    """The address is not in any pool, or the specified member does not exist."""


class InvalidRequestError(RefusedError):
    """The request is invalid. `detail` identifies the field."""


class UnauthorizedError(RefusedError):
    """The API token is missing, invalid or revoked."""


class ForbiddenError(RefusedError):
    """The scope of the API token does not permit this request."""


class OverloadedError(RefusedError):
    """The daemon has too many pending requests. Retry later."""


class NotReadyError(RefusedError):
    """The daemon is starting, leaving or stopping, or another daemon did not respond. Retry later."""


class IncompleteError(NotReadyError):
    """
    Some members did not respond, so a result may be incomplete, or a release may not have happened.

    Attributes:
        unanswered: The members that did not respond.
    """

    def __init__(self, unanswered: Sequence[SilentMember]) -> None:
        names = ", ".join(map(str, unanswered))
        super().__init__(Reason.NOT_READY.value, f"no response from {names}; {advice_about(unanswered)}")
        self.unanswered = tuple(unanswered)


class UnreachableError(DaemonError):
    """
    The daemon could not be reached, or did not respond. It may still have executed the request.

    Attributes:
        endpoint: The path of the Unix socket, or HOST:PORT.
        detail: A human-readable explanation that says what to do.
    """

    reason = "not-ready"

    def __init__(self, endpoint: str, why: str) -> None:
        self.endpoint = endpoint
        self.detail = f"cannot reach the daemon at {endpoint}: {why}"
        super().__init__(self.detail)


class NoAnswerError(UnreachableError):
    """The request timed out. Repeat it to find out whether the daemon has executed it."""


class TlsError(UnreachableError):
    """The port does not use TLS, or its certificate failed verification. The request was not sent."""


_CLASS_BY_REASON: Mapping[str, type[RefusedError]] = {
    Reason.EXHAUSTED: ExhaustedError,
    Reason.IN_USE: InUseError,
    Reason.NOT_OWNER: NotOwnerError,
    Reason.CONFLICT: ConflictError,
    Reason.NO_SUCH_POOL: NoSuchPoolError,
    Reason.NOT_FOUND: NotFoundError,
    Reason.INVALID: InvalidRequestError,
    Reason.OVERLOADED: OverloadedError,
    Reason.NOT_READY: NotReadyError,
    "forbidden": ForbiddenError,
    "unauthorized": UnauthorizedError,
}
