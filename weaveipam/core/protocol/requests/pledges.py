"""
Requests with which a daemon on Kubernetes keeps its Service pools for the Service controller.

`weaveipam.core.state.service_guard` implements them, and docs/design/safety.md has the whole protocol.
"""

from __future__ import annotations

from dataclasses import dataclass

from weaveipam.core.protocol.decisions import RingRanges


@dataclass(frozen=True, slots=True)
class GetPledge:
    """Requests a member's `Pledge`."""

    number: int = 0
    """The decision that the member must have applied. A member that is behind rejects the request."""


@dataclass(frozen=True, slots=True)
class OpenServicePools:
    """
    Lets clients other than Services allocate from these pools. The response is a `Pledge`.

    The ledger must already mark the pools as shared, and must list none of their addresses.
    """

    names: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Pledge:
    """A member's promise to serve no other client from `ranges` until the ledger marks the pool as shared."""

    number: int
    """The last decision that the member has applied."""
    ranges: tuple[RingRanges, ...]
    """The ranges of the Service pools. Empty if the member runs outside Kubernetes."""
    shared: tuple[str, ...]
    """The Service pools that the promise excludes, because other clients use or have requested them."""
