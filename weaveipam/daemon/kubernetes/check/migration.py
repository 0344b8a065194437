"""Counts the nodes and pods that still use the old pod network during a live migration."""

from __future__ import annotations

from collections.abc import Collection

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.values import Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.client import NODES, PODS, Client, Object
from weaveipam.kube.migration import LABEL, is_migrating
from weaveipam.kube.objects import only_identity
from weaveipam.kube.pod_addresses import addresses_of

PENDING = "migration-pending"


async def migration_findings(
    client: Client, daemons: Object | None, pools: Collection[Pool]
) -> list[ClusterProblem]:
    """
    Returns a finding while a migration has nodes or pods left to move. API client errors propagate.

    Nodes and pods are listed only if a migration is in progress.
    """
    if daemons is None or not is_migrating(spec := daemons["spec"]["template"]["spec"]):
        return []
    selector = [f"{key}={value}" for key, value in (spec.get("nodeSelector") or {}).items()]
    unswitched = await client.listing(
        NODES, labels=",".join([*selector, f"{LABEL}!=true"]), keep=only_identity
    )
    nodes = sorted(node["metadata"]["name"] for node in unswitched.items)
    listing = await client.listing(PODS, keep=lambda pod: {"old": _name_if_unmigrated(pod, pools)})
    pods = sorted(item["old"] for item in listing.items if item["old"])
    if not nodes and not pods:
        return []
    cure = (
        "Keep the old network running.",
        f"Drain each remaining node, label it {LABEL}=true, and reboot it.",
    )
    if not nodes:
        cure = (
            "Keep the old network running, and recreate the remaining pods.",
            (
                "If they get old addresses again, set podNetwork.cniConfDir and podNetwork.cniBinDir to the "
                "container runtime's directories."
            ),
        )
    cause = f"Still on the old network: {_format_count(nodes, 'node')} and {_format_count(pods, 'pod')}."
    return [ClusterProblem(PENDING, cause, steps=cure)]


def _name_if_unmigrated(pod: Object, pools: Collection[Pool]) -> str:
    """Returns the pod's `NAMESPACE/NAME` if one of its primary addresses is in no pool, and otherwise ""."""
    for used in addresses_of(pod):
        ranges = (part.range for pool in pools for part in pool.ranges if part.family is used.family)
        if not used.nad and not any(used.address in addresses for addresses in ranges):
            return used.pod
    return ""


def _format_count(names: list[str], noun: str) -> str:
    count = f"{len(names)} {noun}" if len(names) == 1 else f"{len(names)} {noun}s"
    return f"{count} ({listed(names)})" if names else count
