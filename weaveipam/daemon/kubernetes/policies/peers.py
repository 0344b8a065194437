"""
Decides which addresses are in which sets of pods. This module performs no I/O.

A pod's change is applied immediately, at a cost that depends only on the sets of its namespace. A new set or
a namespace's new labels can concern thousands of pods, so that work is queued, and done in small steps.
"""

from __future__ import annotations

import json
import sys
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from functools import lru_cache
from typing import NamedTuple

from weaveipam.daemon.kubernetes.pods import NamedPort
from weaveipam.daemon.kubernetes.policies.model import Labels, PodSet, digest_of, matches
from weaveipam.daemon.kubernetes.policies.ruleset import NO_ENTRY, Element, Entry, Ruleset

_PROFILE_BYTES_MAX = 8192
"""The size beyond which a pod's labels and named ports count as unknown, which limits their memory."""
_ALL = ""


class Peer(NamedTuple):
    """A pod with its addresses, on this node or on another."""

    rank: str
    """If several pods claim an address, the one with the greatest rank has it."""
    namespace: str
    profile: str
    """The result of `profile_of`."""
    addresses: tuple[str, ...]
    chains: Entry | None = None
    """The chains that isolate a pod on this node. None for the pods on other nodes."""


def profile_of(labels: Labels | None, ports: Iterable[NamedPort]) -> str:
    """Packs a pod's labels and named ports into a string, which all pods with equal ones share."""
    text = json.dumps([labels, [*ports]], separators=(",", ":"))
    return sys.intern(text if len(text) <= _PROFILE_BYTES_MAX else "[null,[]]")


@dataclass(slots=True)
class _Set:
    pods: PodSet
    users: int = 0
    """The number of rules that use the set. A set without users is deleted once it is empty."""
    elements: int = 0
    namespaces: set[str] = field(default_factory=set)
    """The namespaces whose labels match, if the set selects them by labels."""

    @property
    def size(self) -> int:
        return self.elements + len(self.namespaces)

    @property
    def needs_labels(self) -> bool:
        return bool(self.pods.namespaces) and not isinstance(self.pods.namespaces, str)

    def covers(self, namespace: str) -> bool:
        return self.pods.namespaces in (namespace, ()) or namespace in self.namespaces


class PeerIndex:
    """Maintains the sets of pods and the entries of all addresses in a `Ruleset`."""

    def __init__(self, ruleset: Ruleset) -> None:
        self._ruleset = ruleset
        self._sets: dict[str, _Set] = {}
        self._peers: dict[str, dict[str, Peer]] = {}
        """The pods by namespace and by key."""
        self._claims: dict[str, tuple[Peer, ...]] = {}
        self.namespace_labels: dict[str, Labels] = {}
        self._covering: dict[str, list[tuple[str, PodSet]]] = {}
        """A cache of the used sets that cover each namespace. Those that cover all are under `_ALL` only."""
        self._new_sets: dict[str, None] = {}
        self._outdated: dict[str, None] = {}
        """The namespaces whose pods have to be evaluated again, in order."""
        self._queued_keys: list[tuple[str, str]] = []
        self.size = 0
        """The total size of the used sets."""
        self.scope_revision = 0
        """Changes whenever `breadths` or `needs_namespace_labels` may have changed."""

    # Sets

    def acquire(self, pods: PodSet) -> str:
        """Adds a user to a set, and returns the set's name. A new set is filled by `step`."""
        name = f"{'ports' if pods.named_port else 'pods'}-{digest_of(pods)}"
        entry = self._sets.setdefault(name, _Set(pods))
        entry.users += 1
        if entry.users == 1:
            self._ruleset.sets.put(name, {"has_ports": pods.named_port is not None, "ranges": None})
            self.size += entry.size
            self._new_sets[name] = None
        return name

    def release(self, name: str) -> None:
        """Removes a user from a set."""
        entry = self._sets[name]
        entry.users -= 1
        if not entry.users:
            self.size -= entry.size
            self._new_sets.pop(name, None)
            self._invalidate(filter(entry.covers, self._peers))
            entry.namespaces.clear()
            self._delete_if_unused(name)

    def share_of(self, name: str) -> float:
        """Returns the part of `size` that one user of a set accounts for."""
        return self._sets[name].size / self._sets[name].users

    def _delete_if_unused(self, name: str) -> None:
        if not (self._sets[name].users or self._sets[name].elements):
            del self._sets[name]
            self._ruleset.sets.put(name, None)

    # What the sets need

    @property
    def needs_namespace_labels(self) -> bool:
        """Whether a set selects namespaces by their labels."""
        return any(it.users and it.needs_labels for it in self._sets.values())

    def breadths(self) -> dict[str | None, int]:
        """
        Returns the namespaces whose pods on other nodes are needed. None stands for all namespaces.

        The value is the number of namespaces in the narrowest set that needs them.
        """
        breadths: dict[str | None, int] = {}
        for entry in self._sets.values():
            if not entry.users or entry.pods.is_local:
                continue
            selected = entry.pods.namespaces
            if selected == ():
                breadths[None] = sys.maxsize
            names: Collection[str] = [selected] if isinstance(selected, str) else entry.namespaces
            breadths.update((name, min(len(names), breadths.get(name, sys.maxsize))) for name in names)
        return breadths

    # Inputs

    def put_namespace(self, name: str, labels: Labels | None) -> None:
        """Sets the labels of a namespace. None means that it does not exist, or that they are unknown."""
        if labels == self.namespace_labels.get(name):
            return
        if labels is None:
            del self.namespace_labels[name]
        else:
            self.namespace_labels[name] = labels
        for entry in self._sets.values():
            if entry.users and entry.needs_labels:
                self._match_namespace(entry, name)

    def _match_namespace(self, entry: _Set, namespace: str) -> None:
        assert not isinstance(entry.pods.namespaces, str)
        is_match = matches(entry.pods.namespaces, self.namespace_labels.get(namespace))
        if is_match != (namespace in entry.namespaces):
            entry.namespaces ^= {namespace}
            self.size += 1 if is_match else -1
            self._invalidate([namespace])

    def put_peer(self, namespace: str, key: str, peer: Peer | None) -> Peer | None:
        """Sets or deletes a pod, and returns its earlier state. `key` identifies it in its namespace."""
        earlier = self._peers.get(namespace, {}).get(key)
        if peer == earlier:
            return earlier
        if peer is not None:
            self._peers.setdefault(namespace, {})[key] = peer
        elif len(self._peers[namespace]) > 1:
            del self._peers[namespace][key]
        else:
            del self._peers[namespace]
            self._covering.pop(namespace, None)
        for address in {*(earlier.addresses if earlier else ()), *(peer.addresses if peer else ())}:
            claims = [it for it in self._claims.pop(address, ()) if it is not earlier]
            if peer is not None and address in peer.addresses:
                claims.append(peer)
            if claims:
                self._claims[address] = tuple(claims)
            self._update_entry(address)
        return earlier

    def remote_keys(self, namespace: str | None) -> Iterator[tuple[str, str]]:
        """Yields the namespace and key of the pods on other nodes, in one namespace or in all."""
        for name in self._peers if namespace is None else [namespace]:
            yield from ((name, key) for key, peer in self._peers.get(name, {}).items() if peer.chains is None)

    # Queued work

    @property
    def has_work(self) -> bool:
        """Whether `step` has anything to do."""
        return bool(self._new_sets or self._outdated or self._queued_keys)

    def step(self) -> None:
        """Finds the namespaces of one new set, or evaluates one pod again."""
        if self._new_sets:
            entry = self._sets[_pop_first(self._new_sets)]
            for namespace in self.namespace_labels if entry.needs_labels else ():
                self._match_namespace(entry, namespace)
            self._invalidate(filter(entry.covers, self._peers))
        elif self._queued_keys:
            namespace, key = self._queued_keys.pop()
            peer = self._peers.get(namespace, {}).get(key)
            for address in peer.addresses if peer else ():
                self._update_entry(address)
        elif self._outdated:
            namespace = _pop_first(self._outdated)
            self._queued_keys = [(namespace, key) for key in self._peers.get(namespace, ())]

    def _invalidate(self, namespaces: Iterable[str]) -> None:
        self.scope_revision += 1
        self._covering.pop(_ALL, None)
        for namespace in namespaces:
            self._covering.pop(namespace, None)
            self._outdated[namespace] = None

    # Entries

    def _update_entry(self, address: str) -> None:
        owner = max(self._claims.get(address, ()), key=lambda peer: peer.rank, default=None)
        entry = NO_ENTRY if owner is None else _shared(frozenset(self._elements_of(owner)))
        earlier = self._ruleset.addresses.values.get(address, NO_ENTRY)
        if entry == earlier:
            return
        self._ruleset.addresses.put(address, entry or None)
        changes = Counter(name for name, _ in entry - earlier)
        changes.subtract(name for name, _ in earlier - entry)
        for name in changes.keys() & self._sets.keys():
            self._sets[name].elements += changes[name]
            self.size += changes[name] if self._sets[name].users else 0
            self._delete_if_unused(name)

    def _elements_of(self, peer: Peer) -> Iterator[Element]:
        yield from peer.chains or ()
        covering = self._sets_covering(_ALL) + self._sets_covering(peer.namespace) if peer.namespace else ()
        if not covering:
            return
        labels, ports = json.loads(peer.profile)
        for name, pods in covering:
            if (pods.is_local and peer.chains is None) or not matches(pods.pods, labels):
                continue
            if pods.named_port is None:
                yield name, None
            else:
                yield from ((name, number) for *port, number in ports if tuple(port) == pods.named_port)

    def _sets_covering(self, namespace: str) -> list[tuple[str, PodSet]]:
        if namespace not in self._covering:
            self._covering[namespace] = [
                (name, it.pods)
                for name, it in self._sets.items()
                if it.users and it.covers(namespace) and (namespace == _ALL or not it.covers(_ALL))
            ]
        return self._covering[namespace]


@lru_cache(maxsize=1024)
def _shared(entry: Entry) -> Entry:
    """Returns an equal entry from an earlier call, so that the pods of a workload share one object."""
    return entry


def _pop_first(queue: dict[str, None]) -> str:
    first = next(iter(queue))
    del queue[first]
    return first
