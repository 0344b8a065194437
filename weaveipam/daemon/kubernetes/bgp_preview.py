"""Corrects the preview of announcements while BGP is disabled, which the election cannot know in advance."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from ipaddress import ip_address

from weaveipam.client.responses import AnnouncementPreview
from weaveipam.core.protocol.values import Pool
from weaveipam.daemon.kubernetes.services.presence import ClusterView
from weaveipam.daemon.kubernetes.services.preview import preview
from weaveipam.kube import frr
from weaveipam.kube.client import Client

_DISABLED = (
    "BGP is disabled. Set the Helm values services.bgp.enabled and services.bgp.namespace, "
    "or apply deploy/bgp"
)


async def preview_with_bgp(
    client: Client,
    read_view: Callable[[], Awaitable[ClusterView]],
    pools: Sequence[Pool],
    speakers: Mapping[str, str],
    addresses: Mapping[str, Sequence[str]] | None,
) -> list[AnnouncementPreview]:
    """Returns `preview`, in which `bgp` addresses are `disabled` unless the daemons may use FRR-K8s."""
    rows = await preview(client, read_view, pools, speakers, addresses)
    ranges = [part for pool in pools if pool.services == "bgp" for part in pool.ranges]
    if not ranges:
        return rows
    _, is_enabled = await frr.find_namespace(client)
    if is_enabled:
        return rows
    for row in rows:
        address = ip_address(row["address"])
        is_bgp = any(part.family == address.version and int(address) in part.range for part in ranges)
        if is_bgp and row["state"] not in {"blocked", "disabled"}:
            row["state"], row["why"] = "disabled", _DISABLED
    return rows
