"""
Detects that kube-proxy drops connections from pods to Services with `externalTrafficPolicy: Local`.

kube-proxy exempts pods from that policy, but without a pod CIDR it treats them as external clients. As in
`kube_proxy`, the evidence is its rules. IPVS mode is unaffected, because it falls back to remote endpoints.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress

from weaveipam.config.cluster_facts import NO_POD_CIDR, how_to_configure_proxy
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.wording import listed
from weaveipam.routing.check.kube_proxy import is_running
from weaveipam.routing.kernel.iptables_rules import iptables_chain
from weaveipam.routing.kernel.nftables_rules import mapped_chains, nftables_chain
from weaveipam.routing.kernel.proxy_rules import TABLE, read_detector
from weaveipam.routing.kernel.rules import DESTINATION, Field

_NFT_EXTERNAL_CHAIN = re.compile(r"external-\w+-([^/]+/[^/]+)/")


def local_policy_findings(versions: Iterable[int]) -> Iterator[Problem]:
    """Yields a finding if this node's pods cannot reach such a Service in one of these IP versions."""
    if not is_running():
        return
    services: set[str] = set()
    for version in versions:
        if read_detector(version):
            continue
        services.update(_dropped_by_iptables(version))
        with suppress(OSError):
            services.update(_dropped_by_nftables(version))
    if services:
        steps = (
            f"Pods on this node cannot reach {listed(sorted(services))} at that address.",
            "Set kube-proxy's clusterCIDR to the pod CIDR.",
            *how_to_configure_proxy("cluster-cidr=CIDR"),
        )
        yield Problem("kube-proxy-without-pod-cidr", NO_POD_CIDR, steps=steps)


def _dropped_by_iptables(version: int) -> list[str]:
    """Returns the Services without a local endpoint, unless pods are exempt."""
    ports = [
        rule.comment.split()[0]
        for rule in iptables_chain(version, "filter", "KUBE-EXTERNAL-SERVICES")
        if rule.comment.endswith(" has no local endpoints")
        if any(match.reads(DESTINATION[version]) for match in rule.matches)
    ]
    if not ports:
        return []
    # With `masqueradeAll`, the exemption is the only trace of a pod CIDR. All Services have it, or none.
    comments = f"{ports[0]} loadbalancer IP", f"{ports[0]} external IP"
    targets = (it.target for it in iptables_chain(version, "nat", "KUBE-SERVICES") if it.comment in comments)
    chain = next(targets, "").replace("KUBE-FW-", "KUBE-EXT-")
    if not chain or any("pod traffic for " in it.comment for it in iptables_chain(version, "nat", chain)):
        return []
    return [port.partition(":")[0] for port in ports]


def _dropped_by_nftables(version: int) -> Iterator[str]:
    """Yields the Services whose external chain serves only the host, which it matches with `fib saddr`."""
    for chain in set(mapped_chains(version, TABLE, "service-ips")):
        if match := _NFT_EXTERNAL_CHAIN.match(chain):
            rules = nftables_chain(version, TABLE, chain)
            if rules and all(any(it.reads(Field("fib")) for it in rule.matches) for rule in rules):
                yield match[1]
