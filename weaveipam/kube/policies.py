"""Finds NetworkPolicy objects that have no effect, because weaveipam does not enforce them."""

from __future__ import annotations

from weaveipam.kube.client import DAEMON_SETS, Client, Kind, NotFoundError
from weaveipam.kube.objects import only_identity

POLICIES = Kind("networkpolicies", "networking.k8s.io", name="NetworkPolicy")
DAEMON_SET = "weaveipam"
ENFORCED_BY = "weaveipam.io/policies-enforced-by"
"""An annotation of the DaemonSet. With any text, the operator says that another program enforces policies."""


def advice(namespace: str) -> str:
    """The steps that end the warnings. `namespace` is that of the DaemonSet."""
    return (
        "Install a program that enforces them, such as kube-network-policies. Then run: "
        f"kubectl -n {namespace} annotate daemonset {DAEMON_SET} {ENFORCED_BY}=PROGRAM"
    )


async def are_ignored(client: Client, namespace: str) -> bool:
    """Whether weaveipam is installed in a namespace, and no program enforces policies. Raises as `Client`."""
    try:
        about = (await client.get(DAEMON_SETS, DAEMON_SET, namespace))["metadata"]
    except NotFoundError:
        return False
    return not (about.get("annotations") or {}).get(ENFORCED_BY)


async def count_ignored(client: Client, namespace: str) -> int:
    """The number of policies without effect, in all namespaces. Raises as `Client`."""
    if not await are_ignored(client, namespace):
        return 0
    return len((await client.listing(POLICIES, keep=only_identity)).items)
