"""The errors of all clients of the daemon."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Self

from weaveipam.client.previous_release import with_new_fields
from weaveipam.errors import WeaveipamError


class DaemonError(WeaveipamError):
    """A request has failed. Decide by its fields, because the wording of messages can change."""

    reason: str
    """The `type` of a problem document, such as `in-use`. Later releases can have more than `Reason`."""
    detail: str
    """A sentence for the user."""


class RefusedError(DaemonError):
    """The daemon has refused, or this process has in its place. The message is `REASON: DETAIL`."""

    def __init__(
        self, reason: str, detail: str, *, cause: str = "", subject: str = "", errors: Sequence[str] = ()
    ) -> None:
        super().__init__(f"{reason}: {detail}")
        self.reason = reason
        self.detail = detail
        self.cause = cause
        """The value of a `Cause`, or empty. Compare it with `==`: later releases can have more."""
        self.subject = subject
        """The member or address that the cause is about."""
        self.errors = errors
        """One sentence for each problem, if there are several."""

    @classmethod
    def of(cls, problem: Mapping[str, Any]) -> Self:
        """The error for a problem document."""
        problem = with_new_fields(problem)
        optional = {name: problem[name] for name in ("cause", "subject", "errors") if name in problem}
        return cls(str(problem.get("type")), str(problem.get("detail")), **optional)


class UnreachableError(DaemonError):
    """No daemon answers. The request may have been carried out all the same."""

    reason = "not-ready"

    def __init__(self, where: str, why: str) -> None:
        self.detail = f"no daemon answers at {where}: {why}"
        super().__init__(self.detail)
