"""
Reads whether NetworkPolicies are meant to be enforced, so that users can be warned if they are not.

This module only checks the ClusterRoleBinding that enables our enforcer, the annotation that declares another
one, and the flags of K3s. Each node reports for itself whether its rules are in place.
"""

from __future__ import annotations

from weaveipam.config.cluster_facts import ENFORCE_BINDING, ENFORCED_BY, K3S_ARGUMENTS, declared_enforcer
from weaveipam.config.go_flags import is_true, parse_server_flags
from weaveipam.kube.client import BINDINGS, Kind, NotFoundError, Object, Reader

POLICIES = Kind("networkpolicies", "networking.k8s.io", name="NetworkPolicy")
DAEMON_SET = "weaveipam"


async def is_enforcer_enabled(client: Reader) -> bool:
    """Returns whether the daemons are to enforce policies. Raises the same errors as `Client`."""
    try:
        await client.get(BINDINGS, ENFORCE_BINDING)
    except NotFoundError:
        return False
    return True


def declares_other_enforcer(daemon_set: Object) -> bool:
    """Returns whether weaveipam's DaemonSet declares that another program enforces the policies."""
    return bool(declared_enforcer(daemon_set["metadata"].get("annotations") or {}))


def enables_k3s_enforcer(node: Object) -> bool:
    """Returns whether a Node is a K3s server that makes all nodes run K3s's own policy controller."""
    arguments = (node["metadata"].get("annotations") or {}).get(K3S_ARGUMENTS)
    flags = parse_server_flags(arguments) if arguments else None
    return flags is not None and not is_true(flags.get("disable-network-policy", [""])[-1])


def advice(namespace: str, *, migrating: bool) -> tuple[str, ...]:
    """Returns instructions for resolving the warnings. `namespace` is the DaemonSet's namespace."""
    when: tuple[str, ...] = ()
    if migrating:
        when = (
            "Do it now if the old pod network enforces policies.",
            (
                "If it does not, as with Flannel, finish the migration first, because policies deny clients "
                "on the other network."
            ),
        )
    return (
        "Set the Helm value networkPolicy.enabled=true, or add the Kustomize component network-policy.",
        *when,
        (
            "If another program enforces them, run: "
            f"kubectl -n {namespace} annotate --overwrite daemonset {DAEMON_SET} {ENFORCED_BY}=PROGRAM"
        ),
    )
