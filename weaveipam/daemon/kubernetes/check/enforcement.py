"""
Finds NetworkPolicies that are not enforced, and a kube-router that our enforcer has made redundant.

That kube-router is either the DaemonSet that 0.13.0 installed, or part of K3s.

The functions in this module propagate the errors of the API client.
"""

from __future__ import annotations

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.config.cluster_facts import KUBE_ROUTER
from weaveipam.core.protocol.findings import Reference
from weaveipam.daemon.kubernetes.check.object_helpers import get_or_none
from weaveipam.kube import policies
from weaveipam.kube.client import DAEMON_SETS, NODES, Client, Object
from weaveipam.kube.migration import is_migrating
from weaveipam.kube.objects import only_identity

POLICIES = "policies-not-enforced"
REDUNDANT = "kube-router-redundant"
_NOT_ENFORCING = (Reference("policy-rules-missing"), Reference("policies-stale"))
"""The findings of a node that may still need kube-router. They hide the advice to remove it."""
_FLANNEL, _CALICO = "flannel.alpha.coreos.com/", "projectcalico.org/"
"""The prefixes of the Node annotations of Flannel and Calico. Canal sets both."""


async def policy_findings(client: Client, daemons: Object | None) -> list[ClusterProblem]:
    """Returns at most one finding about the enforcement of policies. `daemons` is weaveipam's DaemonSet."""
    if daemons is None or policies.declares_other_enforcer(daemons):
        return []
    migrating = is_migrating(daemons["spec"]["template"]["spec"])
    if not await policies.is_enforcer_enabled(client):
        return await _unenforced_findings(client, migrating=migrating)
    if not _is_rolled_out(daemons):
        return []
    return await _redundancy_findings(client, migrating=migrating)


async def _unenforced_findings(client: Client, *, migrating: bool) -> list[ClusterProblem]:
    """Returns a finding if the cluster has policies, although our enforcer is disabled."""
    policy_count = len((await client.listing(policies.POLICIES, keep=only_identity)).items)
    if not policy_count:
        return []
    if await _has_kube_router(client) or await _is_enforced_by_k3s(client):
        cause = (
            "Only kube-router enforces NetworkPolicies, and it allows some traffic that they deny, such as "
            "that of new pods, and of an IP family in which the node has no address."
        )
        cure = policies.advice(client.access.namespace, migrating=False)
        return [ClusterProblem(POLICIES, cause, steps=cure)]
    # Flannel never enforced the policies, and it is safe to enable them only after the migration.
    if migrating and await _is_old_network_flannel(client):
        return []
    what = "1 NetworkPolicy has" if policy_count == 1 else f"{policy_count} NetworkPolicy objects have"
    where = " on switched nodes" if migrating else ""
    cure = policies.advice(client.access.namespace, migrating=migrating)
    cause = f"{what} no effect{where}, because no enforcer is enabled."
    return [ClusterProblem(POLICIES, cause, steps=cure)]


async def _redundancy_findings(client: Client, *, migrating: bool) -> list[ClusterProblem]:
    """Returns a finding with the step that removes kube-router, if it still runs beside our enforcer."""
    if await _has_kube_router(client):
        whose = "the kube-router of 0.13.0"
        cure = (
            f"Run `kubectl -n {client.access.namespace} delete --ignore-not-found "
            f"daemonset,serviceaccount,clusterrole,clusterrolebinding {KUBE_ROUTER}`."
        )
    elif not migrating and await _is_enforced_by_k3s(client):  # in a migration, it protects Flannel's pods
        whose = "the kube-router in K3s"
        cure = (
            "Set `disable-network-policy: true` in the configuration of each K3s server, and restart K3s on "
            "the servers and then on the agents."
        )
    else:
        return []
    cause = f"weaveipam enforces NetworkPolicies on all nodes, so {whose} only slows traffic down."
    steps = (cure, "Each node then deletes kube-router's rules.")
    return [ClusterProblem(REDUNDANT, cause, causes=_NOT_ENFORCING, steps=steps)]


def _is_rolled_out(daemons: Object) -> bool:
    """Returns whether every node runs a ready pod of the DaemonSet's current template."""
    status = daemons["status"]
    if status.get("observedGeneration") != daemons["metadata"]["generation"]:
        return False
    return bool(
        status["desiredNumberScheduled"] == status.get("updatedNumberScheduled") == status["numberReady"]
    )


async def _has_kube_router(client: Client) -> bool:
    return await get_or_none(client, DAEMON_SETS, KUBE_ROUTER, client.access.namespace) is not None


async def _is_enforced_by_k3s(client: Client) -> bool:
    servers = await client.listing(NODES, labels="node-role.kubernetes.io/control-plane")
    return any(map(policies.enables_k3s_enforcer, servers.items))


async def _is_old_network_flannel(client: Client) -> bool:
    nodes = (await client.listing(NODES, keep=_networks_of)).items
    return {prefix for node in nodes for prefix in node["networks"]} == {_FLANNEL}


def _networks_of(node: Object) -> Object:
    keys = node["metadata"].get("annotations") or {}
    return {
        "networks": [prefix for prefix in (_FLANNEL, _CALICO) if any(key.startswith(prefix) for key in keys)]
    }
