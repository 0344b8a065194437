"""Finds NetworkPolicy objects that have no effect, because no enforcer runs."""

from __future__ import annotations

from typing import NamedTuple

from weaveipam.kube.client import DAEMON_SETS, Client, Kind, NotFoundError, Object
from weaveipam.kube.migration import is_migrating, is_switched

POLICIES = Kind("networkpolicies", "networking.k8s.io", name="NetworkPolicy")
DAEMON_SET = "weaveipam"
ENFORCED_BY = "weaveipam.io/policies-enforced-by"
"""An annotation of the DaemonSet. With any text, the operator says that another program enforces policies."""
ENFORCER = "weaveipam-network-policy"
"""The DaemonSet of deploy/presets/network-policy, which also sets the annotation to this name."""


class Enforcement(NamedTuple):
    """How policies are enforced. The default means that there is nothing to report."""

    is_missing: bool = False
    """Whether weaveipam is installed, and no program enforces policies."""
    is_ours: bool = False
    """Whether `ENFORCER` is enabled."""
    is_migrating: bool = False
    """Whether a live migration is in progress."""
    ready_daemons: int = 0


async def read_enforcement(client: Client, namespace: str) -> Enforcement:
    """Reads the DaemonSet of the daemons in a namespace. Raises as `Client`."""
    try:
        daemons = await client.get(DAEMON_SETS, DAEMON_SET, namespace)
    except NotFoundError:
        return Enforcement()
    enforcer = (daemons["metadata"].get("annotations") or {}).get(ENFORCED_BY)
    migrating = is_migrating(daemons["spec"]["template"]["spec"])
    return Enforcement(not enforcer, enforcer == ENFORCER, migrating, daemons["status"]["numberReady"])


def advice(namespace: str, *, migrating: bool) -> str:
    """The steps that end the warnings. `namespace` is that of the DaemonSet."""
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
    """Whether the DaemonSet `ENFORCER` selects only the nodes that a migration has switched."""
    return is_switched(enforcer["spec"]["template"]["spec"].get("nodeSelector") or {})
