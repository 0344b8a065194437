"""The claims that need any address of one pool, in the order of their age."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable
from typing import NamedTuple

from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key


class Claimant(NamedTuple):
    """A claim, which may be deleted already."""

    contract: str
    """The name of the `ClaimFormat`."""
    key: Key


class Age(NamedTuple):
    """The position of a claim in a line. Older claims have smaller ones."""

    created: str
    """In whole seconds, as the API server writes it."""
    version: int
    """Orders the claims of one second: the version in which this controller first saw the claim."""
    uid: str
    claimant: Claimant

    @classmethod
    def of(cls, claimant: Claimant, claim: Object) -> Age:
        """The age of a claim object."""
        about = claim["metadata"]
        return cls(about["creationTimestamp"], int(about["resourceVersion"]), about["uid"], claimant)


class ClaimQueue:
    """A claim in the line is awake while it is in the work queue, and asleep while it waits for `wake`."""

    def __init__(self) -> None:
        self.ages: dict[Claimant, Age] = {}
        self._all: list[Age] = []
        self._asleep: list[Age] = []

    def join(self, age: Age) -> None:
        """Adds a claim, which is awake. A claim that is in the line keeps its position."""
        before = self.ages.get(age.claimant)
        if before is None or before.uid != age.uid:
            self.leave(age.claimant)
            self.ages[age.claimant] = age
            insort(self._all, age)

    def leave(self, claimant: Claimant) -> None:
        """Removes a claim if it is in the line."""
        if age := self.ages.pop(claimant, None):
            _discard(self._all, age)
            _discard(self._asleep, age)

    def sleep(self, claimant: Claimant) -> None:
        """Lets `wake` return a claim if it is in the line."""
        if age := self.ages.get(claimant):
            _discard(self._asleep, age)
            insort(self._asleep, age)

    def wake(self, free: int, served: Iterable[Claimant]) -> Claimant | None:
        """The oldest sleeping claim, if older ones leave one of `free` addresses. `served` as in `before`."""
        if self._asleep and self.before(self._asleep[0], served) < free:
            return self._asleep.pop(0).claimant
        return None

    def before(self, age: Age, served: Iterable[Claimant]) -> int:
        """How many older claims need a free address. Those in `served` have chosen theirs."""
        return bisect_left(self._all, age) - sum(self.ages.get(claimant, age) < age for claimant in served)


def _discard(ages: list[Age], age: Age) -> None:
    index = bisect_left(ages, age)
    if ages[index : index + 1] == [age]:
        del ages[index]
