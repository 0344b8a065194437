"""
Orders the claims that are waiting for a free address in one pool, so that the oldest is served first.

This queue is separate from the controller's work queue: it only decides whose turn it is. Claims that need a
specific address do not wait in it.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable
from typing import NamedTuple

from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key


class Claimant(NamedTuple):
    """The identity of a claim, which may already have been deleted."""

    contract: str
    """The name of the claim's `ClaimFormat`."""
    key: Key


class Age(NamedTuple):
    """The sort key of a claim in a `ClaimQueue`. Older claims sort first."""

    created: str
    """The creation timestamp, which only has a resolution of one second."""
    version: int
    """The resource version at which this controller first saw the claim. It breaks ties within one second."""
    uid: str
    claimant: Claimant

    @classmethod
    def of(cls, claimant: Claimant, claim: Object) -> Age:
        """Returns the sort key for a claim object."""
        metadata = claim["metadata"]
        return cls(metadata["creationTimestamp"], int(metadata["resourceVersion"]), metadata["uid"], claimant)


class ClaimQueue:
    """
    The claims that are waiting for an address from one pool, oldest first.

    A claim that finds the pool full goes to *sleep*: it keeps its position here, but is not reconciled until
    `wake` returns it. All other claims are *awake*, which means that they are in the controller's work queue.
    """

    def __init__(self) -> None:
        self.ages: dict[Claimant, Age] = {}
        self._all: list[Age] = []
        self._asleep: list[Age] = []

    def join(self, age: Age) -> None:
        """Adds a claim as awake. A claim that is already queued keeps its position."""
        before = self.ages.get(age.claimant)
        if before is None or before.uid != age.uid:
            self.leave(age.claimant)
            self.ages[age.claimant] = age
            insort(self._all, age)

    def leave(self, claimant: Claimant) -> None:
        """Removes a claim if it is queued."""
        if age := self.ages.pop(claimant, None):
            _discard(self._all, age)
            _discard(self._asleep, age)

    def sleep(self, claimant: Claimant) -> None:
        """Marks a queued claim as asleep, so that `wake` can return it."""
        if age := self.ages.get(claimant):
            _discard(self._asleep, age)
            insort(self._asleep, age)

    def wake(self, free: int, served: Iterable[Claimant]) -> Claimant | None:
        """
        Wakes and returns the oldest sleeping claim, or returns None if no address is left for it.

        Args:
            free: The number of free addresses in the pool. Older claims get them first.
            served: The claims that have already chosen an address, and so need no free one.
        """
        if self._asleep and self.before(self._asleep[0], served) < free:
            return self._asleep.pop(0).claimant
        return None

    def before(self, age: Age, served: Iterable[Claimant]) -> int:
        """Returns how many older claims still need a free address. Claims in `served` already have one."""
        return bisect_left(self._all, age) - sum(self.ages.get(claimant, age) < age for claimant in served)


def _discard(ages: list[Age], age: Age) -> None:
    index = bisect_left(ages, age)
    if ages[index : index + 1] == [age]:
        del ages[index]
