"""
Checks that a repeated request gets the same response, and that a second release is not an error.

Once a pool change has been requested, a repeated request may be rejected as invalid, because the same request
can mean something else under the new pools.
"""

from __future__ import annotations

from collections.abc import Iterator

from simulations.checkers.acknowledged import Acknowledged, TrackedRequest
from simulations.checkers.base import CLIENT_ERRORS, format_address
from simulations.simulator.facts import Changing, Fact, KeyAllocated, Refused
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
        self._has_pool_changes = self._has_pool_changes or isinstance(fact, Changing)
        tracked = self._acknowledged.on_fact(fact)
        if tracked is None:
            return
        match fact:
            case KeyAllocated() if not tracked.may_be_outdated:
                if tracked.asked.body is not None:
                    self._last_requests[tracked.asked.key] = tracked.asked.body
                yield from _check_same_addresses(tracked, fact)
            case Refused() if fact.reason not in TRANSIENT_REFUSALS:
                asked = tracked.asked
                same = asked.body is not None and self._last_requests.get(asked.key) == asked.body
                yield from _check_refusal(tracked, fact, same=same and not self._has_pool_changes)
            case _:
                pass


def _check_same_addresses(tracked: TrackedRequest, given: KeyAllocated) -> Iterator[str]:
    if tracked.held is not None and tracked.held.addresses != given.addresses:
        second = ", ".join(map(format_address, given.addresses))
        first = ", ".join(map(format_address, tracked.held.addresses))
        asked = tracked.asked
        yield (
            f"{asked.machine} allocated {first} to {asked.key}, but returned {second} when the request was "
            "repeated"
        )


def _check_refusal(tracked: TrackedRequest, refused: Refused, *, same: bool) -> Iterator[str]:
    """
    Reports a rejected release, or a rejected request for a key that already has an allocation.

    `same` means that an identical request has succeeded before, so the client cannot be at fault.
    """
    asked, held = tracked.asked, tracked.held
    if refused.reason == NOT_OWNER and (asked.durable or not asked.is_allocation):
        return
    if not asked.is_allocation:
        yield f"{asked.machine} rejected the release of {asked.key}: {refused.detail}"
    elif (
        held is not None
        and held.since <= asked.when
        and not tracked.may_be_outdated
        and (same or refused.reason not in CLIENT_ERRORS)
    ):
        has = ", ".join(map(format_address, held.addresses))
        yield (
            f"{asked.machine} allocated {has} to {asked.key}, but rejected the repeated request: "
            f"{refused.detail}"
        )
