"""Combines the reports of all members into the usage of the pools and the problems of the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from itertools import chain
from typing import NamedTuple

from ring.address import Family
from ring.ring import Peer
from weaveipam.client import responses
from weaveipam.client.cluster_problems import (
    ClusterProblem,
    Wait,
    combine,
    problem_document,
    restart_suspects,
)
from weaveipam.core.protocol.findings import POOL_FULL, Problem
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.network import Depth, Inspection
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.requests.remote import (
    AskMembers,
    GetReport,
    MemberReport,
    MemberResponses,
    PoolCount,
)
from weaveipam.core.protocol.requests.status import (
    GetStatus,
    Status,
)
from weaveipam.daemon.check import held_for_vms, idle_names
from weaveipam.daemon.check.network import inspect_members
from weaveipam.daemon.documents import (
    identity,
    incarnation_of,
)
from weaveipam.daemon.paging import yield_to_clients
from weaveipam.daemon.queries.members import unanswered_members
from weaveipam.daemon.queries.refusals import NodeRefusalError, expect_response
from weaveipam.daemon.queries.service_usage import read_service_usage
from weaveipam.daemon.queries.sources import Sources


class Checked(NamedTuple):
    """The result of `check_cluster`."""

    document: responses.ClusterCheck
    problems: Sequence[ClusterProblem]
    """The `problems` of the document."""
    waits: Sequence[Wait]
    """Why Services have no address, even if another problem explains that."""


async def check_cluster(
    sources: Sources,
    inspection: Inspection,
    wait_s: float,
    *,
    rescans: bool = False,
    only_services: Collection[str] | None = None,
    only_pools: tuple[str, ...] | None = None,
) -> Checked:
    """
    Returns the state and the problems of all members. Raises NodeRefusalError.

    Without a new inspection, a recent scan of Kubernetes is sufficient unless `rescans` is set. With
    `only_services` or `only_pools`, the problems of other Services or pools may be missing.
    """
    ask, is_cached = sources.ask, inspection.depth is Depth.LAST and not rescans
    cluster = sources.findings.cluster
    query = GetReport(check=True, inspection=inspection, pools=only_pools)
    replies, scanned = await asyncio.gather(
        inspect_members(ask, AskMembers(query, wait_s=wait_s)),
        cluster.scan(cached=is_cached)
        if is_cached or only_services is None
        else cluster.scan_for(only_services),
    )
    if isinstance(replies, Refusal):
        raise NodeRefusalError(replies)
    if only_pools is not None and (causes := _suspected_full(replies, scanned)).difference(only_pools):
        # A full pool replaces the problems that it causes, so it must be counted too.
        only_pools = tuple(sorted(causes.union(only_pools)))
        replies = await expect_response(
            ask, AskMembers(replace(query, pools=only_pools), wait_s=wait_s), MemberResponses
        )
    has_probes = inspection.depth is Depth.PACKETS
    members = [
        _report_document(response.peer, report, has_probes=has_probes)
        for response in replies.responses
        if isinstance(report := response.response, MemberReport)
    ]
    document = responses.ClusterCheck(
        members=members,
        unanswered=unanswered_members(replies),
        findings=[finding.document() for finding in sources.findings.select(scanned)],
    )
    if suspects := restart_suspects(document):
        document["restarting"] = sorted(await cluster.find_restarting(suspects))
    me = (await expect_response(ask, GetStatus(()), Status)).peer
    full = await read_usage(sources, replies, wait_s, only_pools, only_full=True)
    listed = await expect_response(ask, GetPools(tuple({pool["name"] for pool in full})), PoolList)
    managed = {it.pool.name for it in listed.pools if it.pool.holds_services or it.pool.holds_machines}
    origins = await sources.find_origins([it.pool for it in listed.pools])
    remedies = {name: origin.how_to_grow for name, origin in origins.items()}
    problems = combine(document, me.name, full, managed, remedies)
    explained = await asyncio.gather(*(_name_holders(ask, problem) for problem in problems))
    document["problems"] = [problem.document() for problem in explained]
    return Checked(document, explained, [wait for finding in scanned for wait in finding.waits])


def _suspected_full(replies: MemberResponses, scanned: Iterable[Problem]) -> set[str]:
    """Returns the pools that would explain a problem if they were full."""
    reports = (it.response for it in replies.responses if isinstance(it.response, MemberReport))
    problems = chain(scanned, *(report.problems for report in reports))
    return {cause.subject for problem in problems for cause in problem.causes if cause.kind == POOL_FULL}


async def _name_holders(ask: Ask, problem: ClusterProblem) -> ClusterProblem:
    """Adds the idle names and the virtual machines that keep a pool full. Other problems are unchanged."""
    if problem.kind != POOL_FULL:
        return problem
    summary, steps = problem.summary, problem.steps
    if idle := await idle_names.describe_idle(ask, problem.subject):
        summary, steps = f"{summary} {idle}", (idle_names.ADVICE, "Otherwise, grow the pool.", *steps)
    if held := await held_for_vms.describe_held(ask, [GetAllocations(pool=problem.subject)]):
        steps += (held, *held_for_vms.ADVICE)
    return replace(problem, summary=summary, steps=steps)


async def read_usage(
    sources: Sources,
    reports: MemberResponses,
    wait_s: float,
    pools: tuple[str, ...] | None,
    *,
    only_full: bool = False,
) -> list[responses.ClusterPool]:
    """Returns the usage of some pools, or of all. `only_full` omits those in which an address is free."""
    local = await expect_response(sources.ask, GetReport(all_pools=True, pools=pools), MemberReport)
    owners = await counts_by_pool(reports)
    services = await read_service_usage(sources, reports, wait_s)
    shares = ((total, owners.get((total.pool, total.family), [])) for total in local.counts)
    wanted = ((total, own) for total, own in shares if not (only_full and any(it.free for _, it in own)))
    return [services.complete(pool_document(total, own)) for total, own in wanted]


async def counts_by_pool(replies: MemberResponses) -> dict[tuple[str, Family], list[tuple[Peer, PoolCount]]]:
    """Returns each member's share of each pool and family."""
    owners: dict[tuple[str, Family], list[tuple[Peer, PoolCount]]] = {}
    for response in replies.responses:
        if isinstance(response.response, MemberReport):
            for count in response.response.counts:
                owners.setdefault((count.pool, count.family), []).append((response.peer, count))
            await yield_to_clients()
    return owners


def pool_document(total: PoolCount, owners: Sequence[tuple[Peer, PoolCount]]) -> responses.ClusterPool:
    """Returns the usage of a pool in one family, in total and for each member that has responded."""
    owned = sum(count.owned for _, count in owners)
    used = sum(count.used for _, count in owners)
    cooling = sum(count.cooling for _, count in owners)
    free = sum(count.free for _, count in owners)
    nodes: list[responses.PoolShare] = [
        {
            **identity(peer),
            "owned": count.owned,
            "used": count.used,
            "cooling": count.cooling,
            "free": count.free,
            "refill_below": count.refill_below,
        }
        for peer, count in owners
    ]
    return {
        "name": total.pool,
        "family": int(total.family),
        "size": total.size,
        "reserved": total.reserved,
        "used": used,
        "cooling": cooling,
        "free": free,
        "set_apart": owned - used - cooling - free,
        "unreachable": max(0, total.size - owned),  # two members can both count addresses in transit
        "nodes": nodes,
    }


def _report_document(peer: Peer, report: MemberReport, *, has_probes: bool) -> responses.MemberReport:
    """Converts a member's report to a JSON document."""
    document: responses.MemberReport = {
        "name": peer.name,
        "incarnation": incarnation_of(peer),
        "version": report.version,
        "state": report.state,
        "why_not_ready": report.why_not_ready,
        "keys": list(report.keys),
        "options": dict(report.options),
        "routes": dict(report.network.settings) if report.network is not None else {},
        "problems": [*map(problem_document, report.problems)],
    }
    if has_probes:
        document["probing"], document["probes"] = _probe_results(report)
    return document


def _probe_results(report: MemberReport) -> tuple[str, list[responses.Probe]]:
    """Returns the status of a member's probing, and the result of each probe."""
    network = report.network
    if network is None or report.inspecting:
        return "unfinished", []
    probes: list[responses.Probe] = [
        {
            "to": probe.node,
            "family": int(probe.family),
            "size": probe.size_bytes,
            "small_ms": None if probe.small_us is None else probe.small_us / 1000,
            "full_ms": None if probe.full_us is None else probe.full_us / 1000,
            "skipped": probe.skipped,
        }
        for probe in network.probes
    ]
    return "done" if network.routes else "no-routes", probes
