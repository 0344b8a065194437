"""
Finds NetworkPolicies that are not enforced.

weaveipam does not enforce policies itself. It relies on a separate *enforcer*, which is kube-router if it was
installed with weaveipam's manifests. During a migration from another pod network, that kube-router must run
only on the *switched* nodes, which are those that already use weaveipam.

The functions in this module propagate the errors of the API client.
"""

from __future__ import annotations

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.config.cluster_facts import ENFORCER
from weaveipam.daemon.kubernetes.check.object_helpers import get_or_none
from weaveipam.daemon.kubernetes.check.pods import read_pods
from weaveipam.kube import policies
from weaveipam.kube.client import DAEMON_SETS, NODES, Client, Object
from weaveipam.kube.objects import only_identity

POLICIES = "policies-not-enforced"
_FLANNEL, _CALICO = "flannel.alpha.coreos.com/", "projectcalico.org/"
"""The prefixes of the Node annotations of Flannel and Calico. Canal sets both."""


async def policy_findings(client: Client, daemons: Object | None) -> list[ClusterProblem]:
    """Returns at most one finding, which covers all NetworkPolicies that are not enforced."""
    namespace = client.access.namespace
    enforcement = policies.enforcement_of(daemons) if daemons else policies.Enforcement()
    if enforcement.is_ours:
        return await _enforcer_findings(client, enforcement)
    if not enforcement.is_missing:
        return []
    policy_count = len((await client.listing(policies.POLICIES, keep=only_identity)).items)
    if not policy_count or await _is_enforced_by_k3s(client):
        return []
    # Flannel never enforced the policies, and it is safe to enable them only after the migration.
    if enforcement.is_migrating and await _is_old_network_flannel(client):
        return []
    what = "1 NetworkPolicy has" if policy_count == 1 else f"{policy_count} NetworkPolicy objects have"
    where = " on switched nodes" if enforcement.is_migrating else ""
    cure = policies.advice(namespace, migrating=enforcement.is_migrating)
    cause = f"{what} no effect{where}, because no enforcer is enabled."
    return [ClusterProblem(POLICIES, cause).with_advice(f"{cure}.")]


async def _enforcer_findings(client: Client, enforcement: policies.Enforcement) -> list[ClusterProblem]:
    """Returns a finding if our enforcer, kube-router, is not ready everywhere or runs on the wrong nodes."""
    namespace = client.access.namespace
    enforcer = await get_or_none(client, DAEMON_SETS, ENFORCER, namespace)
    unprotected = enforcement.ready_daemons
    if enforcer is not None:
        if policies.is_limited_to_switched_nodes(enforcer) and enforcement.is_migrating:
            unprotected = enforcer["status"]["desiredNumberScheduled"]
        elif enforcement.is_migrating:
            cure = "Upgrade the chart. With Kustomize, list the component migration after network-policy."
            cause = "kube-router also runs on unswitched nodes, where it bypasses the old network's policies."
            return [ClusterProblem(POLICIES, cause).with_advice(cure)]
        unprotected -= enforcer["status"]["numberReady"]
        if unprotected > 0:  # expected during a rollout, and on a new node
            unprotected -= sum(pod.is_in_replacement for pod in await read_pods(client, ENFORCER))
    if unprotected <= 0:
        return []
    pods = f"-l app.kubernetes.io/name={ENFORCER}"
    cure = f"See `kubectl -n {namespace} describe pod {pods}` and `kubectl -n {namespace} logs {pods}`."
    cause = f"kube-router is not ready on {unprotected} of the nodes, so pods there can be unprotected."
    return [ClusterProblem(POLICIES, cause).with_advice(cure)]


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
