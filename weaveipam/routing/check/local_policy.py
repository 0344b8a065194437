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
from weaveipam.core.protocol.reports import Report
from weaveipam.core.protocol.wording import listed
from weaveipam.routing.check.kube_proxy import TABLE, is_running, read_detector
from weaveipam.routing.check.nftables import chain_rules, mapped_chains
from weaveipam.routing.kernel.iptables import Iptables, IptablesError, in_use

_DROPPED_PORT = re.compile(r' -d .*"(\S+) has no local endpoints"')
_EXTERNAL_CHAIN = re.compile(r'"(\S+) (?:loadbalancer|external) IP".* -j KUBE-(?:EXT|FW)-(\w+)')
_NFT_EXTERNAL_CHAIN = re.compile(r"external-\w+-([^/]+/[^/]+)/")


def local_policy_findings(versions: Iterable[int]) -> Iterator[Report]:
    """Yields a finding if this node's pods cannot reach such a Service in one of these IP versions."""
    if not is_running():
        return
    services: set[str] = set()
    for version in versions:
        if read_detector(version):
            continue
        for iptables in in_use():
            with suppress(IptablesError):
                services.update(_dropped_by_iptables(iptables, version))
        with suppress(OSError):
            services.update(_dropped_by_nftables(version))
    if services:
        why = (
            f"{NO_POD_CIDR} Pods on this node cannot reach {listed(sorted(services))} at that address. "
            f"Set kube-proxy's clusterCIDR to the pod CIDR. {how_to_configure_proxy('cluster-cidr=CIDR')}"
        )
        yield Report.warning("kube-proxy-without-pod-cidr", why=why)


def _dropped_by_iptables(iptables: Iptables, version: int) -> list[str]:
    """Returns the Services without a local endpoint, unless pods are exempt."""

    def rules(table: str, chain: str) -> str:
        return iptables.run(version, ["-t", table, "-S", chain]) or ""

    if not (ports := _DROPPED_PORT.findall(rules("filter", "KUBE-EXTERNAL-SERVICES"))):
        return []
    # With `masqueradeAll`, the exemption is the only trace of a pod CIDR. All Services have it, or none.
    suffix = dict(_EXTERNAL_CHAIN.findall(rules("nat", "KUBE-SERVICES"))).get(ports[0])
    if suffix is None or '"pod traffic for ' in rules("nat", f"KUBE-EXT-{suffix}"):
        return []
    return [port.partition(":")[0] for port in ports]


def _dropped_by_nftables(version: int) -> Iterator[str]:
    """Yields the Services whose external chain serves only the host, which it matches with `fib saddr`."""
    for chain in set(mapped_chains(version, TABLE, "service-ips")):
        if match := _NFT_EXTERNAL_CHAIN.match(chain):
            rules = chain_rules(version, TABLE, chain)
            if rules and all(rule[0].name == "fib" for rule in rules):
                yield match[1]
