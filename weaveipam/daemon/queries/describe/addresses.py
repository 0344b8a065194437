"""Describes one address: its current and previous users, and the rule that prevents its allocation."""

from __future__ import annotations

from ring.address import Family, Range, format_address, meeting
from weaveipam.config.range_drafts import written_of
from weaveipam.core.protocol.holds import held_in
from weaveipam.core.protocol.kept_out import kept_out
from weaveipam.core.protocol.name_pools import is_automatic
from weaveipam.core.protocol.requests.allocation import GetAllocations, Lookup, LookupResult
from weaveipam.core.protocol.requests.history import GetHistory
from weaveipam.core.protocol.requests.pools import GetPools, PoolList, PoolUse
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool, PoolRange
from weaveipam.daemon.queries.describe.relevance import Concerns
from weaveipam.daemon.queries.describe.report import Report, contains
from weaveipam.daemon.queries.describe.users import explain_serving
from weaveipam.daemon.queries.refusals import expect_response

_ON_HOLD = "It is on hold until a backup has been restored."
_RESERVED = "The pool's setting reserve, or a WeaveReservation, keeps it for clients that request it."


async def describe_address(report: Report, family: Family, address: int) -> None:
    """Describes an address in every network that has it."""
    text, holders, election = format_address(family, address), report.holders, report.holders.election
    places = await _find_pools(report, family, address)
    networks = [use.pool.network for use, _ in places]
    allocations = [
        allocation
        for network in networks
        for allocation in await holders.listing(GetAllocations(network=network, address=(family, address)))
    ]
    served = await election.served([text]) if election else {}
    rows = await report.rows(allocations, served)
    # An allocation can have other addresses too.
    report.addresses = [row for row in rows if contains(row["address"] or "", (family, address))]
    role = await election.role_of(text) if election else ""
    for use, part in places:
        is_obvious = len(places) == 1 and use.pool.network == DEFAULT_NETWORK
        where = "" if is_obvious else f" (network {use.pool.network})"
        users = [
            it["name"] for row in report.addresses if row["pool"] == use.pool.name for it in row["users"]
        ]
        if not users or len(places) > 1:
            report.say("Pool", use.pool.name + where)
            used_by = report.join(users) or await _find_other_users(report, use.pool, (family, address))
            report.say("Used by", used_by + where)
        rule = _rule(use, part, address) or (f"It is {role}." if role and use.pool.holds_services else "")
        if rule and not users:
            report.say("Rule", rule + where)
    if not places and not report.addresses:
        report.say("Rule", f"No pool contains it. It is {role}." if role else "No pool contains it.")
    if served:
        name = next(iter(served.values())).services[0]
        service = await report.read_kubernetes(lambda reader: reader.read_service(name))
        await explain_serving(report, served, name, service)
    else:
        silent = {member["name"] for member in holders.unanswered}
        await report.add_findings(Concerns(addresses=[text], hosts=silent))
    await report.add_earlier(GetHistory(address=(family, address)), networks=networks)


async def _find_other_users(report: Report, pool: Pool, address: tuple[Family, int]) -> str:
    """Says what uses an address for which no member has reported an allocation."""
    users = None
    if pool.network == DEFAULT_NETWORK:
        users = await report.read_kubernetes(
            lambda it: it.find_users(address, of_services=pool.holds_services)
        )
    if not users:
        return "unknown" if report.holders.unanswered else "nothing"
    names = report.join([f"{user.kind} {user.name}" for user in users])
    allocation = (
        "its allocation is unknown" if report.holders.unanswered else "weaveipam has not allocated it"
    )
    return f"{names} according to Kubernetes, but {allocation}"


async def _find_pools(report: Report, family: Family, address: int) -> list[tuple[PoolUse, PoolRange]]:
    """Returns the innermost pool with an address, and its range, in each network that has it."""
    places = []
    query = GetPools((), containing=(family, address))
    for use in (await expect_response(report.ask, query, PoolList)).pools:
        if (part := use.pool.range_with(family, address)) and not is_automatic(use.pool):
            result = await report.ask(Lookup(address=(family, address), network=use.pool.network))
            if isinstance(result, LookupResult) and result.pool == use.pool.name:
                places.append((use, part))
    return places


def _rule(use: PoolUse, part: PoolRange, address: int) -> str:
    """Returns the rule that keeps an unused address from being allocated automatically, or ""."""
    pool, place = use.pool, Range(address, address + 1)
    kept = kept_out(pool, part.family, [part])
    if meeting(kept.gateways, place):
        return "It is the pool's gateway."
    if meeting(kept.excluded, place):
        return _why_excluded(pool, part, place)
    if meeting(kept.preallocated, place):
        names = (it.name for it in pool.preallocations if (it.family, it.address) == (part.family, address))
        return f"The pool preallocates it for {next(names)}."
    if meeting(kept.reserved, place):
        return _ON_HOLD if held_in(part, place) else _RESERVED
    has_gateways = any(size.gateway for size in pool.per_node if size.family is part.family)
    if has_gateways and any(it.family is part.family and address == it.range.start + 1 for it in use.blocks):
        return "It is the gateway of a node's block."
    return "The pool is disabled." if pool.disabled else ""


def _why_excluded(pool: Pool, part: PoolRange, place: Range) -> str:
    if meeting(written_of(part).exclude, place):
        return "The pool's setting exclude lists it."
    if meeting(part.beyond_limit, place):
        return f"It is beyond the pool's limit of {pool.limit} addresses."
    return "It is a network, broadcast or anycast address (setting set_aside)."
