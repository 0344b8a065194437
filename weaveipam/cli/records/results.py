"""A claim, and the result of restoring or importing one entry: a network, a pool or an allocation."""

from __future__ import annotations

from enum import StrEnum
from typing import NamedTuple

from weaveipam.client.api import AllocationRequest


class Claim(NamedTuple):
    """A request for an allocation, and the node that should receive it."""

    node: str
    body: AllocationRequest
    release: bool
    """Whether to release the key afterwards, which leaves its sticky name idle."""


class Outcome(StrEnum):
    """What happened to an entry, or what would happen to it in a dry run."""

    RESTORED = "restored"
    PRESENT = "present"
    FAILED = "failed"


class Result(NamedTuple):
    """The outcome for an entry, and the reason if it failed."""

    outcome: Outcome
    reason: str = ""
    """The error type, as in the `type` field of a problem document. Empty unless the entry failed."""
    detail: str = ""

    @classmethod
    def restored(cls) -> Result:
        """Returns the result for an entry that was missing and has been created."""
        return cls(Outcome.RESTORED)

    @classmethod
    def present(cls) -> Result:
        """Returns the result for an entry that the cluster already had."""
        return cls(Outcome.PRESENT)

    @classmethod
    def failed(cls, reason: str, detail: str) -> Result:
        """Returns the result for an entry that cannot be created."""
        return cls(Outcome.FAILED, str(reason), detail)
