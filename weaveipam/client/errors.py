"""The errors of all clients of the daemon."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Self

from weaveipam.errors import WeaveipamError


class DaemonError(WeaveipamError):
    """A request has failed. Decide by its fields, because the wording of messages can change."""

    reason: str
    """The `type` of a problem document, such as `in-use`. Later releases can have more than `Reason`."""
    detail: str
    """A sentence for the user."""


class RefusedError(DaemonError):
    """The daemon has refused, or this process has in its place. The message is `REASON: DETAIL`."""

    def __init__(self, reason: str, detail: str, *, errors: Sequence[str] = ()) -> None:
        super().__init__(f"{reason}: {detail}")
        self.reason = reason
        self.detail = detail
        self.errors = errors
        """One sentence for each problem, if there are several."""

    @classmethod
    def of(cls, problem: Mapping[str, Any]) -> Self:
        """The error for a problem document."""
        return cls(str(problem.get("type")), str(problem.get("detail")), errors=problem.get("errors", ()))


class UnreachableError(DaemonError):
    """No daemon answers. The request may have been carried out all the same."""

    reason = "not-ready"

    def __init__(self, where: str, why: str) -> None:
        self.detail = f"no daemon answers at {where}: {why}"
        super().__init__(self.detail)
