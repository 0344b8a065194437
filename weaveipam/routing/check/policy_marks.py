"""
Detects whether Calico's packet mark makes kube-router allow traffic that a NetworkPolicy denies.

Both programs use the same bit of the packet mark to mean "allowed", and the last rule of Calico's forward
chain sets that bit on every packet. If Calico uses nftables, it has its own table, which can run before
kube-router's rules. With iptables, that rule runs after kube-router's, so only the packets of Calico's own
pods on this node can be affected. That is not reported, because it ends when the switched node reboots.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.kernel.nftables_rules import nftables_chain
from weaveipam.routing.model import Prefix
from weaveipam.routing.pods.policy_gap import has_kube_router

_ALLOWED = 0x10000
"""kube-router rejects a pod's packets unless they have this mark. It is also Calico's default accept mark."""
_FREE_BITS = 0x7FFC0000
"""The mark mask to suggest for Calico: its default without kube-router's two bits, limited to an int32."""


def mark_findings(prefixes: Sequence[Prefix]) -> Iterator[Problem]:
    """Yields a finding if kube-router and Calico use the same mark, in any IP version of `prefixes`."""
    versions = {prefix.version for prefix in prefixes}
    if any(_calico_sets_mark(version) and has_kube_router(version) for version in versions):
        why = (
            f"Calico's nftables rules set the packet mark {_ALLOWED:#x}, which kube-router reads as allowed, "
            "so NetworkPolicies may not protect the pods on this node. Move Calico to other bits: kubectl "
            "patch felixconfigurations default --type merge -p "
            f'\'{{"spec":{{"nftablesMarkMask":{_FREE_BITS}}}}}\'. If calico-node sets the mask in an '
            "environment variable, as RKE2's Canal does, change that variable instead. If Calico is "
            "uninstalled, reboot the node"
        )
        yield Problem("policy-mark-conflict", why)


def _calico_sets_mark(version: int) -> bool:
    with suppress(OSError):
        rules = nftables_chain(version, "calico", "filter-FORWARD")
        return any(rule.added_mark & _ALLOWED and not rule.matches for rule in rules)
    return False
