"""The errors of all clients of the daemon."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from weaveipam.client.silent_members import advice_about
from weaveipam.core.protocol.refusals import Reason
from weaveipam.errors import WeaveipamError

if TYPE_CHECKING:  # slow to import, and commands do not need it
    from weaveipam.client.results import SilentMember


class DaemonError(WeaveipamError):
    """A request has failed. Decide by the class and the fields, because the wording can change."""

    reason: str
    """The `type` of a problem document, such as `in-use`. Later releases can have more than `Reason`."""
    detail: str
    """A sentence for the user."""

    def __reduce__(self) -> tuple[Any, ...]:
        # By default, pickle would call `__init__` with the message.
        return type(self).__new__, (type(self), *self.args), vars(self)


class RefusedError(DaemonError):
    """
    The daemon has refused. The message is `REASON: DETAIL`.

    Attributes:
        reason: Such as `in-use`. Later releases can have reasons for which there is no subclass.
        detail: A sentence that says what to do.
        cause: A special case of the reason, such as `node-limit`; or empty.
        subject: The member or address that the cause is about; or empty.
        errors: One sentence for each problem, if there are several.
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
        """The error for a problem document of the HTTP API."""
        optional = {name: problem[name] for name in ("cause", "subject", "errors") if name in problem}
        reason = str(problem.get("type"))
        return _KINDS.get(reason, RefusedError)(reason, str(problem.get("detail")), **optional)


class ExhaustedError(RefusedError):
    """No daemon that can be reached has a matching free address."""


class InUseError(RefusedError):
    """Another key has the address, or something uses what you want to delete."""


class NotOwnerError(RefusedError):
    """Another daemon owns the address, and does not give it away or cannot be reached."""


class ConflictError(RefusedError):
    """The key has other addresses, or the pool exists with other settings."""


class NoSuchPoolError(RefusedError):
    """There is no pool of this name, or none that serves the request."""


class NotFoundError(RefusedError):
    """The address is in no pool, or there is no member of this name."""


class InvalidRequestError(RefusedError):
    """The request has an error. `detail` names the field."""


class UnauthorizedError(RefusedError):
    """The token is missing, wrong or revoked."""


class ForbiddenError(RefusedError):
    """The request is outside the scope of the token."""


class OverloadedError(RefusedError):
    """Too many requests wait at the daemon. Try again later."""


class NotReadyError(RefusedError):
    """The daemon starts, leaves or stops, or another daemon did not answer. Try again later."""


class IncompleteError(NotReadyError):
    """
    Some members did not answer, so a list may lack allocations, or a release may not have happened.

    Attributes:
        unanswered: These members.
    """

    def __init__(self, unanswered: Sequence[SilentMember]) -> None:
        names = ", ".join(map(str, unanswered))
        super().__init__(Reason.NOT_READY.value, f"no response from {names}; {advice_about(unanswered)}")
        self.unanswered = tuple(unanswered)


class UnreachableError(DaemonError):
    """
    No daemon answers. The request may have been carried out all the same.

    Attributes:
        endpoint: The path of the socket, or HOST:PORT.
        detail: A sentence that says what to do.
    """

    reason = "not-ready"

    def __init__(self, endpoint: str, why: str) -> None:
        self.endpoint = endpoint
        self.detail = f"cannot reach the daemon at {endpoint}: {why}"
        super().__init__(self.detail)


class NoAnswerError(UnreachableError):
    """The timeout has ended. Repeat the request to find out what the daemon has done."""


class TlsError(UnreachableError):
    """The port has no TLS, or its certificate is refused. Nothing was sent."""


_KINDS: Mapping[str, type[RefusedError]] = {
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
