"""Defects of the NetworkPolicy enforcer that the test with random policies must find."""

from __future__ import annotations

from support.mutation import Mutation
from weaveipam.daemon.kubernetes.policies import model
from weaveipam.daemon.kubernetes.policies.compiler import Compiler
from weaveipam.daemon.kubernetes.policies.peers import PeerIndex
from weaveipam.daemon.kubernetes.policies.rules import Rule
from weaveipam.routing.policies import chains, messages
from weaveipam.routing.policies.table import PolicyTable

DEFECTS = {
    # kube-router's fault, which Kubernetes's own tests miss.
    "either-direction-opens-both": Mutation(
        Compiler._emit_pod,
        "[chain for it in certain if (chain := _policy_chain(it, direction)) in chains.values]",
        "[c for it in certain for d in DIRECTIONS if (c := _policy_chain(it, d)) in chains.values]",
    ),
    "rules-count-without-their-policy-type": Mutation(
        Compiler._isolations_of, "direction in self._active[pod.namespace, it].policy.directions", "True"
    ),
    "pod-selector-crosses-namespaces": Mutation(
        model.PodSet.of_peer, "cls(namespace, pods)", "cls((), pods)"
    ),
    "two-selectors-ignore-the-pod": Mutation(
        model.PodSet.of_peer, "cls(namespaces, pods)", "cls(namespaces)"
    ),
    "except-is-ignored": Mutation(model.ranges_of, "subtract([whole], holes)", "[whole]"),
    "end-port-is-exclusive": Mutation(Rule.parse, "entry.get('endPort')", "entry.get('endPort', 1) - 1"),
    "named-port-ignores-its-protocol": Mutation(
        PeerIndex._elements_of, "tuple(port) == pods.named_port", "port[1] == pods.named_port[1]"
    ),
    "named-egress-port-opens-all-pods": Mutation(Rule.compile, "ports_of(pods)", "ports_of(PodSet(()))"),
    "named-egress-port-opens-every-port": Mutation(Rule.compile, "self.numbered or not self.named", "True"),
    "relabelled-namespace-is-missed": Mutation(
        PeerIndex.put_namespace, "self._match_namespace(entry, name)", "None"
    ),
    "reused-address-inherits-its-sets": Mutation(
        PeerIndex.put_peer, "it is not earlier", "it is not earlier or peer is None and it.chains is None"
    ),
    "restart-forgets-remote-peers": Mutation(PolicyTable.apply, "self._read_peers()", "{}"),
    "ipv6-is-not-filtered": Mutation(
        chains.base_chains,
        "jump_by(_OWN[direction][it], set_name(direction, it))",
        "jump_by(_OWN[direction][4], set_name(direction, 4))",
    ),
    "node-is-open-to-pods": Mutation(
        chains.base_chains,
        "NftChain('input-egress', ..., ..., ...)",
        "NftChain('input-egress', [established], 'input')",
    ),
    "probes-of-the-node-are-dropped": Mutation(
        chains.base_chains, "equals(SOURCE_TYPE, word(RTN_LOCAL)) + _ACCEPT", "established"
    ),
    "range-lacks-its-last-address": Mutation(
        messages._bounds_of,
        "int.from_bytes(last) + 1",
        "max(int.from_bytes(last), int.from_bytes(first) + 1)",
    ),
}
