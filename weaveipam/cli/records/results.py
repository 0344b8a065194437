"""The result of restoring one entry."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple


class Outcome(StrEnum):
    """What happened to an entry. In a dry run: what would happen."""

    RESTORED = "restored"
    PRESENT = "present"
    FAILED = "failed"


class Result(NamedTuple):
    """The outcome for an entry, and the reason if it failed."""

    outcome: Outcome
    reason: str = ""
    """The `type` of a problem document."""
    detail: str = ""

    @classmethod
    def restored(cls) -> Result:
        """The entry was missing, and has been created."""
        return cls(Outcome.RESTORED)

    @classmethod
    def present(cls) -> Result:
        """The cluster already had the entry."""
        return cls(Outcome.PRESENT)

    @classmethod
    def failed(cls, reason: str, detail: str) -> Result:
        """The entry cannot be created."""
        return cls(Outcome.FAILED, str(reason), detail)
