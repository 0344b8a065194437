"""
Sends cluster-wide requests, and describes the members that did not respond to them.

For a request under `/v1/cluster`, the daemon queries the other members. Its response lists the members that
did not reply in the `unanswered` field.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, TypeVar

from weaveipam.cli.common import ask, ask_with_consensus, note, stream_allocations
from weaveipam.client import api
from weaveipam.client.silent_members import names_of
from weaveipam.core.protocol.values import DEFAULT_NETWORK

if TYPE_CHECKING:
    from weaveipam.client.responses import (
        Allocation,
        ClusterAllocations,
        ClusterFinding,
        ClusterPools,
        History,
        SilentMember,
    )


R = TypeVar("R", bound="ClusterAllocations | ClusterFinding | ClusterPools | History")


def ask_cluster(call: api.Call[R]) -> R:
    """
    Sends a request under `/v1/cluster`, and returns the response. Raises the same errors as `ask`.

    If some members did not respond, prints a warning with their names on standard error.
    """
    document = ask(call)
    warn_if_incomplete(document["unanswered"])
    return document


def stream_cluster(call: api.Call[ClusterAllocations]) -> Iterator[Allocation]:
    """Yields the allocations of a cluster-wide listing as they arrive, and then warns like `ask_cluster`."""
    unanswered: list[SilentMember] = []
    yield from stream_allocations(call, unanswered)
    warn_if_incomplete(unanswered)


def warn_if_incomplete(unanswered: Sequence[SilentMember]) -> None:
    """Prints a warning if some members did not respond."""
    if unanswered:
        note(f"the result may be incomplete: no response from {names_of(unanswered)}")


def require_current_pools(timeout_s: float) -> None:
    """Makes sure that the daemon knows the cluster's latest pools. Raises the same errors as `ask`."""
    # Any request that needs consensus brings the daemon up to date. The default network always exists, so
    # creating it changes nothing.
    ask_with_consensus(api.create_network(DEFAULT_NETWORK, timeout_s))
