"""Finds out what a name refers to, and returns its description."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from typing import TypeAlias

from ring.address import format_address
from weaveipam.client import responses
from weaveipam.client.documents import KIND_SPELLINGS, SUBJECT_KINDS
from weaveipam.client.silent_members import names_of
from weaveipam.config.pool_origin import pool_name_of_nad
from weaveipam.core.protocol.keys import User, user_of
from weaveipam.core.protocol.name_pools import is_automatic_name
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.history import ANY_NAMESPACE, GetHistory
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.requests.status import GetMembers, MemberList, MemberView
from weaveipam.core.protocol.search import text_filter
from weaveipam.core.protocol.values import Allocation
from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.daemon.queries.describe import users
from weaveipam.daemon.queries.describe.addresses import describe_address
from weaveipam.daemon.queries.describe.nodes import (
    add_node_state,
    describe_node,
    describe_removed_node,
    findings_of_node,
    has_node,
)
from weaveipam.daemon.queries.describe.pools import describe_pool
from weaveipam.daemon.queries.describe.report import Report
from weaveipam.daemon.queries.history import parse_logged_address
from weaveipam.daemon.queries.holders import USER_KINDS, is_named, user_in, user_named
from weaveipam.daemon.queries.refusals import NodeRefusalError, expect_response
from weaveipam.errors import RequestError

_Found: TypeAlias = dict[User, list[responses.Allocation]]
"""The things that match a name, each with its allocations if the search has read them."""
_WORKLOADS = ("service", "pod")
_ID_CHARACTERS_MIN = 8
_NEW_POOL = "A WeavePool that was just rejected appears only in `kubectl get weavepools -o wide`."
_NOT_A_RANGE = "This describes one address, not a range. For a pool, run `weaveipam describe pool NAME`."


async def describe(report: Report, text: str, kind: str | None) -> responses.Description:
    """Describes an address, or else what has the text as its name. Raises NodeRefusalError, RequestError."""
    if kind in (None, "address") and (address := parse_logged_address(text)):
        await describe_address(report, *address)
        if "/" in text and all(row["address"] != text for row in report.addresses):
            report.say("Note", _NOT_A_RANGE)
        return report.document(User("address", format_address(*address)))
    if kind == "address":
        raise RequestError(f"{text} is not an IP address")
    return await _describe_name(report, text, [kind] if kind else SUBJECT_KINDS)


async def _describe_name(report: Report, name: str, kinds: Collection[str]) -> responses.Description:
    """Describes the only thing with a name, or lists the matches. Raises NodeRefusalError without any."""
    found: _Found
    if len(kinds) == 1 and min(kinds) in _WORKLOADS and "/" in name:
        found, known = {User(min(kinds), name): []}, []  # this needs no search
    else:
        names = tuple({name, _pool_name(name)})
        known = await _pools_and_nodes(report, name, kinds, names)
        found = {it: [] for it in known if it.name in names} | await _find_users(report, name, kinds)
    if not found:
        known = await _pools_and_nodes(report, name, kinds, None)
        similar = await _find_similar(report, name, kinds, known)
        found = await _find_closest(report, name, kinds, similar)
        # kubectl's KIND/NAME comes last, because keys and namespaces can look like it.
        prefix, _, rest = name.partition("/")
        if not found and rest and len(kinds) > 1 and prefix in KIND_SPELLINGS:
            report.missing.clear()  # those notes were about the search for the whole text
            return await describe(report, rest, KIND_SPELLINGS[prefix])
        if not found and (subject := await _describe_from_findings(report, name, kinds)):
            return report.document(subject)
        if not found and similar:
            return report.document(None, sorted(similar))
    if len(found) > 1:
        return report.document(None, sorted(found))
    for subject, allocations in found.items():
        if await _describe_subject(report, subject, allocations):
            return report.document(subject)
    raise NodeRefusalError(Refusal(Reason.NOT_FOUND, _not_found(report, name, kinds, known)))


def _pool_name(name: str) -> str:
    """Returns the name of the pool that a name can refer to, which may be a NetworkAttachmentDefinition's."""
    namespace, is_nad, nad = name.partition("/")
    return pool_name_of_nad(namespace, nad) if is_nad else name


async def _describe_from_findings(report: Report, name: str, kinds: Collection[str]) -> User | None:
    """Describes a pool or a node that Kubernetes has but the cluster lacks. Returns it, if there is one."""
    if report.sources.workloads is None or {"pool", "node"}.isdisjoint(kinds):
        return None
    problems = (await report.check_cluster(())).problems
    if "pool" in kinds and (found := [it for it in problems if _pool_name(name) in it.pools]):
        report.say("State", "not created, so it serves no client")
        report.findings += found
        return User("pool", name)
    found = findings_of_node(name, problems) if "node" in kinds else []
    if found or ([*kinds] == ["node"] and await has_node(report, name)):
        report.say("Daemon", "not a member of the cluster")
        await add_node_state(report, name)
        report.findings += found
        return User("node", name)
    return None


async def _describe_subject(report: Report, subject: User, allocations: list[responses.Allocation]) -> bool:
    """Fills in the report, and returns whether the subject exists."""
    match subject.kind:
        case "service":
            return await users.describe_service(report, subject.name)
        case "pod":
            return await users.describe_pod(report, subject.name)
        case "pool":
            for use in (await expect_response(report.ask, GetPools((subject.name,)), PoolList)).pools:
                await describe_pool(report, use.pool)
                return True
            return False
        case "node":
            if member := (await _read_members(report))[subject.name]:
                await describe_node(report, member)
            else:
                await describe_removed_node(report, subject.name)
            return True
    return await users.describe_other(report, subject, allocations)


async def _read_members(report: Report) -> dict[str, MemberView | None]:
    """Returns the latest identity of each member by name, or None if the member was removed."""
    listed = await expect_response(report.ask, GetMembers(), MemberList)
    removed = dict.fromkeys(removal.peer.name for removal in listed.removed)
    return removed | {member.peer.name: member for member in listed.members if not member.removed}


async def _pools_and_nodes(
    report: Report, wanted: str, kinds: Collection[str], only_pools: tuple[str, ...] | None
) -> list[User]:
    known = []
    if "pool" in kinds:
        uses = (await expect_response(report.ask, GetPools(only_pools), PoolList)).pools
        known += [User("pool", use.pool.name) for use in uses if not is_automatic_name(use.pool.name)]
    if "node" in kinds:
        members = await _read_members(report)
        known += [User("node", name) for name, member in members.items() if member or name == wanted]
    return known


async def _find_users(report: Report, name: str, kinds: Collection[str]) -> _Found:
    """Returns the users with a name, which can lack its namespace, and their allocations."""
    searches = (
        report.read_kubernetes(lambda reader, kind=kind: reader.search(kind, name))  # type: ignore[misc] # a default
        for kind in _WORKLOADS
        if kind in kinds
    )
    allocations, listed = await asyncio.gather(report.holders.named(name, kinds), asyncio.gather(*searches))
    found: _Found = {it: [] for part in listed for it in part or ()}
    if "service" in kinds and (election := report.holders.election) and await election.addresses_of(name):
        found[User("service", name)] = []
    for allocation in allocations:
        if user := user_named(allocation, name, kinds):
            found.setdefault(user, []).append(allocation)
    return found


async def _find_similar(report: Report, text: str, kinds: Collection[str], known: Collection[User]) -> _Found:
    """
    Returns the things whose names, keys or addresses contain a text.

    A short text can match every allocation, so only those that have the text as a name are kept.
    """
    holders, contains_text = report.holders, text_filter(text)
    found: _Found = {}

    def note_user(allocation: Allocation) -> bool:
        """Adds the user of a matching allocation to `found`, and returns whether to keep the allocation."""
        user, searched = user_of(allocation.key, dict(allocation.labels)), allocation
        if len(text) < _ID_CHARACTERS_MIN and user.kind == "pod":  # a container's ID can match by chance
            searched = allocation._replace(key=user.name, labels=())
        if user.kind not in kinds or not contains_text(searched):
            return False
        found.setdefault(user, [])
        return allocation.name == text or is_named(user.name, text)

    if "service" in kinds and holders.election:
        services = {name for it in (await holders.election.served()).values() for name in it.services}
        known = [*known, *(User("service", name) for name in services)]
    if not set(USER_KINDS).isdisjoint(kinds):
        peers, unanswered = await holders.members.choose_peers(None, everywhere=True)
        holders.note_unanswered(unanswered)
        for allocation in await holders.listing(GetAllocations(text=text), peers, note_user):
            found[user_in(allocation)].append(allocation)
    return {it: [] for it in known if text.casefold() in it.name.casefold()} | found


async def _find_closest(report: Report, name: str, kinds: Collection[str], similar: _Found) -> _Found:
    """Returns the users of a sticky name, else the current and former users, else keys that end with it."""
    sticky = {user: held for user, held in similar.items() if any(it["name"] == name for it in held)}
    named = {user: held for user, held in similar.items() if is_named(user.name, name)}
    if sticky or set(USER_KINDS).isdisjoint(kinds):
        return sticky
    terms = [name] if "/" in name else [name, ANY_NAMESPACE + name]
    ended = [it for term in terms for _, it in await report.read_ended(GetHistory(term))]
    former: _Found = {user: [] for it in ended if (user := user_named(it, name, kinds))}
    return former | {user: held for user, held in named.items() if user.kind != "key"} or named


def _not_found(report: Report, name: str, kinds: Collection[str], known: Collection[User]) -> str:
    what = "nothing is" if len(kinds) > 1 else f"no {min(kinds).replace('service', 'Service')} is"
    detail = f"{what} named {name}.{did_you_mean(name, (it.name for it in known))}"
    if report.sources.workloads and [*kinds] == ["pool"]:
        detail += f" {_NEW_POOL}"
    if unanswered := report.holders.unanswered:
        detail += f" It may be unknown only because there is no response from {names_of(unanswered)}."
    return " ".join((detail, *dict.fromkeys(report.missing)))
