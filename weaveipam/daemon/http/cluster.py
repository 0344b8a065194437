"""
The `/v1/cluster` routes, which let a client query the whole cluster through any daemon.

The daemon forwards each query to the other members and merges their responses. Members that did not respond
are listed in the result's `unanswered` field, because the result may be incomplete without them.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from aiohttp import web

from ring.address import Family, format_address
from ring.ring import Peer
from weaveipam.client import responses
from weaveipam.client.cluster_problems import ClusterProblem, combine, problem_document, restart_suspects
from weaveipam.core.protocol.keys import workload_name
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, LookupResult
from weaveipam.core.protocol.requests.history import CONTAINER_LABEL, ENDED_MAX, FOREVER, GetHistory, History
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
    GetMembers,
    GetStatus,
    MemberList,
    Status,
)
from weaveipam.core.protocol.values import MemberState
from weaveipam.daemon.check.network import inspect_members, new_inspection
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.check import FINDINGS
from weaveipam.daemon.http.documents import (
    allocation_document,
    finding_document,
    identity,
    incarnation_of,
    time_text,
)
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.history import find_gaps, parse_logged_address, why_empty
from weaveipam.daemon.http.member_queries import PAGE, MemberQueries, allocation_documents, unanswered_members
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.pool_origins import find_origins
from weaveipam.daemon.http.replies import (
    as_json,
    expect_response,
    long_reply,
    released_reply,
    reply,
)
from weaveipam.daemon.http.service_usage import read_service_usage
from weaveipam.daemon.paging import yield_to_clients


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the routes under `/v1/cluster` that this module implements."""
    handlers = _Handlers(ask, MemberQueries(ask))
    return routes_of(
        look_up_in_cluster=handlers.lookup,
        get_history=handlers.history,
        list_cluster_allocations=handlers.allocations,
        list_cluster_pools=handlers.pools,
        check_cluster=handlers.check,
        audit_cluster=handlers.audit,
        probe_cluster=handlers.probe,
        release_address_at_member=handlers.release,
        release_at_member=handlers.release,
    )


@dataclass(frozen=True, slots=True)
class _Handlers:
    ask: Ask
    members: MemberQueries

    async def lookup(self, request: web.Request, params: Fields) -> web.Response:
        """Looks up an address, a key, a pod or a container on all members that may have it."""
        lookup_request = schema.lookup_request(request.match_info["subject"], params.get("network"))
        local = await self.ask(lookup_request)
        if lookup_request.address is not None:
            query = GetAllocations(address=lookup_request.address, network=lookup_request.network)
            if not isinstance(local, LookupResult):
                return await reply(local)  # the address is in no pool
        else:
            query = GetAllocations(key=lookup_request.key, network=params.get("network"))
            if not isinstance(local, LookupResult):
                local = LookupResult(None, None, None)
        finding = finding_document(local, datetime.now(UTC))
        replies = await self.members.ask_members(AskMembers(query, wait_s=params["wait"]))
        allocations = [
            document for response in replies.responses for document in allocation_documents(response)
        ]
        unanswered = unanswered_members(replies)
        if not allocations and query.key is not None and "/" not in query.key:
            allocations, silent = await self._find_containers(query, replies, params["wait"])
            unanswered += silent
        return as_json(responses.ClusterFinding(**finding, found=allocations, unanswered=unanswered))

    async def _find_containers(
        self, query: GetAllocations, replies: MemberResponses, wait_s: float
    ) -> tuple[list[responses.Allocation], list[responses.SilentMember]]:
        """
        Returns the allocations of the containers named `query.key`, and the members that did not respond.

        Only the members that have served `query` in `replies` are asked, so that none is waited for twice.
        """
        names = tuple(each.peer.name for each in replies.responses if isinstance(each.response, Allocations))
        if not names:
            return [], []
        queries = (
            GetAllocations(network=query.network, labels=((label, query.key or ""),))
            for label in ("pod", CONTAINER_LABEL)
        )
        results = await asyncio.gather(
            *(self.members.ask_members(AskMembers(q, names, wait_s)) for q in queries)
        )
        found = {
            (document["node"], document["network"], document["key"]): document
            for result in results
            for response in result.responses
            for document in allocation_documents(response)
            if workload_name(document["key"], document["labels"]) == query.key
        }
        silent = {member["name"]: member for result in results for member in unanswered_members(result)}
        return list(found.values()), list(silent.values())

    async def history(self, request: web.Request, params: Fields) -> web.Response:
        """Responds with the merged allocation history of all members."""
        text = request.match_info["subject"]
        key, address = schema.lookup_request(text, None).key, parse_logged_address(text)
        end = next((params[name] for name in ("until", "at") if name in params), FOREVER)
        start, end = sorted((params["at"] or 0, end))
        # A subject such as 10.32.0.9:443 could be an address or a key. A key takes precedence.
        queries = [GetHistory(key, None, start, end)] if key else []
        queries += [GetHistory(None, address, start, end)] if address else []
        names = (
            ((await expect_response(self.ask, GetStatus(()), Status)).peer.name,) if params["local"] else ()
        )
        results = await asyncio.gather(
            *(self.members.ask_members(AskMembers(q, names, params["wait"])) for q in queries)
        )
        members = None if names else await expect_response(self.ask, GetMembers(), MemberList)
        for query, replies in zip(queries, results, strict=True):
            document = _history_document(query, replies, members)
            if document["entries"]:
                return as_json(document)
        pools = [use.pool for use in (await expect_response(self.ask, GetPools(), PoolList)).pools]
        document["why_empty"] = why_empty(queries[-1], pools, has_gaps=bool(document["gaps"]))
        return as_json(document)

    async def release(self, request: web.Request, params: Fields) -> web.Response:
        """Releases an allocation on one member, by key or by address."""
        node = params["node"]
        release_request = schema.release_request(
            request.match_info.get("key"), params.get("address"), params.get("network")
        )
        replies = await self.members.ask_members(AskMembers(release_request, (node,), params["wait"]))
        return await released_reply(request, released_document(replies))

    async def allocations(self, request: web.Request, params: Fields) -> web.StreamResponse:
        """Streams the allocations of all members to the client while it fetches them page by page."""
        query = replace(schema.list_request(params.values), limit=PAGE)
        if query.pool is not None:
            await expect_response(self.ask, replace(query, limit=1), Allocations)  # rejects an unknown pool
        peers, unanswered = await self.members.choose_peers(params["node"], everywhere="range" not in params)
        pages = self.members.fetch_pages(peers, query, params["wait"])
        # Fetch the first page before the response starts, so that an unknown member can still be rejected.
        replies: MemberResponses | None = await anext(pages)
        response = web.StreamResponse(headers={"Content-Type": "application/json; charset=utf-8"})
        await response.prepare(request)
        await response.write(b'{"allocations": [')
        separator = b""
        while replies is not None:
            unanswered += unanswered_members(replies)
            page = [document for member in replies.responses for document in allocation_documents(member)]
            if search := params["search"]:
                page = [document for document in page if _matches_search(document, search.casefold())]
            if page:
                # Strip the page's brackets, because all pages form one JSON array.
                await response.write(separator + json.dumps(page, sort_keys=True).encode()[1:-1])
                separator = b", "
            await yield_to_clients()
            replies = await anext(pages, None)
        await response.write(f'], "unanswered": {json.dumps(unanswered, sort_keys=True)}}}'.encode())
        await response.write_eof()
        return response

    async def pools(self, request: web.Request, params: Fields) -> web.Response:
        """Responds with the usage of each pool, for the whole cluster and for each member."""
        local = await expect_response(self.ask, GetReport(all_pools=True), MemberReport)
        replies = await self.members.ask_members(AskMembers(GetReport(), wait_s=params["wait"]))
        owners = await _counts_by_pool(replies)
        services = await read_service_usage(request.app, self.ask, replies, params["wait"])
        return long_reply(
            local.counts,
            lambda chunk: [
                services.complete(_pool_document(count, owners.get((count.pool, count.family), [])))
                for count in chunk
            ],
            responses.ClusterPools(pools=[], unanswered=unanswered_members(replies)),
        )

    async def check(self, request: web.Request, params: Fields) -> web.Response:
        """Responds with each member's state and problems, after a new inspection unless `cached` is set."""
        inspection = Inspection() if params["cached"] else new_inspection(Depth.HOST)
        return await self._inspect_cluster(inspection, params["wait"], request)

    async def probe(self, request: web.Request, params: Fields) -> web.Response:
        """Responds like `check`, after each member has probed several other members of its own choice."""
        return await self._inspect_cluster(new_inspection(Depth.PACKETS), params["wait"], request)

    async def audit(self, request: web.Request, params: Fields) -> web.Response:
        """Compares the allocations of all members with the addresses that Kubernetes reports."""

        async def read(query: GetAllocations) -> AsyncIterator[MemberResponses]:
            peers: list[Peer] = []
            if query.address is None:  # for an address, `fetch_pages` queries its owner instead
                # Without a query, no member is contacted, so all of them are listed as `silent`.
                members = (await self.members.ask_members(AskMembers(None))).silent
                peers = [member.peer for member in members if member.state <= MemberState.SUSPECT]
                yield MemberResponses(
                    (), tuple(member for member in members if member.state > MemberState.SUSPECT)
                )
            async for page in self.members.fetch_pages(peers, replace(query, limit=PAGE), params["wait"]):
                yield page

        findings = await request.app[FINDINGS].cluster.audit(read)
        return as_json([*map(_finding_to_json, findings)])

    async def _inspect_cluster(
        self, inspection: Inspection, wait_s: float, request: web.Request
    ) -> web.Response:
        query = GetReport(check=True, inspection=inspection)
        replies, findings = await asyncio.gather(
            inspect_members(self.ask, AskMembers(query, wait_s=wait_s)),
            request.app[FINDINGS].scan(cached=inspection.depth is Depth.LAST),
        )
        if isinstance(replies, Refusal):
            return await reply(replies)
        has_probes = inspection.depth is Depth.PACKETS
        members = [
            _report_document(response.peer, report, has_probes=has_probes)
            for response in replies.responses
            if isinstance(report := response.response, MemberReport)
        ]
        document = responses.ClusterCheck(
            members=members,
            unanswered=unanswered_members(replies),
            findings=[*map(_finding_to_json, findings)],
        )
        if suspects := restart_suspects(document):
            document["restarting"] = sorted(await request.app[FINDINGS].cluster.find_restarting(suspects))
        me = (await expect_response(self.ask, GetStatus(()), Status)).peer
        services = await read_service_usage(request.app, self.ask, replies, wait_s)
        full = [*map(services.complete, await self._pools_without_free_addresses(replies))]
        listed = await expect_response(self.ask, GetPools(tuple({pool["name"] for pool in full})), PoolList)
        managed = {it.pool.name for it in listed.pools if it.pool.holds_services or it.pool.holds_machines}
        origins = await find_origins(request.app, [it.pool for it in listed.pools])
        remedies = {name: origin.how_to_grow for name, origin in origins.items()}
        problems = combine(document, me.name, full, managed, remedies)
        return as_json({**document, "problems": [problem.document() for problem in problems]})

    async def _pools_without_free_addresses(self, replies: MemberResponses) -> list[responses.ClusterPool]:
        local = await expect_response(self.ask, GetReport(all_pools=True), MemberReport)
        owners = await _counts_by_pool(replies)
        shares = ((total, owners.get((total.pool, total.family), [])) for total in local.counts)
        return [
            _pool_document(total, own) for total, own in shares if not any(count.free for _, count in own)
        ]


def released_document(replies: MemberResponses) -> responses.ClusterReleased:
    """Builds the response to a release request from the responses of the members."""
    released = [document for response in replies.responses for document in allocation_documents(response)]
    return {"released": released, "unanswered": unanswered_members(replies)}


def _matches_search(allocation: responses.Allocation, text: str) -> bool:
    """Returns whether case-folded `text` occurs in the key, an address, or the pod, Service or container."""
    labels = allocation["labels"]
    names = [f"{labels.get('namespace', '')}/{labels[kind]}" for kind in ("pod", "service") if kind in labels]
    names += [allocation["key"], labels.get("container", "")]
    names += [address["range"] for address in allocation["addresses"]]
    return any(text in name.casefold() for name in names)


def _history_document(
    query: GetHistory, replies: MemberResponses, members: MemberList | None
) -> responses.History:
    """
    Merges the members' histories into one list, newest first.

    Each member returns at most `ENDED_MAX` ended allocations. The merged list is truncated to the same
    number, because beyond that point, entries of some members could be missing.
    """
    histories = {
        member.peer: member.response for member in replies.responses if isinstance(member.response, History)
    }
    entries = [(entry, peer) for peer, history in histories.items() for entry in history.entries]
    entries.sort(key=lambda pair: (pair[0].until or FOREVER, pair[0].allocation.since), reverse=True)
    # Allocations that still exist do not count towards the limit.
    count = ENDED_MAX + sum(entry.until is None for entry, _ in entries)
    return {
        "entries": [
            {
                "allocation": allocation_document(entry.allocation, node=peer),
                "until": time_text(entry.until) if entry.until else None,
                "ended": entry.ending or None,
            }
            for entry, peer in entries[:count]
        ],
        "more": len(entries) > count or any(history.more for history in histories.values()),
        "members": [
            {**identity(peer), "since": time_text(history.since)} for peer, history in histories.items()
        ],
        "unanswered": unanswered_members(replies),
        "address": format_address(*query.address) if query.address else None,
        "gaps": find_gaps(query, replies, members),
        "why_empty": None,
    }


async def _counts_by_pool(replies: MemberResponses) -> dict[tuple[str, Family], list[tuple[Peer, PoolCount]]]:
    """Returns each member's share of each pool and family."""
    owners: dict[tuple[str, Family], list[tuple[Peer, PoolCount]]] = {}
    for response in replies.responses:
        if isinstance(response.response, MemberReport):
            for count in response.response.counts:
                owners.setdefault((count.pool, count.family), []).append((response.peer, count))
            await yield_to_clients()
    return owners


def _pool_document(total: PoolCount, owners: Sequence[tuple[Peer, PoolCount]]) -> responses.ClusterPool:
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


def _finding_to_json(finding: ClusterProblem) -> responses.KubernetesFinding:
    return {**finding.document(), "cure": finding.advice or "", "cause": finding.summary}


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
    if network is None:
        return "earlier-release", []
    if report.inspecting:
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
