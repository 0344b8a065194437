"""
Reads whether NetworkPolicies are declared as enforced, so that users can be warned if they are not.

This module only checks the annotation `ENFORCED_BY` on weaveipam's DaemonSet, and the flags of K3s. It does
not verify that a policy enforcer is actually running.
"""

from __future__ import annotations

from typing import NamedTuple

from weaveipam.config.cluster_facts import ENFORCED_BY, ENFORCER, K3S_ARGUMENTS
from weaveipam.config.go_flags import is_true, parse_server_flags
from weaveipam.kube.client import DAEMON_SETS, Kind, NotFoundError, Object, Reader
from weaveipam.kube.migration import is_migrating, is_switched

POLICIES = Kind("networkpolicies", "networking.k8s.io", name="NetworkPolicy")
DAEMON_SET = "weaveipam"


class Enforcement(NamedTuple):
    """The state of NetworkPolicy enforcement. The default values mean that there is nothing to report."""

    is_missing: bool = False
    """Whether weaveipam is installed, but its DaemonSet does not declare a policy enforcer."""
    is_ours: bool = False
    """Whether the bundled enforcer, `ENFORCER`, is enabled."""
    is_migrating: bool = False
    """Whether a live migration is in progress."""
    ready_daemons: int = 0


async def read_enforcement(client: Reader, namespace: str) -> Enforcement:
    """Reads the enforcement state from weaveipam's DaemonSet. Raises the same errors as `Client`."""
    try:
        return enforcement_of(await client.get(DAEMON_SETS, DAEMON_SET, namespace))
    except NotFoundError:
        return Enforcement()


def enforcement_of(daemon_set: Object) -> Enforcement:
    """Returns the enforcement state that weaveipam's DaemonSet declares."""
    enforcer = (daemon_set["metadata"].get("annotations") or {}).get(ENFORCED_BY)
    migrating = is_migrating(daemon_set["spec"]["template"]["spec"])
    return Enforcement(not enforcer, enforcer == ENFORCER, migrating, daemon_set["status"]["numberReady"])


def enables_k3s_enforcer(node: Object) -> bool:
    """Returns whether a Node is a K3s server that makes all nodes run K3s's own policy controller."""
    arguments = (node["metadata"].get("annotations") or {}).get(K3S_ARGUMENTS)
    flags = parse_server_flags(arguments) if arguments else None
    return flags is not None and not is_true(flags.get("disable-network-policy", [""])[-1])


def advice(namespace: str, *, migrating: bool) -> str:
    """Returns instructions for resolving the warnings. `namespace` is the DaemonSet's namespace."""
    when = ""
    if migrating:
        when = (
            " now if the old pod network enforces policies. If it does not, as with Flannel, finish the "
            "migration first, because policies deny clients on the other network"
        )
    return (
        f"Set the Helm value networkPolicy.enabled=true{when}. If another program enforces them, run: "
        f"kubectl -n {namespace} annotate daemonset {DAEMON_SET} {ENFORCED_BY}=PROGRAM"
    )


def is_limited_to_switched_nodes(enforcer: Object) -> bool:
    """Returns whether the enforcer's DaemonSet selects only nodes that have been migrated to weaveipam."""
    return is_switched(enforcer["spec"]["template"]["spec"].get("nodeSelector") or {})
