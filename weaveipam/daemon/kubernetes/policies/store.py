"""
Holds the cluster's NetworkPolicies within a fixed amount of memory. This module performs no I/O.

A policy that does not fit loses its rules, but still isolates its pods. So a namespace with too many policies
closes only its own pods.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping

from weaveipam.daemon.kubernetes.policies.model import Policy
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key

CLUSTER_BYTES_MAX, NAMESPACE_BYTES_MAX = 16 << 20, 2 << 20
"""The most memory for the policies of all namespaces, and for those of one."""
GUARANTEED_BYTES = 32 << 10
"""The memory that each namespace may use even if the others have reached the limit."""
REMAINDER = "*"
"""The name of a policy that isolates all pods of a namespace, in place of the policies that did not fit."""
_OVERHEAD_BYTES, _REQUIREMENT_BYTES, _VALUE_BYTES = 400, 200, 60
_OMITTED = "omitted"
"""A field that is added to the `spec` of a policy that has lost its rules."""


class PolicyStore:
    """The policies of all namespaces."""

    def __init__(self) -> None:
        self._policies: dict[str, dict[str, Policy]] = {}
        self._bytes: Counter[str] = Counter()
        self._total_bytes = 0
        self.omitted: set[Key] = set()
        """The policies that have lost their rules."""
        self._overflowing: set[str] = set()
        """The namespaces in which a policy has been merged into `REMAINDER` since the last `begin_list`."""

    def __bool__(self) -> bool:
        return bool(self._policies)

    def __iter__(self) -> Iterator[Key]:
        return ((namespace, name) for namespace, policies in self._policies.items() for name in policies)

    def of_namespace(self, namespace: str) -> Mapping[str, Policy]:
        """Returns the policies of a namespace by name."""
        return self._policies.get(namespace, {})

    def begin_list(self) -> list[Key]:
        """Returns all keys. From now on, `REMAINDER` can be deleted unless a policy needs it again."""
        self._overflowing.clear()
        return [*self]

    def put(self, key: Key, spec: Object | None) -> None:
        """Stores a policy, or deletes it if `spec` is None. It may be merged into `REMAINDER` instead."""
        namespace, name = key
        whole = None if spec is None else Policy.parse(spec)
        if whole is not None and whole == self.of_namespace(namespace).get(name):
            return  # it keeps its place, even if others have filled the store since
        if name != REMAINDER or namespace not in self._overflowing:
            self._remove(key)
        if spec is None or whole is None:
            return
        stripped = {
            "podSelector": spec.get("podSelector"),
            "policyTypes": spec["policyTypes"],
            _OMITTED: True,
        }
        # The rules may use only half of a limit, which leaves room for the selectors of further policies.
        if self._fits(namespace, whole, 0.5):
            self._add(key, whole, is_omitted=False)
            return
        if self._fits(namespace, policy := Policy.parse(stripped), 1):
            self._add(key, policy, is_omitted=True)
            return
        self._overflowing.add(namespace)
        types = set(spec["policyTypes"])
        if remainder := self._remove((namespace, REMAINDER)):
            types.update(direction.capitalize() for direction in remainder.directions)
        merged = Policy.parse({"policyTypes": sorted(types), _OMITTED: True})
        self._add((namespace, REMAINDER), merged, is_omitted=True)

    def encode(self) -> bytes:
        """Returns the policies as JSON lines for `decode`."""
        return b"".join(
            b'["%s","%s",%s]\n' % (namespace.encode(), name.encode(), policy.spec)
            for namespace, policies in self._policies.items()
            for name, policy in policies.items()
        )

    @classmethod
    def decode(cls, lines: list[bytes]) -> PolicyStore:
        """Returns the store that `encode` has written. Raises ValueError, KeyError or TypeError."""
        store = cls()
        for line in lines:
            namespace, name, spec = json.loads(line)
            store._add((namespace, name), Policy.parse(spec), is_omitted=_OMITTED in spec)
        return store

    def _fits(self, namespace: str, policy: Policy, share: float) -> bool:
        size = _size_of(policy)
        used = self._bytes[namespace] + size
        is_within_cluster = self._total_bytes + size <= share * CLUSTER_BYTES_MAX
        return used <= share * (NAMESPACE_BYTES_MAX if is_within_cluster else GUARANTEED_BYTES)

    def _add(self, key: Key, policy: Policy, *, is_omitted: bool) -> None:
        namespace, name = key
        self._policies.setdefault(namespace, {})[name] = policy
        self._account(namespace, _size_of(policy))
        if is_omitted:
            self.omitted.add(key)

    def _remove(self, key: Key) -> Policy | None:
        namespace, name = key
        if (policy := self._policies.get(namespace, {}).pop(name, None)) is None:
            return None
        self._account(namespace, -_size_of(policy))
        self.omitted.discard(key)
        if not self._policies[namespace]:
            del self._policies[namespace], self._bytes[namespace]
        return policy

    def _account(self, namespace: str, size_bytes: int) -> None:
        self._bytes[namespace] += size_bytes
        self._total_bytes += size_bytes


def _size_of(policy: Policy) -> int:
    """Returns an estimate of a policy's memory in bytes."""
    selector = sum(_REQUIREMENT_BYTES + _VALUE_BYTES * len(it.values) for it in policy.selector)
    return _OVERHEAD_BYTES + len(policy.spec) + selector
