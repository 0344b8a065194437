"""Why the planner refuses."""

from __future__ import annotations

from enum import StrEnum

from weaveipam.errors import WeaveipamError


class Reason(StrEnum):
    """The cause of a refusal, as one word that a caller can show or map to its own codes."""

    INVALID = "Invalid"
    """The document has an error, whatever the instance contains."""
    NO_INSTANCE = "NoInstance"
    """The network instance does not exist."""
    NO_PARENT = "NoParent"
    """No prefix contains the requested one, or none matches the selector."""
    NO_ANSWER = "NoAnswer"
    """A query finds nothing."""
    NESTING = "Nesting"
    """The kind does not fit the prefix around it, or what is inside it."""
    TAKEN = "Taken"
    """Another owner has the prefix or address."""
    EXHAUSTED = "Exhausted"
    """The matching prefixes have no room."""
    REFERRED = "Referred"
    """A static address cannot be given up, because other claims refer to it."""
    UNAVAILABLE = "Unavailable"
    """A daemon does not answer or is not ready. Repeat the call."""


class PlanError(WeaveipamError):
    """A refusal. The message consists of full sentences, and says what to do."""

    def __init__(self, reason: Reason, detail: str) -> None:
        super().__init__(detail)
        self.reason = reason
