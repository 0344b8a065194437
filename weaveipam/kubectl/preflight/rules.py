"""The rules that turn the facts about a cluster into Helm values and advice. `RULES` lists them."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field

from weaveipam.config.cluster_facts import (
    INSTALL_MODULES,
    NO_POD_CIDR,
    NO_STRICT_ARP,
    explain_shared_address,
    how_to_configure_proxy,
)
from weaveipam.config.go_flags import is_true
from weaveipam.kubectl.objects import qualified_name
from weaveipam.kubectl.preflight.cluster import UNRECOGNIZED, Cidr, Cluster, join_cidrs, parse_cidrs
from weaveipam.kubectl.preflight.presets import DEFAULT_CIDR, PRESET_CIDRS

OLDEST_MINOR = 13
"""The minor version of the oldest release whose daemons can share a cluster with this one."""
FEATURES = {"pod-network": "podNetwork", "services": "services", "secondary-networks": "secondaryNetworks"}
"""The section of the Helm values for each feature."""
MIGRATIONS = {
    "MetalLB": "Migrate from MetalLB",
    "PureLB": "Migrate from PureLB",
    "kube-vip": "Migrate from kube-vip",
    "ServiceLB": "Replace ServiceLB on K3s",
    "Cilium's LB-IPAM": "Migrate from Cilium's LB-IPAM",
    UNRECOGNIZED: "Another controller overwrites the address",
}
"""The heading in the manual for each other load balancer."""
MIGRATION_ENFORCES = {"Flannel": False, "Calico": True, "Canal": True, "Weave Net": True}
"""The pod networks that a live migration can replace, and whether each enforces NetworkPolicies."""


@dataclass
class Plan:
    """What the user wants to install, and what the rules conclude."""

    features: list[str]
    pod_cidrs: list[Cidr]
    """The CIDRs of a new pod network: the user's choice, or else that of `_choose_pod_cidrs`."""
    service_ranges: dict[str, list[Cidr]]
    """The ranges of a new pool for Services, each with the CIDRs that it consists of."""
    values: dict[str, object] = field(default_factory=dict)
    """The Helm values, by dotted name."""
    changes: list[str] = field(default_factory=list)
    """What the user must change before the installation."""
    notes: list[str] = field(default_factory=list)
    has_command: bool = True

    def refuse(self, change: str) -> None:
        """Records a change without which no Helm command is safe."""
        self.changes.append(change)
        self.has_command = False


def _enable_features(cluster: Cluster, plan: Plan) -> None:
    if not cluster.installation:
        plan.values["podNetwork.enabled"] = False
        if cluster.distribution in PRESET_CIDRS:
            plan.values["distribution"] = cluster.distribution
        if cluster.pod_network == "Weave Net":
            plan.values |= {"ports.gossip": 7783, "ports.http": 7784}
            plan.notes.append("Weave Net uses the default gossip port, so open 7783 (TCP and UDP) instead.")
    elif all(cluster.release):
        plan.notes.append("weaveipam is already installed, so these values only add to those of its release.")
    else:
        plan.notes.append(
            "weaveipam is already installed, but not as a Helm release. Enable the features where you keep "
            'its values or manifests, or first follow "From kubectl to Helm" in the manual.'
        )
    plan.values |= {f"{FEATURES[feature]}.enabled": True for feature in plan.features}


def _require_recent_daemons(cluster: Cluster, plan: Plan) -> None:
    release = re.fullmatch(r"v?0\.(\d+)\.\d+", cluster.running_version)
    if release and int(release[1]) < OLDEST_MINOR:
        plan.refuse(
            f"The daemons run {release[0]}, which cannot share a cluster with this release. Upgrade to "
            f'0.{OLDEST_MINOR}.0 first, or follow "Upgrade from an earlier release" in the manual.'
        )


def _require_pod_network(cluster: Cluster, plan: Plan) -> None:
    if cluster.nodes and not cluster.pod_network and "pod-network" not in plan.features:
        plan.changes.append("The cluster has no pod network. Install one, or add the feature pod-network.")


def _require_distinct_addresses(cluster: Cluster, plan: Plan) -> None:
    for address, names in cluster.shared_node_addresses.items():
        nodes = f"{len(names)} nodes, such as {names[0]} and {names[1]},"
        plan.changes.append(f"{explain_shared_address(address, nodes)}.")


def _choose_pod_cidrs(cluster: Cluster, plan: Plan) -> None:
    if cluster.pod_network == UNRECOGNIZED:
        plan.changes.append(
            "Some nodes already have a CNI configuration. If it is from a pod network that you use, omit the "
            "feature pod-network. Otherwise remove it from /etc/cni/net.d, unless it is weaveipam's. To get "
            "the command regardless, specify --pod-cidr."
        )
        plan.has_command &= bool(plan.pod_cidrs)
    elif cluster.pod_network:
        plan.pod_cidrs = []
        plan.refuse(
            f"The cluster already has a pod network: {cluster.pod_network}. To keep it, omit the feature "
            'pod-network. To replace Flannel, Calico or Weave Net, follow "Live migration of the pod '
            'network" in the manual. For a new cluster, see "Kubernetes distributions".'
        )
        if cluster.pod_network in MIGRATION_ENFORCES:
            is_needed = MIGRATION_ENFORCES[cluster.pod_network] or cluster.has_built_in_enforcer
            plan.notes.append(
                f"In a migration, set networkPolicy.enabled={str(is_needed).lower()}, which keeps the effect "
                "of NetworkPolicies as it is."
            )
            if cluster.has_built_in_enforcer:
                _name_two_way_policies(cluster, plan)
        return
    plan.pod_cidrs = plan.pod_cidrs or cluster.pod_cidrs
    if "nodes" in cluster.reader.forbidden:
        plan.refuse("Get permission to list Nodes, which show whether the cluster has a pod network.")
    elif not plan.pod_cidrs and cluster.reader.forbidden:
        plan.refuse("The pod CIDR could not be read. Specify it with --pod-cidr.")
    elif not plan.pod_cidrs:
        default = PRESET_CIDRS.get(cluster.distribution, DEFAULT_CIDR)
        plan.pod_cidrs = parse_cidrs(default)
        plan.notes.append(f"No pod CIDR was found, so pods get {default}. To choose another, use --pod-cidr.")
    plan.values["podNetwork.ranges"] = [str(cidr) for cidr in plan.pod_cidrs]


def _choose_enforcer(cluster: Cluster, plan: Plan) -> None:
    """Enables the enforcer for a new pod network, and keeps the effect of policies in an existing one."""
    if cluster.pod_network == "weaveipam":
        if cluster.has_our_enforcer or cluster.other_enforcer:
            return
        is_enabled = cluster.has_bundled_kube_router or cluster.has_built_in_enforcer
        if is_enabled:
            _replace_kube_router(cluster, plan)
    elif "pod-network" in plan.features and plan.has_command:
        is_enabled = cluster.has_built_in_enforcer or not (cluster.pod_network and cluster.policies)
    else:
        return
    plan.values["networkPolicy.enabled"] = is_enabled
    if not is_enabled and cluster.policies:
        plan.notes.append(
            "The cluster's NetworkPolicies may never have been in force, so these values do not enforce "
            "them. Review them, and then set networkPolicy.enabled to true."
        )


def _replace_kube_router(cluster: Cluster, plan: Plan) -> None:
    """Explains the upgrade in which our enforcer takes over from kube-router."""
    _name_two_way_policies(cluster, plan)
    if all(cluster.release):
        return
    if cluster.has_bundled_kube_router:
        plan.notes.append(
            "weaveipam now enforces NetworkPolicies itself, but needs kube-router until the rollout is "
            "complete. If your tool prunes objects, disable pruning for this upgrade."
        )
    else:
        plan.notes.append(
            "weaveipam now enforces NetworkPolicies on K3s too. With Kustomize, apply "
            "deploy/pod-network/k3s, or add the component network-policy to your preset."
        )


def _name_two_way_policies(cluster: Cluster, plan: Plan) -> None:
    """Lists the policies under which kube-router has allowed more than they specify."""
    names = [
        qualified_name(policy)
        for policy in cluster.policies
        if {"Ingress", "Egress"} <= set(policy["spec"]["policyTypes"])
    ]
    if names:
        plan.notes.append(
            "These NetworkPolicies have both directions. Between the pods that such a policy selects, "
            "kube-router allows a connection if either direction does, whereas weaveipam requires both, as "
            "Kubernetes specifies. Review them, because traffic that works today can stop: "
            f"{', '.join(names)}."
        )


def _find_overlap(cluster: Cluster, cidrs: list[Cidr], pod_cidrs: list[Cidr]) -> str:
    """Describes the first thing in the cluster that uses some of these addresses, or returns nothing."""
    used = {cidr: f"the Service CIDR {cidr}" for cidr in cluster.service_cidrs}
    used |= {cidr: f"the pod CIDR {cidr}" for cidr in pod_cidrs}
    for address, name in cluster.node_addresses.items():
        used |= dict.fromkeys(parse_cidrs(address), f"the address {address} of node {name}")
    for address in sorted(cluster.control_plane_addresses):
        used |= dict.fromkeys(parse_cidrs(address), f"the control plane's address {address}")
    return next((user for cidr, user in used.items() for it in cidrs if cidr[0] in it or it[0] in cidr), "")


def _avoid_overlaps(cluster: Cluster, plan: Plan) -> None:
    for pods in plan.pod_cidrs:
        if user := _find_overlap(cluster, [pods], []):
            plan.refuse(f"The pod CIDR {pods} overlaps {user}. Choose another one with --pod-cidr.")


def _add_service_pool(cluster: Cluster, plan: Plan) -> None:
    if not plan.service_ranges:
        return
    if cluster.has_service_pools:
        plan.refuse('--service-range is only for the first pool. See "Configure a pool" in the manual.')
    subnets = cluster.node_subnets
    for text, cidrs in plan.service_ranges.items():
        if user := _find_overlap(cluster, cidrs, plan.pod_cidrs or cluster.pod_cidrs):
            plan.refuse(f"The range {text} overlaps {user}. Choose unused addresses with --service-range.")
        elif subnets and not any(cidrs[0][0] in it and cidrs[-1][-1] in it for it in subnets):
            plan.notes.append(
                f"The range {text} is in no known subnet of the nodes, which seem to be in "
                f"{join_cidrs(subnets[:3])}. Clients reach it only if its subnet is on the nodes' segment."
            )
    plan.values["services.pools"] = [{"name": "lan", "ranges": [*plan.service_ranges], "services": "layer2"}]


def _prepare_distribution(cluster: Cluster, plan: Plan) -> None:
    if cluster.distribution == "microk8s":
        plan.changes.append(
            "MicroK8s would restart all containers whenever a pod starts. Unless you already have, run this "
            "as root on every host: touch /var/snap/microk8s/current/var/lock/no-cert-reissue"
        )


def _warn_about_modules(cluster: Cluster, plan: Plan) -> None:
    if names := cluster.enterprise_linux_10_nodes:
        effect = "the hosts' ports can be open on Service addresses"
        if "pod-network" in plan.features:
            effect = "pods reach nothing outside the cluster"
        plan.notes.append(
            f"Nodes such as {names[0]} run a system whose cloud images lack the modules of iptables, without "
            f"which {effect}. {' '.join(INSTALL_MODULES)}."
        )


def _match_proxy_to_pods(cluster: Cluster, plan: Plan) -> None:
    if not (proxy := cluster.proxy) or not plan.has_command:
        return
    wanted = join_cidrs(plan.pod_cidrs or cluster.pod_cidrs) or "POD_CIDR"
    how = how_to_configure_proxy(f"cluster-cidr={wanted}", cluster.distribution)
    known = proxy.cidrs if proxy.detect_local_mode == "ClusterCIDR" else []
    if proxy.detect_local_mode == "ClusterCIDR" and not known:
        if proxy.mode != "ipvs":  # IPVS falls back to the endpoints on other nodes
            advice = plan.changes if plan.pod_cidrs else plan.notes
            advice.append(f"{NO_POD_CIDR} Set its clusterCIDR to {wanted}. {' '.join(how)}")
    elif not all(any(pods[0] in cidr and pods[-1] in cidr for cidr in known) for pods in plan.pod_cidrs):
        plan.changes.append(
            f"kube-proxy recognizes pods by {join_cidrs(known) or proxy.detect_local_mode}, and masquerades "
            f"all other clients of Services. Set its detectLocalMode to ClusterCIDR, and its clusterCIDR to "
            f"{wanted}. {' '.join(how)}"
        )


def _find_proxy(cluster: Cluster, plan: Plan) -> None:
    replacement = cluster.cilium_config.get("kube-proxy-replacement", "")
    if is_true(replacement) or replacement == "strict":
        plan.notes.append(
            "Cilium replaces kube-proxy. Keep node addresses out of your pools, because Cilium can cut such "
            'a node off, and read "Run beside Cilium" in the manual.'
        )
    elif not cluster.proxy:
        plan.notes.append(
            "The settings of kube-proxy were not found. Make sure that kube-proxy or a replacement runs, "
            "that its clusterCIDR is the pod CIDR, and that it has strictARP in IPVS mode."
        )


def _require_strict_arp(cluster: Cluster, plan: Plan) -> None:
    if cluster.proxy and cluster.proxy.mode == "ipvs" and not cluster.proxy.has_strict_arp:
        how = how_to_configure_proxy("ipvs-strict-arp=true", cluster.distribution)
        plan.changes.append(" ".join((*NO_STRICT_ARP, *how)))


def _choose_announcers(cluster: Cluster, plan: Plan) -> None:
    are_all_excluded = 0 < len(cluster.nodes) == len(cluster.excluded_nodes)
    if are_all_excluded or is_true(cluster.flag("speaker", "ignore-exclude-lb")):
        plan.values["services.announceFromControlPlane"] = True


def _enable_bgp(cluster: Cluster, plan: Plan) -> None:
    if not (namespace := cluster.frr_k8s_namespace):
        return
    has_metallb = "MetalLB" in cluster.load_balancers
    if has_metallb and not cluster.has_metallb_peers:
        # MetalLB bundles FRR-K8s even for layer 2. Our Roles in its namespace would make `helm upgrade` fail
        # after the user has deleted that namespace.
        plan.notes.append(
            "FRR-K8s runs, but no BGPPeer of MetalLB was found, so these values do not enable BGP. If you "
            f"need it, set services.bgp.enabled to true and services.bgp.namespace to {namespace}."
        )
    elif cluster.is_frr_k8s_outdated:
        advice = plan.changes if has_metallb else plan.notes
        advice.append(
            "FRR-K8s has no BGPSessionState CRD, so these values do not enable BGP. To use BGP, upgrade to "
            "FRR-K8s 0.0.18 or later, which comes with MetalLB 0.15, and run preflight again."
        )
    else:
        plan.values |= {"services.bgp.enabled": True, "services.bgp.namespace": namespace}
        plan.notes.append(
            "FRR-K8s runs, so these values let weaveipam write FRRConfigurations for pools with `services: "
            'bgp`. See "BGP with FRR-K8s" in the manual, or omit services.bgp.'
        )


def _name_migrations(cluster: Cluster, plan: Plan) -> None:
    for name in cluster.load_balancers:
        served, guide = f"LoadBalancer Services are served by {name}.", f'"{MIGRATIONS[name]}" in the manual.'
        if name == "PureLB" and cluster.purelb_allocator:
            plan.refuse(
                f"{served} weaveipam would allocate from the same service groups. Scale the Deployment "
                f"{cluster.purelb_allocator} to 0 replicas, and follow {guide}"
            )
        elif name == "PureLB" and "deployments" in cluster.reader.forbidden:
            plan.refuse("Get permission to list Deployments, which show whether PureLB's allocator runs.")
        elif plan.service_ranges:
            plan.refuse(f"{served} Omit --service-range, and follow {guide}")
        elif name == "PureLB":
            plan.notes.append(f"PureLB's agents still run. Stop them after the installation, as in {guide}")
        elif not cluster.has_service_pools:
            plan.notes.append(
                f"{served} These values add no pool, so they change no address. Before you create a pool, "
                f"follow {guide}"
            )
        elif name == "MetalLB" and cluster.metallb_controller:
            plan.changes.append(
                f"{served} weaveipam has pools too, so both would assign addresses. Scale the Deployment "
                f"{cluster.metallb_controller} to 0 replicas, and follow {guide}"
            )
        elif name == "ServiceLB":
            plan.changes.append(
                f"{served} weaveipam has pools too, and ServiceLB would erase their addresses from Services "
                f"of any class. Disable it, as in {guide}"
            )
        elif name != UNRECOGNIZED:
            plan.notes.append(
                f"{served} weaveipam will also serve them, from its existing pools. See {guide}"
            )


def _name_servicelb_leftovers(cluster: Cluster, plan: Plan) -> None:
    if not cluster.load_balancers and (names := cluster.servicelb_leftovers):
        plan.notes.append(
            f"ServiceLB is disabled, but Services such as {names[0]} still have its node IPs. "
            "Once weaveipam has a pool, give them new addresses with: kubectl weaveipam take-over"
        )


def _fit_multus(cluster: Cluster, plan: Plan) -> None:
    if cluster.has_built_in_flannel:
        data_dir = cluster.server_flag("data-dir") or "/var/lib/rancher/k3s"
        plan.values["podNetwork.cniBinDir"] = f"{data_dir}/data/cni"
    if not cluster.runs("multus"):
        plan.notes.append("Multus was not found. Secondary networks need it.")
    if cluster.runs("whereabouts"):
        plan.notes.append(
            'whereabouts keeps its networks until you follow "Migrate from whereabouts" in the manual.'
        )


_ALWAYS = "always"
RULES: tuple[tuple[Callable[[Cluster, Plan], None], set[str]], ...] = (
    (_require_recent_daemons, {_ALWAYS}),
    (_require_pod_network, {"services", "secondary-networks"}),
    (_require_distinct_addresses, set(FEATURES)),
    (_choose_pod_cidrs, {"pod-network"}),
    (_avoid_overlaps, {"pod-network"}),
    (_choose_enforcer, {_ALWAYS}),
    (_prepare_distribution, {"pod-network"}),
    (_warn_about_modules, {"pod-network", "services"}),
    (_find_proxy, {"pod-network", "services"}),
    (_match_proxy_to_pods, {"pod-network", "services"}),
    (_require_strict_arp, {"services"}),
    (_choose_announcers, {"services"}),
    (_enable_bgp, {"services"}),
    (_add_service_pool, {"services"}),
    (_name_migrations, {"services"}),
    (_name_servicelb_leftovers, {"services"}),
    (_fit_multus, {"secondary-networks"}),
)
"""The rules in the order in which they run, each with the features that need it."""


def make_plan(
    cluster: Cluster, features: list[str], pod_cidrs: list[Cidr], service_ranges: dict[str, list[Cidr]]
) -> Plan:
    """Applies the rules for these features. A pod network that weaveipam already provides stays as it is."""
    plan, checked = Plan(features, pod_cidrs, service_ranges), {*features, _ALWAYS}
    _enable_features(cluster, plan)
    if cluster.pod_network == "weaveipam":
        checked.discard("pod-network")
        if pod_cidrs:
            plan.refuse('--pod-cidr is only for a new pod network. See "Manage IP pools" in the manual.')
    for rule, needed_by in RULES:
        if needed_by & checked:
            rule(cluster, plan)
    return plan
