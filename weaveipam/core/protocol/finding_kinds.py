"""
All kinds of findings, with the area, the severity and the alert of each.

To add a kind, follow "Add a finding" in weaveipam/daemon/README.md.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NamedTuple, TypeAlias

Area: TypeAlias = Literal["cluster", "data", "network", "kubernetes", "netbox"]


class Kind(NamedTuple):
    """The classification of a kind of finding."""

    area: Area
    severity: Literal["critical", "warning", "info"]
    """
    `critical` means that clients are not served, ports are exposed, or addresses may be duplicated or lost.

    Only an observed failure is `critical`. A failure that is predicted from rules or settings is a `warning`.
    """
    alert: str = ""
    """The most urgent alert that a critical kind raises. If it has none, its description must say why."""


_NAMES = {
    Kind("cluster", "critical", "WeaveipamNotReady"): "not-ready",
    Kind("cluster", "critical", "WeaveipamAddressesUnreachable"): "no-answer owner-away",
    Kind("cluster", "critical", "WeaveipamQuorumLost"): "no-quorum",
    Kind("cluster", "critical", "WeaveipamPoolAlmostFull"): "pool-full",
    Kind("cluster", "critical", "WeaveipamRequestsRefused"): "requests-refused",
    Kind("cluster", "critical", "WeaveipamAddressInUseTwice"): "in-use-twice",
    Kind("cluster", "critical", "WeaveipamConflict"): "foreign-unadopted foreign-cluster",
    Kind("cluster", "critical", "WeaveipamClusterProblem"): "pod-unallocated decisions-split",
    Kind("cluster", "critical", "WeaveipamTaskFailing"): "task-failing",
    Kind("cluster", "critical"): "ring-unsound accounts-wrong",
    Kind("cluster", "warning"): """
        identity-left-over not-voting foreign pod-gone unreplicated restore-unfinished different-preset
        different-keys allocation-unconfirmed reserved-address-in-use disk-unconfirmed gossip-unencrypted
        memory-low
    """,
    Kind("cluster", "info"): "different-version",
    Kind("data", "critical", "WeaveipamDataMayBeLost"): """
        store-damaged store-cut records-may-be-lost allocation-lost name-lost previous-allocations
        allocated-after-revert
    """,
    Kind("network", "critical", "WeaveipamOutage"): """
        packets-lost large-packets-lost pod-cut-off kube-proxy-rules-flushed service-address-conflict
        forwarding-off masquerade-missing
    """,
    Kind("network", "critical", "WeaveipamNetworkProblem"): """
        routes-stopped routes-refused kernel-refused pool-not-routed nodes-unreachable address-not-announced
        cni-not-installed service-address-filtered service-link-dead kube-proxy-down default-route-lost
        services-not-watched service-address-unanswered port-filter-missing node-address-duplicate
        policy-rules-missing
    """,
    Kind("network", "warning"): """
        firewall-drops-pods firewall-drops-tunnel firewall-drops-gossip firewall-drops-services conntrack-full
        route-overridden reverse-path-strict ipvs-without-strict-arp kube-proxy-masquerades-pods
        policies-stale mtu-too-large node-behind-nat cni-not-first old-network-not-found pool-overlaps
        node-address-in-pool different-routes-mode different-routes-vni different-routes-port
        pod-routes-deleted inspection-failed firewall-incomplete node-address-missing calico-autodetection
        not-probed host-port-conflict kube-proxy-without-pod-cidr bridge-drops-services service-route-missing
        bgp-unavailable bgp-pool-uncovered bgp-copy-refused bgp-session-down bgp-status-unknown
        host-port-hidden tunnel-source-unexpected policy-rules-omitted
    """,
    Kind("kubernetes", "critical", "WeaveipamOutage"): "service-unannounced pod-without-network",
    Kind("kubernetes", "critical", "WeaveipamServicesUnwatched"): "services-unwatched",
    Kind("kubernetes", "critical", "WeaveipamDuplicatePodAddress"): "duplicate-ip",
    Kind("kubernetes", "critical", "WeaveipamClusterProblem"): "unallocated-ip",
    Kind("kubernetes", "critical", "WeaveipamObjectsUnserved"): "object-unserved",
    Kind("kubernetes", "critical", "WeaveipamKubernetesProblem"): """
        controller-down service-pending daemon-missing key-missing pools-not-applied cluster-object-missing
    """,
    Kind("kubernetes", "warning"): """
        migration-pending kubernetes-unchecked service-degraded service-finalizer-left policies-not-enforced
        service-contested pod-rejected
    """,
    Kind("kubernetes", "info"): "kube-router-redundant",
    Kind("netbox", "critical", "WeaveipamNetBoxProblem"): "netbox-taken",
    Kind("netbox", "warning"): """
        netbox-assigned netbox-refused netbox-unrecorded netbox-held netbox-no-pool netbox-unprotected
        netbox-unreserved netbox-unknown-block netbox-low netbox-failed
    """,
}
KINDS: Mapping[str, Kind] = {name: kind for kind, names in _NAMES.items() for name in names.split()}


def classify(name: str) -> Kind:
    """Returns the area and the severity of a kind. The unknown kinds of later releases are warnings."""
    return KINDS.get(name, Kind("network", "warning"))
