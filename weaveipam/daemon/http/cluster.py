"""
The `/v1/cluster` routes, which let a client query the whole cluster through any daemon.

The daemon forwards each query to the other members and merges their responses. Members that did not respond
are listed in the result's `unanswered` field, because the result may be incomplete without them.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from aiohttp import web

from ring.address import format_address
from ring.ring import Peer
from weaveipam.client import responses
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, LookupResult
from weaveipam.core.protocol.requests.history import ENDED_MAX, FOREVER, GetHistory, History
from weaveipam.core.protocol.requests.network import Depth, Inspection
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.requests.remote import (
    AskMembers,
    GetReport,
    MemberReport,
    MemberResponses,
)
from weaveipam.core.protocol.requests.status import (
    GetMembers,
    GetStatus,
    MemberList,
    Status,
)
from weaveipam.core.protocol.search import text_filter
from weaveipam.core.protocol.values import MemberState
from weaveipam.daemon.check.network import new_inspection
from weaveipam.daemon.documents import (
    allocation_document,
    finding_document,
    identity,
    time_text,
)
from weaveipam.daemon.http import schema
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json, long_reply, reply, stream_list
from weaveipam.daemon.http.sources import FINDINGS, sources_of
from weaveipam.daemon.queries.describe.report import Report
from weaveipam.daemon.queries.describe.search import describe
from weaveipam.daemon.queries.history import find_gaps, parse_logged_address, why_empty
from weaveipam.daemon.queries.holders import Holders
from weaveipam.daemon.queries.members import PAGE, MemberQueries, allocation_documents, unanswered_members
from weaveipam.daemon.queries.refusals import expect_response
from weaveipam.daemon.queries.reports import (
    check_cluster,
    counts_by_pool,
    pool_document,
)
from weaveipam.daemon.queries.service_usage import read_service_usage


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the routes under `/v1/cluster` that this module implements."""
    handlers = _Handlers(ask, MemberQueries(ask))
    return routes_of(
        look_up_in_cluster=handlers.lookup,
        describe=handlers.describe,
        get_history=handlers.history,
        list_cluster_allocations=handlers.allocations,
        list_cluster_pools=handlers.pools,
        check_cluster=handlers.check,
        audit_cluster=handlers.audit,
        probe_cluster=handlers.probe,
    )


@dataclass(frozen=True, slots=True)
class _Handlers:
    ask: Ask
    members: MemberQueries

    async def lookup(self, request: web.Request, params: Fields) -> web.Response:
        """Looks up an address, a key or the name of a user on all members that may have it."""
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
        holders = Holders(sources_of(request, self.ask), params["wait"])
        found = await holders.listing(query)
        if not found and query.key is not None:
            found = await _find_by_name(holders, query.key, query.network)
        await holders.add_services(found)
        return as_json(responses.ClusterFinding(**finding, found=found, unanswered=holders.unanswered))

    async def describe(self, request: web.Request, params: Fields) -> web.Response:
        """Responds with the description of the thing that a name or an address refers to."""
        name, sources = request.match_info["name"], sources_of(request, self.ask)
        schema.lookup_request(name, None)  # rejects a name that is too long
        report = Report(sources, params["wait"], is_full=params["all"], is_cached=params["cached"])
        return as_json(await describe(report, name, params["kind"]))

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
        holders = Holders(sources_of(request, self.ask), params["wait"])
        for query, replies in zip(queries, results, strict=True):
            document = _history_document(query, holders.note(replies), members)
            if not names:
                await _add_services(holders, query, document["entries"])
            if document["entries"]:
                return as_json(document)
        listed = await expect_response(self.ask, GetPools((), containing=address), PoolList)
        pools = [use.pool for use in listed.pools]
        document["why_empty"] = why_empty(queries[-1], pools, has_gaps=bool(document["gaps"]))
        return as_json(document)

    async def allocations(self, request: web.Request, params: Fields) -> web.StreamResponse:
        """Streams the allocations of all members to the client while it fetches them page by page."""
        query = replace(schema.list_request(params.values), limit=PAGE, text=params["search"] or "")
        # COMPAT(0.13.0, running): its daemons ignore the text, and send all their allocations.
        keep = text_filter(query.text) if query.text else None
        if query.pool is not None:
            await expect_response(self.ask, replace(query, limit=1), Allocations)  # rejects an unknown pool
        peers, unanswered = await self.members.choose_peers(params["node"], everywhere="range" not in params)

        async def read_pages() -> AsyncIterator[list[responses.Allocation]]:
            async for replies in self.members.fetch_pages(peers, query, params["wait"]):
                unanswered.extend(unanswered_members(replies))
                yield [it for member in replies.responses for it in allocation_documents(member, keep)]

        def tail() -> str:
            return f', "unanswered": {json.dumps(unanswered, sort_keys=True)}}}'

        return await stream_list(request, read_pages(), '{"allocations": ', tail)

    async def pools(self, request: web.Request, params: Fields) -> web.Response:
        """Responds with the usage of each pool, for the whole cluster and for each member."""
        only = params["name"] and (params["name"],)
        local = await expect_response(self.ask, GetReport(all_pools=True, pools=only), MemberReport)
        replies = await self.members.ask_members(AskMembers(GetReport(pools=only), wait_s=params["wait"]))
        owners = await counts_by_pool(replies)
        services = await read_service_usage(sources_of(request, self.ask), replies, params["wait"])
        return long_reply(
            local.counts,
            lambda chunk: [
                services.complete(pool_document(count, owners.get((count.pool, count.family), [])))
                for count in chunk
            ],
            responses.ClusterPools(pools=[], unanswered=unanswered_members(replies)),
        )

    async def check(self, request: web.Request, params: Fields) -> web.Response:
        """Responds with each member's state and problems, after a new inspection unless `cached` is set."""
        inspection = Inspection() if params["cached"] else new_inspection(Depth.HOST)
        checked = await check_cluster(sources_of(request, self.ask), inspection, params["wait"])
        return as_json(checked.document)

    async def probe(self, request: web.Request, params: Fields) -> web.Response:
        """Responds like `check`, after each member has probed several other members of its own choice."""
        sources, inspection = sources_of(request, self.ask), new_inspection(Depth.PACKETS)
        return as_json((await check_cluster(sources, inspection, params["wait"])).document)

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
        return as_json([finding.document() for finding in findings])


async def _find_by_name(holders: Holders, name: str, network: str | None) -> list[responses.Allocation]:
    """Returns the allocations of a container, or those of the Service or claim `NAMESPACE/NAME`."""
    if "/" not in name:
        return await holders.named(name, ["container"], network)
    if name.count("/") > 1:
        return []
    found = await holders.of_service(name) or await holders.named(name, ["claim"], network)
    return [allocation for allocation in found if network in {None, allocation["network"]}]


async def _add_services(holders: Holders, query: GetHistory, entries: list[responses.HistoryEntry]) -> None:
    """Adds the address that the queried Service shares now, and names the Services of current entries."""
    current = [entry["allocation"] for entry in entries if entry["until"] is None]
    if query.user and holders.election:
        keys, end = {allocation["key"] for allocation in current}, time_text(min(query.end, int(time.time())))
        for allocation in await holders.at(await holders.election.addresses_of(query.user)):
            if allocation["key"] not in keys and (query.end == FOREVER or (allocation["since"] or "") <= end):
                entries.insert(0, {"allocation": allocation, "until": None, "ended": None})
                current.append(allocation)
    await holders.add_services(current)
    for allocation in current:
        allocation.pop("announced_by", None)  # the history does not record which node announced it when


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
