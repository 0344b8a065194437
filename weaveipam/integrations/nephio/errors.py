"""The exception that the Nephio planner raises when it rejects a request, and its possible reasons."""

from __future__ import annotations

from enum import StrEnum

from weaveipam.errors import WeaveipamError


class Reason(StrEnum):
    """The reason for a rejection, as a single word that callers can display or map to their own codes."""

    INVALID = "Invalid"
    """The document is invalid, regardless of what the network instance contains."""
    NO_INSTANCE = "NoInstance"
    """The network instance does not exist."""
    NO_PARENT = "NoParent"
    """No prefix contains the requested one, or none matches the selector."""
    NO_ANSWER = "NoAnswer"
    """A lookup found nothing."""
    NESTING = "Nesting"
    """The claim's kind is not allowed inside its parent prefix, or around the existing contents."""
    TAKEN = "Taken"
    """Another owner has the prefix or address."""
    EXHAUSTED = "Exhausted"
    """The matching prefixes are full."""
    REFERRED = "Referred"
    """A static address cannot be released, because other claims refer to it."""
    UNAVAILABLE = "Unavailable"
    """A daemon is unreachable or not ready. The caller should retry."""


class PlanError(WeaveipamError):
    """A rejected request. The message consists of full sentences, and tells the user what to do."""

    def __init__(self, reason: Reason, detail: str) -> None:
        super().__init__(detail)
        self.reason = reason
