"""Describes which NetworkPolicies isolate a pod, as the pod's node enforces them."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.network import Depth, PodIsolation
from weaveipam.core.protocol.requests.pools import PoolPage
from weaveipam.core.protocol.requests.remote import AskMembers, GetReport, MemberReport
from weaveipam.daemon.check.network import inspect_members, new_inspection
from weaveipam.daemon.kubernetes.policies.model import DIRECTIONS
from weaveipam.daemon.queries.describe.report import Report


async def describe_isolation(report: Report, name: str, node: str) -> None:
    """Adds a fact for each direction, unless the node enforces no policies or does not respond."""
    query = GetReport(inspection=replace(new_inspection(Depth.LAST), pod=name), page=PoolPage("", 1))
    wait_s = report.holders.wait_s
    replies = await inspect_members(report.ask, AskMembers(query, (node,), wait_s), wait_s)
    for member in () if isinstance(replies, Refusal) else replies.responses:
        reply = member.response
        if isinstance(reply, MemberReport) and reply.network and reply.network.isolation is not None:
            for direction in DIRECTIONS:
                matching = [it for it in reply.network.isolation if it.direction == direction]
                text = _explain(report, matching, is_current=not reply.inspecting)
                report.say(direction.capitalize(), text)


def _explain(report: Report, sandboxes: Sequence[PodIsolation], *, is_current: bool) -> str:
    if not sandboxes:
        return "not isolated" if is_current else "unknown, because the node has not responded in time"
    newest = sandboxes[-1]
    policies = report.join(newest.policies)
    if newest.policy_count > len(newest.policies):
        policies = f"{newest.policy_count} policies, including {', '.join(report.shorten(newest.policies))}"
    if newest.dropped is None or not is_current:
        return f"isolated by {policies}; the number of dropped packets is unknown"
    return (
        f"isolated by {policies}; {newest.dropped:,} {'packet' if newest.dropped == 1 else 'packets'} dropped"
    )
