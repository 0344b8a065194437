"""
Finds the Services that have an address, but that no node announces.

The daemon uses its own election result, so the finding depends on neither the controller nor
`weaveipam routes`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.client.responses import Announcement
from weaveipam.core.protocol.findings import BGP_STATUS_UNKNOWN, FINDINGS_MAX, SERVICE_UNANNOUNCED, Reference
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes.check.controller import APPLY
from weaveipam.daemon.kubernetes.check.services import ENABLE, list_load_balancers
from weaveipam.daemon.kubernetes.services.outages import ROUTES_PROCESS, AnnouncementState
from weaveipam.daemon.kubernetes.services.permissions import BINDING
from weaveipam.kube.client import Client, Object
from weaveipam.kube.service_status import announced_by, is_announced

SERVICES_UNWATCHED = "services-unwatched"
_CLEAR = (
    "If you disabled Services on purpose, delete these Services, or clear the conditions of each: "
    """`kubectl -n NAMESPACE patch service NAME --subresource status --type merge """
    """-p '{"status":{"conditions":null}}'`."""
)


async def announcement_findings(client: Client, announcing: AnnouncementState) -> list[ClusterProblem]:
    """Returns the findings about Services that no node announces. API client errors propagate."""
    if announcing.is_disabled:
        return await _disabled_findings(client)
    findings = _outage_findings(announcing.outages)
    if announcing.unknown:
        findings.append(_unknown_finding(_services(announcing.unknown)))
    return [_denied_finding(), *findings] if announcing.is_denied else findings


def _unknown_finding(names: Sequence[str]) -> ClusterProblem:
    cause = (
        f"It is unknown whether any node advertises {'Services' if names[1:] else 'Service'} "
        f"{listed(names)}, because the daemon is down on every node that could."
    )
    cure = ("Run `weaveipam announcements` to see the nodes, and start their daemons.",)
    return ClusterProblem(BGP_STATUS_UNKNOWN, cause, steps=cure, services=tuple(names))


def _denied_finding() -> ClusterProblem:
    cause = (
        "The daemons have no permission to watch Services or EndpointSlices. Nodes keep announcing the "
        "addresses that they know, but miss new Services and changes of endpoints."
    )
    cure = (f"{APPLY}, to restore the ClusterRoleBinding {BINDING}.",)
    return ClusterProblem(SERVICES_UNWATCHED, cause, steps=cure)


def _outage_findings(outages: Sequence[Announcement]) -> list[ClusterProblem]:
    """Returns one finding for each reason, starting with the reason that affects the most Services."""
    by_reason: dict[str, list[Announcement]] = {}
    for entry in outages:
        by_reason.setdefault(entry["why"], []).append(entry)
    groups = sorted(by_reason.items(), key=lambda group: len(_services(group[1])), reverse=True)
    cure = ("Run `weaveipam announcements` to see each address.",)
    findings = [
        replace(_finding(_services(entries), why, cure, entries[0]["reason"]), causes=_causes(why, entries))
        for why, entries in groups[:FINDINGS_MAX]
    ]
    if rest := [entry for _, entries in groups[FINDINGS_MAX:] for entry in entries]:
        findings.append(_finding(_services(rest), "there are various reasons", cure))
    return findings


def _services(entries: Sequence[Announcement]) -> list[str]:
    return sorted({name for entry in entries for name in entry["services"]})


def _causes(why: str, entries: Sequence[Announcement]) -> tuple[Reference, ...]:
    """Returns the findings of `weaveipam routes` that would describe the same outage."""
    if why.startswith(ROUTES_PROCESS):
        return (Reference("routes-stopped"),)
    return tuple(Reference("address-not-announced", entry["address"]) for entry in entries)


async def _disabled_findings(client: Client) -> list[ClusterProblem]:
    """
    Returns the finding for Services that still have addresses, although the feature is disabled.

    The Services are listed from the API server instead. API client errors propagate.
    """

    def keep(item: Object) -> Object:
        if not is_announced(item) or all(entry.mode == "none" for entry in announced_by(item)):
            return {}
        return {"name": f"{item['metadata']['namespace']}/{item['metadata']['name']}"}

    names = sorted(item["name"] for item in await list_load_balancers(client, keep))
    why = "the daemons have no permission to watch Services"
    return [_finding(names, why, (ENABLE, _CLEAR))] if names else []


def _finding(names: Sequence[str], why: str, cure: tuple[str, ...], reason: str = "") -> ClusterProblem:
    verb = "can serve" if reason == "NoFitNode" else "announces"
    cause = f"No node {verb} {'Services' if names[1:] else 'Service'} {listed(names)}: {why}."
    return ClusterProblem(SERVICE_UNANNOUNCED, cause, steps=cure, services=tuple(names))
