"""
Checks that a repeated request gets the same response, and that a second release is not an error.

Once a pool change has been requested, a repeated request may be rejected as invalid, because the same request
can mean something else under the new pools.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.checkers.acknowledged import Acknowledged, TrackedRequest
from simulations.checkers.base import CLIENT_ERRORS, format_address
from simulations.simulator.facts import Fact, KeyAllocated, PoolChangeRequested, Refused
from weaveipam.core.protocol.requests.allocation import Allocate

TRANSIENT_REFUSALS = frozenset({"not-ready", "overloaded"})
"""The refusal reasons that are acceptable for any request, because the daemon could not process it at all."""
NOT_OWNER = "not-owner"
"""
The refusal reason for a durable key whose allocation a leaving daemon has transferred to another daemon.
"""


class Idempotence:
    """Checks the responses to repeated requests against the acknowledged allocation of their key."""

    name = "idempotence"

    def __init__(self) -> None:
        self._acknowledged = Acknowledged()
        self._last_requests: dict[str, Allocate] = {}
        """The latest successful request of each key."""
        self._has_pool_changes = False
        """Whether any pool change was requested."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        self._has_pool_changes = self._has_pool_changes or isinstance(fact, PoolChangeRequested)
        tracked = self._acknowledged.on_fact(fact)
        if tracked is None:
            return
        match fact:
            case KeyAllocated() if not tracked.may_be_outdated:
                if tracked.request.body is not None:
                    self._last_requests[tracked.request.key] = tracked.request.body
                yield from _check_same_addresses(tracked, fact)
            case Refused() if fact.reason not in TRANSIENT_REFUSALS:
                request = tracked.request
                has_succeeded = (
                    request.body is not None and self._last_requests.get(request.key) == request.body
                )
                yield from _check_refusal(
                    tracked, fact, has_succeeded=has_succeeded and not self._has_pool_changes
                )
            case _:
                pass


def _check_same_addresses(tracked: TrackedRequest, response: KeyAllocated) -> Iterator[str]:
    if tracked.guarantee is not None and tracked.guarantee.addresses != response.addresses:
        second = ", ".join(map(format_address, response.addresses))
        first = ", ".join(map(format_address, tracked.guarantee.addresses))
        request = tracked.request
        yield (
            f"{request.machine} allocated {first} to {request.key}, but returned {second} when the "
            "request was repeated"
        )


def _check_refusal(tracked: TrackedRequest, refused: Refused, *, has_succeeded: bool) -> Iterator[str]:
    """
    Reports a rejected release, or a rejected request for a key that already has an allocation.

    `has_succeeded` means that an identical request has succeeded before, so the client cannot be at fault.
    """
    request, guarantee = tracked.request, tracked.guarantee
    if refused.reason == NOT_OWNER and (request.durable or not request.is_allocation):
        return
    if not request.is_allocation:
        yield f"{request.machine} rejected the release of {request.key}: {refused.detail}"
    elif (
        guarantee is not None
        and guarantee.since <= request.when
        and not tracked.may_be_outdated
        and (has_succeeded or refused.reason not in CLIENT_ERRORS)
    ):
        addresses = ", ".join(map(format_address, guarantee.addresses))
        yield (
            f"{request.machine} allocated {addresses} to {request.key}, but rejected the repeated request: "
            f"{refused.detail}"
        )
