"""
Detects whether kube-proxy has lost its rules, or masquerades connections from our pods to Services.

kube-proxy masquerades every client of a cluster IP that it does not recognize as a pod. Its `detectLocalMode`
setting determines the criterion, which is called the *detector* here: a source CIDR or an interface name.

The detector is read from kube-proxy's rules rather than its configuration. Each distribution stores the
configuration in a different place, and only the rules show whether kube-proxy was restarted after a change.
"""

from __future__ import annotations

import re
import socket
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, suppress
from ipaddress import ip_address, ip_network
from typing import TypeAlias

from weaveipam.config.cluster_facts import HEALTH_PORT, how_to_configure_proxy
from weaveipam.core.protocol.reports import Report
from weaveipam.core.protocol.wording import listed
from weaveipam.routing.check.nftables import chain_rules, mapped_chains
from weaveipam.routing.check.nftables_rules import Expression, data, loads_source, number, text
from weaveipam.routing.kernel.addresses import read_own_addresses
from weaveipam.routing.kernel.iptables import Iptables, IptablesError, in_use
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.nft_netlink import generation
from weaveipam.routing.model import POD_DEVICES, Address, Prefix, View
from weaveipam.routing.pods.pod_links import pod_device, read_parts

Detector: TypeAlias = Prefix | str
"""How kube-proxy recognizes pods: by a CIDR, or by an interface name. A name that ends in `+` is a prefix."""

_MASQUERADE = re.compile(r"! -([si]) (\S+) .*-j KUBE-MARK-MASQ$", re.MULTILINE)
_SERVICE_CHAIN = re.compile(r"-j (KUBE-SV[CL]-\w+)$", re.MULTILINE)
TABLE = "kube-proxy"
_NOT_EQUAL = 1
"""`NFT_CMP_NEQ`."""
_INTERFACE_INDEX, _INTERFACE_NAME = 4, 6
"""`NFT_META_IIF` and `NFT_META_IIFNAME`."""
_ADDRESS_BYTES = {4: 4, 6: 16}


def pod_prefixes(view: View, routed: Sequence[Prefix]) -> list[Prefix]:
    """
    Returns the routed prefixes that pods use.

    A manual pool serves only requests that specify it, which may come from clients other than pods. So its
    prefixes count only if they contain the address of a local pod.
    """
    manual = {prefix for pool in view.pools if pool.manual for prefix in pool.prefixes}.intersection(routed)
    if not manual:
        return list(routed)
    pods = _local_pods()
    return [prefix for prefix in routed if prefix not in manual or any(pod in prefix for pod in pods)]


def _local_pods() -> list[Address]:
    with Netlink() as netlink:
        return [part.address for part in read_parts(netlink) if part.is_route and pod_device(part.device)]


def _is_recognized(prefix: Prefix, detector: Prefix) -> bool:
    """Returns whether the detector covers a pod prefix or, as with `NodeCIDR`, all local pods in it."""
    if prefix[0] in detector and prefix[-1] in detector:
        return True
    return detector[0] in prefix and all(pod in detector for pod in _local_pods() if pod in prefix)


def flushed_findings(versions: Iterable[int]) -> Iterator[Report]:
    """
    Yields a finding if the `nat` table of one of these IP versions was flushed while kube-proxy was running.

    kube-proxy notices only that its chains were deleted, so it does not restore the rules of an emptied chain
    until its next full synchronization.
    """
    if any(lacks_rules(version) and _has_chain(version) for version in versions) and is_running():
        why = (
            "kube-proxy's rules are missing from the nat table, as after iptables -t nat -F, so neither pods "
            "nor outside clients reach Services through this node. kube-proxy can take an hour to notice. "
            "Restart it on this node. With kubeadm: kubectl -n kube-system rollout restart daemonset "
            "kube-proxy. With K3s or RKE2, restart the node's service"
        )
        yield Report.warning("kube-proxy-rules-flushed", why=why)


def _has_chain(version: int) -> bool:
    """Returns whether kube-proxy has created its chain, which it has not just after a boot."""
    with suppress(IptablesError):
        return any(iptables.run(version, ["-t", "nat", "-S", "KUBE-SERVICES"]) for iptables in in_use())
    return False


def lacks_rules(version: int) -> bool:
    """Returns whether incoming packets reach no rules of kube-proxy, in any mode. False if unknown."""
    try:
        chains = [iptables.run(version, ["-t", "nat", "-S", "PREROUTING"]) for iptables in in_use()]
        if not any(chains) or any("-j KUBE-SERVICES" in (rules or "") for rules in chains):
            return False
        return generation() is None or not chain_rules(version, TABLE, "services")
    except (IptablesError, OSError):
        return False


def is_running() -> bool:
    """Returns whether kube-proxy runs. Its empty chains may be left over after it was replaced."""
    with suppress(OSError), socket.create_connection(("127.0.0.1", HEALTH_PORT), timeout=0.5):
        return True
    return False


def kube_proxy_findings(prefixes: Sequence[Prefix]) -> Iterator[Report]:
    """Yields a finding for each IP version in which kube-proxy does not recognize the pods in `prefixes`."""
    for version in sorted({prefix.version for prefix in prefixes}):
        pods = [prefix for prefix in prefixes if prefix.version == version]
        detector = read_detector(version)
        if detector is None:
            continue
        if isinstance(detector, str):
            missed = [] if _is_pod_interface(detector, pods) else pods
            criterion = f"on the interface {detector.replace('+', '*')}"
        else:
            missed = [prefix for prefix in pods if not _is_recognized(prefix, detector)]
            criterion = f"from {detector}"
        if missed:
            yield Report.warning("kube-proxy-masquerades-pods", why=_explain(criterion, missed, pods))


def _explain(criterion: str, missed: Sequence[Prefix], pods: Sequence[Prefix]) -> str:
    covering = pods[0]
    while not all(prefix[0] in covering and prefix[-1] in covering for prefix in pods):
        covering = covering.supernet()
    alternative = ""
    if len(pods) > 1:
        alternative = f" If there is no such CIDR, use InterfaceNamePrefix with the prefix {POD_DEVICES}."
    return (
        f"kube-proxy treats only traffic {criterion} as pod traffic, so it masquerades connections from "
        f"{listed([str(prefix) for prefix in missed])} to Services. Servers see a node as the client, and "
        "NetworkPolicies deny allowed pods. Set kube-proxy's detectLocalMode to ClusterCIDR, and its "
        f"clusterCIDR to a CIDR that contains {covering} but no node address. During a migration, it must "
        f"also contain the old pod CIDR.{alternative} {how_to_configure_proxy('cluster-cidr=CIDR')}"
    )


def _is_pod_interface(pattern: str, pods: Sequence[Prefix]) -> bool:
    """Returns whether the pattern matches our veth devices, or a bridge with an address in a pod prefix."""
    stem = pattern.removesuffix("+")
    if pattern != stem and POD_DEVICES.startswith(stem):
        return True
    names = dict(socket.if_nameindex())
    with Netlink() as netlink:
        own = read_own_addresses(netlink)
    gateways = {
        names.get(assigned.device, "")
        for assigned in own
        if any(assigned.interface.ip in prefix for prefix in pods)
    }
    return any(name == stem or (pattern != stem and name.startswith(stem)) for name in gateways)


def read_detector(version: int) -> Detector | None:
    """Returns kube-proxy's detector for an IP version, in any proxy mode, or None if none can be found."""
    for iptables in in_use():
        with suppress(IptablesError):
            if detector := _read_iptables(iptables, version):
                return detector
    with suppress(OSError):
        return _read_nftables(version)
    return None


def _read_iptables(iptables: Iptables, version: int) -> Detector | None:
    """
    Reads the detector from kube-proxy's iptables rules.

    IPVS mode has a single rule in KUBE-SERVICES, whereas iptables mode repeats it in each Service's chain.
    """
    rules = iptables.run(version, ["-t", "nat", "-S", "KUBE-SERVICES"]) or ""
    if service := _SERVICE_CHAIN.search(rules):
        rules = iptables.run(version, ["-t", "nat", "-S", service[1]]) or ""
    match = _MASQUERADE.search(rules)
    if match is None:
        return None
    return ip_network(match[2]) if match[1] == "s" else match[2]


def _read_nftables(version: int) -> Detector | None:
    """
    Reads the detector from kube-proxy's nftables rules.

    Newer releases have a single rule in `services`, whereas older ones repeat it in each Service's chain.
    """
    if detector := _find_in_chain(version, "services"):
        return detector
    with closing(mapped_chains(version, TABLE, "service-ips")) as chains:
        service = next((chain for chain in chains if chain.startswith("service-")), None)
    return _find_in_chain(version, service) if service else None


def _find_in_chain(version: int, chain: str) -> Detector | None:
    for rule in chain_rules(version, TABLE, chain):
        if detector := _parse_rule(version, rule):
            return detector
    return None


def _parse_rule(version: int, rule: Sequence[Expression]) -> Detector | None:
    """Returns the detector in a rule's `saddr !=` or `iif !=` match, or None if it has no such match."""
    # A match consists of a load, an optional `bitwise` whose attribute 4 is the mask, and a `cmp` whose
    # attributes 2 and 3 are the operator and the value.
    load, mask = Expression("", {}), b""
    for expression in rule:
        name, values = expression
        if name == "bitwise":
            mask = data(values[4])
        elif name != "cmp":
            load, mask = expression, b""
        elif number(values[2]) == _NOT_EQUAL:
            return _parse_match(version, load, mask, data(values[3]))
    return None


def _parse_match(version: int, load: Expression, mask: bytes, value: bytes) -> Detector | None:
    """Returns the detector that a comparison implements, or None if it compares something else."""
    key = number(load.values.get(2, b""))  # the key of a `meta`
    if loads_source(load, version):
        # A prefix of whole bytes is encoded as a shorter value, without a mask.
        length = int.from_bytes(mask).bit_count() if mask else 8 * len(value)
        return ip_network((ip_address(value.ljust(_ADDRESS_BYTES[version], b"\0")), length))
    if (load.name, key) == ("meta", _INTERFACE_NAME):
        return text(value) if value.endswith(b"\0") else f"{text(value)}+"
    if (load.name, key) == ("meta", _INTERFACE_INDEX):
        return socket.if_indextoname(int.from_bytes(value, sys.byteorder))
    return None
