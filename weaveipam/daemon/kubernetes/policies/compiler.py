"""
Compiles policies and pods into the rules of one node. This module performs no I/O.

For each direction, an isolated pod has a chain that calls the chains of its policies, and then drops the
packet. A policy has chains only while it selects a pod on this node, in which case it is *active*.

All rules share a budget. If they exceed it, the namespace that uses the most loses its most expensive rules.
Its pods stay isolated, so that only denies traffic.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from weaveipam.client.responses import PolicyRule
from weaveipam.daemon.kubernetes.policies.model import (
    DIRECTIONS,
    Direction,
    LocalPod,
    PodSet,
    Policy,
    digest_of,
    matches,
)
from weaveipam.daemon.kubernetes.policies.peers import Peer, PeerIndex, profile_of
from weaveipam.daemon.kubernetes.policies.rules import Rule
from weaveipam.daemon.kubernetes.policies.ruleset import Ruleset
from weaveipam.daemon.kubernetes.policies.store import REMAINDER, PolicyStore
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key

BUDGET = 250_000
"""The most that a node's rules may cost. An address in a set costs 1, and `rules` has the other costs."""
_CALL_COST = 5
"""What a rule costs for each pod that it applies to, in addition to 1 for each pair of a peer and a port."""
_NAME_CHARACTERS_MAX = 200


class Isolation(NamedTuple):
    """Why a pod is isolated in one direction."""

    pod: LocalPod
    direction: Direction
    policies: tuple[str, ...]
    chain: str


class _Compiled(NamedTuple):
    rule: Rule
    output: list[PolicyRule]
    pod_sets: list[str]
    blocks: str

    def cost(self, pod_count: int) -> int:
        return self.rule.cost + pod_count * (_CALL_COST + self.rule.pair_count)


@dataclass(slots=True)
class _Active:
    policy: Policy
    pods: set[str] = field(default_factory=set)
    """The keys of the pods that the policy selects."""
    rules: list[_Compiled] = field(default_factory=list)
    cost: int = 0
    """The cost of `rules`, without the addresses of pods."""


@dataclass(slots=True)
class _Local:
    pod: LocalPod
    rank: str
    policies: set[str] = field(default_factory=set)
    """The names of the policies that select the pod, or that may do so if its labels are unknown."""


class Compiler:
    """Turns each change of its inputs into the smallest change of `ruleset`. Call `step` afterwards."""

    def __init__(self, store: PolicyStore, budget: int = BUDGET) -> None:
        self.store = store
        self.ruleset = Ruleset()
        self.peers = PeerIndex(self.ruleset)
        self.omitted: set[Key] = set()
        """The active policies of which some rules exceed the budget."""
        self._budget = budget
        self._pods: dict[str, _Local] = {}
        self._active: dict[Key, _Active] = {}
        self._costs: Counter[str] = Counter()
        """The cost of the active policies of each namespace, without the addresses of pods."""
        self._total_cost = 0
        self._block_users: Counter[str] = Counter()
        self._arrivals = itertools.count()

    def pod(self, key: str) -> LocalPod:
        """Returns a pod on this node."""
        return self._pods[key].pod

    def local_addresses(self) -> set[str]:
        """Returns the addresses of the pods on this node."""
        return {address for local in self._pods.values() for address in local.pod.addresses}

    def is_isolated(self, key: str) -> bool:
        """Returns whether a pod is isolated in any direction."""
        return bool(self._pods[key].policies)

    def isolations(self) -> Iterator[Isolation]:
        """Yields each direction in which a pod is isolated."""
        return (isolation for key in self._pods for isolation in self._isolations_of(key))

    def omitted_policies(self) -> set[Key]:
        """Returns the active policies that lack some rules, because of the budget or of the store's limit."""
        return self.omitted | (self.store.omitted & self._active.keys())

    # Inputs

    def put_policy(self, key: Key, spec: Object | None) -> None:
        """Sets or deletes a policy."""
        namespace = key[0]
        earlier = {name: self.store.of_namespace(namespace).get(name) for name in (key[1], REMAINDER)}
        self.store.put(key, spec)
        for name, policy in earlier.items():
            if self.store.of_namespace(namespace).get(name) != policy:
                self._reselect((namespace, name))

    def put_pod(self, key: str, pod: LocalPod | None) -> None:
        """Sets or deletes a pod on this node. Of several pods with one address, the last new one has it."""
        earlier = self._pods.get(key)
        if pod == (earlier and earlier.pod):
            return
        if earlier is not None and (pod is None or pod.full_name != earlier.pod.full_name):
            self._select(key, set())
            self._emit_pod(key)
            self.peers.put_peer(earlier.pod.namespace, key, None)
            del self._pods[key]
        if pod is not None:
            # "~" sorts after the ranks of the pods on other nodes, because an ADD is better evidence.
            self._pods.setdefault(key, _Local(pod, f"~{next(self._arrivals):012}")).pod = pod
            policies = self.store.of_namespace(pod.namespace)
            self._select(key, {name for name, policy in policies.items() if _may_select(policy, pod)})
            self._emit_pod(key)

    def put_peer(self, key: Key, peer: Peer | None) -> Peer | None:
        """Sets or deletes a pod on another node, and returns its earlier state."""
        earlier = self.peers.put_peer(*key, peer)
        if self._is_over_budget:
            self._shrink()
        return earlier

    def retry_omitted(self) -> None:
        """Compiles the policies in `omitted` again, in case their rules fit by now."""
        for key in sorted(self.omitted):
            self._reselect(key)

    @property
    def has_work(self) -> bool:
        """Whether `ruleset` is incomplete or over the budget until `step` has been called again."""
        return self.peers.has_work or self._is_over_budget

    def step(self) -> None:
        """Does a small part of the remaining work."""
        if self._is_over_budget:
            self._shrink()
        else:
            self.peers.step()

    # Which policies select which pods

    def _select(self, key: str, names: set[str]) -> None:
        """Makes a pod use exactly these policies of its namespace."""
        local = self._pods[key]
        changed, local.policies = local.policies ^ names, names
        for name in sorted(changed):
            policy_key = local.pod.namespace, name
            active = self._active.get(policy_key)
            pods = (active.pods if active else set()) ^ {key}
            if active and pods:
                active.pods = pods
                self._update_cost(policy_key)
            else:
                self._activate(policy_key, pods)

    def _reselect(self, key: Key) -> None:
        """Applies a policy's current version to the pods of its namespace."""
        namespace, name = key
        policy = self.store.of_namespace(namespace).get(name)
        earlier = self._active[key].pods if key in self._active else set()
        candidates = (
            (pod_key, it.pod) for pod_key, it in self._pods.items() if it.pod.namespace == namespace
        )
        pods = {pod_key for pod_key, pod in candidates if policy and _may_select(policy, pod)}
        self._activate(key, pods)
        for pod_key in earlier ^ pods:
            self._pods[pod_key].policies ^= {name}
        for pod_key in earlier | pods:
            self._emit_pod(pod_key)

    def _activate(self, key: Key, pods: set[str]) -> None:
        """Compiles a policy for some pods, or deactivates it if there are none."""
        namespace, name = key
        earlier: list[_Compiled] = []
        if key in self._active:
            earlier, self._active[key].rules = self._active[key].rules, []
            self._update_cost(key)
            del self._active[key]
        self.omitted.discard(key)
        if pods:
            active = self._active[key] = _Active(self.store.of_namespace(namespace)[name], pods)
            # Compiling takes time too, so one namespace cannot even try to use the whole budget.
            allowance = self._budget // 2 - self._costs[namespace]
            for direction, text in active.policy.rules():
                if (rule := Rule.parse(namespace, direction, text, allowance)) is None:
                    self.omitted.add(key)
                    continue
                allowance -= rule.cost
                active.rules.append(self._compile(namespace, active.policy, rule))
            self._update_cost(key)
        for compiled in earlier:  # only now, so that the sets of unchanged rules stay
            self._release(compiled)
        self._emit_policy(key)

    def _compile(self, namespace: str, policy: Policy, rule: Rule) -> _Compiled:
        names: list[str] = []

        def acquire(pods: PodSet) -> str:
            names.append(self.peers.acquire(pods))
            return names[-1]

        blocks = f"blocks-{digest_of(rule.ranges)}" if rule.ranges else ""
        if blocks:
            self._block_users[blocks] += 1
            self.ruleset.sets.put(blocks, {"has_ports": False, "ranges": rule.ranges})
        return _Compiled(rule, [*rule.compile(namespace, policy.selector, acquire, blocks)], names, blocks)

    def _release(self, compiled: _Compiled) -> None:
        for name in compiled.pod_sets:
            self.peers.release(name)
        if compiled.blocks:
            self._block_users[compiled.blocks] -= 1
            if not self._block_users[compiled.blocks]:
                del self._block_users[compiled.blocks]
                self.ruleset.sets.put(compiled.blocks, None)

    # The budget

    @property
    def _is_over_budget(self) -> bool:
        return self._total_cost + self.peers.size > self._budget

    def _update_cost(self, key: Key) -> None:
        active = self._active[key]
        growth = sum(compiled.cost(len(active.pods)) for compiled in active.rules) - active.cost
        active.cost += growth
        self._total_cost += growth
        self._costs[key[0]] += growth
        if not self._costs[key[0]]:
            del self._costs[key[0]]

    def _shrink(self) -> None:
        """Omits the most expensive rules of the most expensive namespaces until the rest fits."""
        candidates: dict[str, list[tuple[float, Key, _Compiled]]] = {}
        for key, active in self._active.items():
            for compiled in active.rules:
                cost = compiled.cost(len(active.pods)) + sum(map(self.peers.share_of, compiled.pod_sets))
                candidates.setdefault(key[0], []).append((cost, key, compiled))
        totals = {namespace: sum(cost for cost, _, _ in rules) for namespace, rules in candidates.items()}
        for rules in candidates.values():
            rules.sort(key=lambda candidate: candidate[:2])
        shrunk = set()
        while self._is_over_budget:
            namespace = max((it for it in totals if candidates[it]), key=totals.__getitem__)
            cost, key, compiled = candidates[namespace].pop()
            totals[namespace] -= cost
            self._active[key].rules = [it for it in self._active[key].rules if it is not compiled]
            self._update_cost(key)
            self._release(compiled)
            shrunk.add(key)
        self.omitted |= shrunk
        for key in shrunk:
            self._emit_policy(key)
        for pod_key in {pod_key for key in shrunk for pod_key in self._active[key].pods}:
            self._emit_pod(pod_key)

    # Output

    def _emit_policy(self, key: Key) -> None:
        compiled = self._active[key].rules if key in self._active else []
        for direction in DIRECTIONS:
            name = _policy_chain(key, direction)
            if rules := [rule for it in compiled if it.rule.direction == direction for rule in it.output]:
                self.ruleset.chains.put(
                    name, {"direction": direction, "rules": rules, "policies": [], "addresses": []}
                )
            else:
                self.ruleset.chains.put(name, None)

    def _emit_pod(self, key: str) -> None:
        local, chains = self._pods[key], self.ruleset.chains
        pod = local.pod
        isolations = {it.direction: it for it in self._isolations_of(key)}
        for direction in DIRECTIONS:
            name = _pod_chain(key, pod, direction)
            if direction not in isolations:
                chains.put(name, None)
                continue
            keys = ((pod.namespace, policy) for policy in isolations[direction].policies)
            certain = (it for it in keys if pod.labels is not None or not self._active[it].policy.selector)
            called = [chain for it in certain if (chain := _policy_chain(it, direction)) in chains.values]
            chains.put(
                name, {"direction": direction, "rules": [], "policies": called, "addresses": [*pod.addresses]}
            )
        entry = frozenset((it.direction, it.chain) for it in isolations.values())
        peer = Peer(local.rank, pod.namespace, profile_of(pod.labels, pod.ports), pod.addresses, entry)
        self.peers.put_peer(pod.namespace, key, peer)

    def _isolations_of(self, key: str) -> Iterator[Isolation]:
        pod, names = self._pods[key].pod, sorted(self._pods[key].policies)
        for direction in DIRECTIONS:
            policies = (it for it in names if direction in self._active[pod.namespace, it].policy.directions)
            if pod.addresses and (isolating := tuple(policies)):
                yield Isolation(pod, direction, isolating, _pod_chain(key, pod, direction))


def _may_select(policy: Policy, pod: LocalPod) -> bool:
    return pod.labels is None or matches(policy.selector, pod.labels)


def _policy_chain(key: Key, direction: Direction) -> str:
    name = "/".join(key)
    if len(name) > _NAME_CHARACTERS_MAX:
        name = f"{name[:_NAME_CHARACTERS_MAX]}/{digest_of(key)}"
    return f"{direction}/policy/{name}"


def _pod_chain(key: str, pod: LocalPod, direction: Direction) -> str:
    """Returns the name of a pod's chain. Two sandboxes can have the same name, so it depends on the key."""
    return f"{direction}/pod/{pod.full_name[:_NAME_CHARACTERS_MAX]}/{digest_of(key, 4)}"
