"""
Detects whether kube-proxy has lost its rules, or masquerades connections from our pods to Services.

kube-proxy masquerades every client of a cluster IP that it does not recognize as a pod. Its `detectLocalMode`
setting determines the criterion, which is called the *detector* here: a source CIDR or an interface name.

The detector is read from kube-proxy's rules rather than its configuration. Each distribution stores the
configuration in a different place, and only the rules show whether kube-proxy was restarted after a change.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from weaveipam.config.cluster_facts import HEALTH_PORT, OPENSHIFT_HEALTH_PORT, how_to_configure_proxy
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.wording import listed
from weaveipam.routing.kernel.addresses import read_own_addresses
from weaveipam.routing.kernel.iptables import IptablesError, in_use
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.kernel.nftables_rules import nftables_chain
from weaveipam.routing.kernel.proxy_rules import TABLE, has_ebpf_device, has_rules, read_detector
from weaveipam.routing.model import POD_DEVICES, Address, Prefix, View
from weaveipam.routing.pods.pod_links import pod_device, read_parts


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


class FlushWatch:
    """
    Detects that kube-proxy's rules were flushed while it was running.

    kube-proxy soon restores deleted iptables chains, but neither emptied ones nor its nftables table.
    """

    def __init__(self) -> None:
        self._had_table: set[int] = set()

    def findings(self, versions: Iterable[int]) -> Iterator[Problem]:
        """Yields a finding if the rules of one of these IP versions are missing."""
        if [*filter(self._is_flushed, versions)] and is_running():
            summary = (
                "kube-proxy's rules are missing, as after iptables -t nat -F or nft flush ruleset, so "
                "neither pods nor outside clients reach Services through this node."
            )
            steps = (
                "kube-proxy can take an hour to notice.",
                "Restart it on this node.",
                "With kubeadm: kubectl -n kube-system rollout restart daemonset kube-proxy.",
                "With K3s or RKE2, restart the node's service",
            )
            yield Problem("kube-proxy-rules-flushed", summary, steps=steps)

    def _is_flushed(self, version: int) -> bool:
        with suppress(OSError):
            if nftables_chain(version, TABLE, "services"):
                self._had_table.add(version)
                return False
        if has_rules(version) is not False:
            return False
        if version in self._had_table:
            return not has_ebpf_device()
        return _has_chain(version)


def _has_chain(version: int) -> bool:
    """Returns whether kube-proxy has created its chain, which it has not just after a boot."""
    with suppress(IptablesError):
        return any(iptables.run(version, ["-t", "nat", "-S", "KUBE-SERVICES"]) for iptables in in_use())
    return False


def is_running() -> bool:
    """Returns whether kube-proxy runs. Its empty chains may be left over after it was replaced."""
    with suppress(OSError), socket.create_connection(("127.0.0.1", HEALTH_PORT), timeout=0.5):
        return True
    with (
        suppress(OSError),
        socket.create_connection(("127.0.0.1", OPENSHIFT_HEALTH_PORT), timeout=0.5) as connection,
    ):
        connection.sendall(b"GET /livez HTTP/1.0\r\n\r\n")
        return connection.recv(4096).partition(b" ")[2][:3] in {b"200", b"503"}
    return False


def kube_proxy_findings(prefixes: Sequence[Prefix]) -> Iterator[Problem]:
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
            yield _explain(criterion, missed, pods)


def _explain(criterion: str, missed: Sequence[Prefix], pods: Sequence[Prefix]) -> Problem:
    covering = pods[0]
    while not all(prefix[0] in covering and prefix[-1] in covering for prefix in pods):
        covering = covering.supernet()
    alternatives: tuple[str, ...] = ()
    if len(pods) > 1:
        alternatives = (f"If there is no such CIDR, use InterfaceNamePrefix with the prefix {POD_DEVICES}.",)
    return Problem(
        "kube-proxy-masquerades-pods",
        (
            f"kube-proxy treats only traffic {criterion} as pod traffic, so it masquerades connections from "
            f"{listed([str(prefix) for prefix in missed])} to Services."
        ),
        steps=(
            "Servers see a node as the client, and NetworkPolicies deny allowed pods.",
            (
                "Set kube-proxy's detectLocalMode to ClusterCIDR, and its clusterCIDR to a CIDR that "
                f"contains {covering} but no node address."
            ),
            "During a migration, it must also contain the old pod CIDR.",
            *alternatives,
            *how_to_configure_proxy("cluster-cidr=CIDR"),
        ),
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
