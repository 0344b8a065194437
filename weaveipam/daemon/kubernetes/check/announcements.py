"""
Finds the Services that have an address, but that no node announces.

The daemon uses its own election result, so the finding depends on neither the controller nor
`weaveipam routes`.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaveipam.client.responses import Announcement
from weaveipam.core.protocol.symptoms import FINDINGS_MAX, SERVICE_UNANNOUNCED
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.findings import Finding
from weaveipam.daemon.kubernetes.check.services import ENABLE, list_load_balancers
from weaveipam.daemon.kubernetes.services.outages import AnnouncementState
from weaveipam.kube.client import Client, Object
from weaveipam.kube.service_status import announced_by, is_announced

_CLEAR = (
    "If you disabled Services on purpose, delete these Services, or clear the status of each: "
    """`kubectl -n NAMESPACE patch service NAME --subresource status --type merge """
    """-p '{"status":{"loadBalancer":null}}'`."""
)


async def announcement_findings(client: Client, announcing: AnnouncementState) -> list[Finding]:
    """Returns the findings about Services that no node announces. API client errors propagate."""
    if announcing.is_forbidden:
        return await _unwatched_findings(client)
    return _outage_findings(announcing.outages)


def _outage_findings(outages: Sequence[Announcement]) -> list[Finding]:
    """Returns one finding for each reason, starting with the reason that affects the most Services."""
    by_reason: dict[str, set[str]] = {}
    for entry in outages:
        by_reason.setdefault(entry["why"], set()).update(entry["services"])
    groups = sorted(by_reason.items(), key=lambda group: len(group[1]), reverse=True)
    if rest := {name for _, names in groups[FINDINGS_MAX:] for name in names}:
        groups[FINDINGS_MAX:] = [("there are various reasons", rest)]
    cure = "Run `weaveipam announcements` to see each address."
    return [_finding(sorted(names), why, cure) for why, names in groups]


async def _unwatched_findings(client: Client) -> list[Finding]:
    """
    Returns the finding for a daemon that lacks permission to watch Services, and so runs no election.

    The Services are listed from the API server instead. API client errors propagate.
    """

    def keep(item: Object) -> Object:
        if not is_announced(item) or all(entry.mode == "none" for entry in announced_by(item)):
            return {}
        return {"name": f"{item['metadata']['namespace']}/{item['metadata']['name']}"}

    names = sorted(item["name"] for item in await list_load_balancers(client, keep))
    why = "the daemons have no permission to watch Services"
    return [_finding(names, why, f"{ENABLE} {_CLEAR}")] if names else []


def _finding(names: Sequence[str], why: str, cure: str) -> Finding:
    cause = f"No node announces {'Services' if names[1:] else 'Service'} {listed(names)}: {why}."
    return Finding(SERVICE_UNANNOUNCED, cure, cause, services=tuple(names))
