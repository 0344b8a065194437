"""The compiler's output, and its changes since they were last taken. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Generic, Literal, TypeAlias, TypeVar

from weaveipam.client.responses import PolicyAddresses, PolicyChain, PolicySet, PolicyUpdate

T = TypeVar("T")

Mode: TypeAlias = Literal["changes", "whole", "partial", "empty", "disabled"]
"""See `PolicyUpdate.mode`."""
Element: TypeAlias = tuple[str, str | int | None]
"""A direction with the name of a pod's chain, a set with a port number, or a set with None."""
Entry: TypeAlias = frozenset[Element]
"""Everything that the kernel knows about one address."""
NO_ENTRY: Entry = frozenset()


class Journal(Generic[T]):
    """A dictionary that remembers the earlier value of each key that has changed."""

    def __init__(self) -> None:
        self.values: dict[str, T] = {}
        self.earlier: dict[str, T | None] = {}
        """None stands for a key that was missing. A key that has changed back is not listed."""

    def put(self, key: str, value: T | None) -> None:
        """Sets the value of a key, or deletes the key if `value` is None."""
        if self.earlier.setdefault(key, self.values.get(key)) == value:
            del self.earlier[key]
        if value is None:
            self.values.pop(key, None)
        else:
            self.values[key] = value

    def take(self, *, is_whole: bool) -> dict[str, T | None]:
        """Returns the values of the changed keys, or of all keys, and forgets the earlier values."""
        changed, self.earlier = self.earlier, {}
        return {key: self.values.get(key) for key in (self.values if is_whole else changed)}


class Ruleset:
    """The sets, chains and addresses that this node's kernel should have."""

    def __init__(self) -> None:
        self.sets: Journal[PolicySet] = Journal()
        self.chains: Journal[PolicyChain] = Journal()
        self.addresses: Journal[Entry] = Journal()

    @property
    def has_changes(self) -> bool:
        """Whether anything has changed since the last `take`."""
        return bool(self.sets.earlier or self.chains.earlier or self.addresses.earlier)

    def take(self, version: str, mode: Mode, known: Iterable[str] = ()) -> PolicyUpdate:
        """Returns an update. It also lists the `known` addresses that have no entry, to clear them."""
        is_whole = mode != "changes"
        entries = {**dict.fromkeys(known), **self.addresses.take(is_whole=is_whole)}
        return {
            "version": version,
            "mode": mode,
            "sets": self.sets.take(is_whole=is_whole),
            "chains": self.chains.take(is_whole=is_whole),
            "addresses": _group(entries),
        }


def _group(entries: Mapping[str, Entry | None]) -> list[PolicyAddresses]:
    groups: dict[Entry | None, PolicyAddresses] = {}
    for address, entry in entries.items():
        if entry not in groups:
            groups[entry] = _describe(entry or NO_ENTRY)
        groups[entry]["addresses"].append(address)
    return [*groups.values()]


def _describe(entry: Entry) -> PolicyAddresses:
    group: PolicyAddresses = {"addresses": [], "chains": {}, "sets": [], "ports": {}}
    for name, value in entry:
        if value is None:
            group["sets"].append(name)
        elif isinstance(value, str):
            group["chains"][name] = value
        else:
            group["ports"].setdefault(name, []).append(value)
    return group
