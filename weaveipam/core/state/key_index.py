"""
Finds the keys of one network by label, pool, claim or prefix, without reading the other allocations.

Each entry costs about 40 bytes, so only the labels that commands search for are indexed.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Collection, Iterable, Iterator
from typing import Generic, TypeVar

from weaveipam.core.protocol.keys import OWNER_NAME_LABEL, SHARE_OF_LABEL, claim_of_key
from weaveipam.core.protocol.requests.history import CONTAINER_LABEL, MAC_LABEL
from weaveipam.core.protocol.values import (
    GUEST_LABEL,
    KEPT_FROM_LABEL,
    MANAGED_BY_LABEL,
    UNCONFIRMED,
    Allocation,
)

T = TypeVar("T")

USER_LABELS = ("pod", "service", CONTAINER_LABEL, MAC_LABEL)
"""The labels whose values name the user of an allocation."""
INDEXED_LABELS = frozenset(
    {*USER_LABELS, "namespace", OWNER_NAME_LABEL, SHARE_OF_LABEL, MANAGED_BY_LABEL}
    | {GUEST_LABEL, KEPT_FROM_LABEL, UNCONFIRMED[0]}
)


class KeyGroups(Generic[T]):
    """Maps each term to its keys. Most terms have one key, which is stored without a container."""

    def __init__(self) -> None:
        self._groups: dict[T, str | dict[str, None]] = {}

    def __getitem__(self, term: T) -> Collection[str]:
        """Returns the keys of a term, in no particular order."""
        group = self._groups.get(term, ())
        return (group,) if isinstance(group, str) else group

    def add(self, term: T, key: str) -> None:
        """Adds a key to a term, unless the term has it."""
        group = self._groups.setdefault(term, key)
        if isinstance(group, dict):
            group[key] = None
        elif group != key:
            self._groups[term] = {group: None, key: None}

    def discard(self, term: T, key: str) -> None:
        """Removes a key from a term, if the term has it."""
        group = self._groups.get(term)
        if isinstance(group, dict):
            group.pop(key, None)
        if group in (key, {}):
            del self._groups[term]


class KeyIndex:
    """The secondary indexes of one network's allocations. `keys` is a live view of the network's keys."""

    def __init__(self, keys: Collection[str]) -> None:
        self._keys = keys
        self._sorted: list[str] | None = None
        """The sorted keys. They are built on first use, so that a daemon loads its store in linear time."""
        self.by_label = KeyGroups[tuple[str, str]]()
        """Has only the `INDEXED_LABELS`."""
        self.by_pool = KeyGroups[str]()
        self.by_claim = KeyGroups[str]()
        """The keys of claims, by `NAMESPACE/NAME`."""

    def add(self, allocation: Allocation) -> None:
        """Indexes an allocation whose key is new."""
        key = allocation.key
        if self._sorted is not None:
            insort(self._sorted, key)
        for label in allocation.labels:
            if label[0] in INDEXED_LABELS:
                self.by_label.add(label, key)
        for address in allocation.addresses:
            self.by_pool.add(address.pool, key)
        if claim := claim_of_key(key):
            self.by_claim.add(claim, key)

    def remove(self, allocation: Allocation) -> None:
        """Removes an allocation that was indexed."""
        key = allocation.key
        if self._sorted is not None:
            del self._sorted[bisect_left(self._sorted, key)]
        for label in allocation.labels:
            self.by_label.discard(label, key)
        for address in allocation.addresses:
            self.by_pool.discard(address.pool, key)
        self.by_claim.discard(claim_of_key(key), key)

    def candidates(self, labels: Iterable[tuple[str, str]], pool: str | None = None) -> Collection[str]:
        """Returns the smallest known group that includes every key with these labels and this pool."""
        groups = [self.by_label[label] for label in labels if label[0] in INDEXED_LABELS]
        if pool is not None:
            groups.append(self.by_pool[pool])
        return min(groups, key=len, default=self._keys)

    def ascending(self, first: str) -> Iterator[str]:
        """Iterates over the keys from `first` on. The index must not change during the iteration."""
        if self._sorted is None:
            self._sorted = sorted(self._keys)
        return map(self._sorted.__getitem__, range(bisect_left(self._sorted, first), len(self._sorted)))
