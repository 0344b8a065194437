"""
Sends cluster-wide requests, and describes the members that did not respond to them.

For a request under `/v1/cluster`, the daemon queries the other members. Its response lists the members that
did not reply in the `unanswered` field.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from weaveipam.cli.common import ask, ask_with_consensus, note
from weaveipam.client import api
from weaveipam.client.silent_members import names_of
from weaveipam.core.protocol.values import DEFAULT_NETWORK

if TYPE_CHECKING:
    from weaveipam.client.responses import ClusterAllocations, ClusterFinding, ClusterPools, History


R = TypeVar("R", bound="ClusterAllocations | ClusterFinding | ClusterPools | History")


def ask_cluster(call: api.Call[R]) -> R:
    """
    Sends a request under `/v1/cluster`, and returns the response. Raises the same errors as `ask`.

    If some members did not respond, prints a warning with their names on standard error.
    """
    document = ask(call)
    if document["unanswered"]:
        silent = names_of(document["unanswered"])
        note(f"the result may be incomplete: no response from {silent}")
    return document


def require_current_pools(timeout_s: float) -> None:
    """Makes sure that the daemon knows the cluster's latest pools. Raises the same errors as `ask`."""
    # Any request that needs consensus brings the daemon up to date. The default network always exists, so
    # creating it changes nothing.
    ask_with_consensus(api.create_network(DEFAULT_NETWORK, timeout_s))
