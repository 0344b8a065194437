"""Describes one address: who uses it, who did before, and which rule keeps it from being allocated."""

from __future__ import annotations

from ring.address import Family, Range, format_address, meeting
from ring.ring import Peer
from weaveipam.config.range_drafts import written_of
from weaveipam.core.protocol.holds import held_in
from weaveipam.core.protocol.name_pools import is_automatic
from weaveipam.core.protocol.requests.allocation import GetAllocations, Lookup, LookupResult
from weaveipam.core.protocol.requests.history import GetHistory
from weaveipam.core.protocol.requests.pools import GetPools, PoolList, PoolUse
from weaveipam.core.protocol.values import DEFAULT_NETWORK, PoolRange
from weaveipam.daemon.queries.describe.report import Report, contains
from weaveipam.daemon.queries.describe.users import explain_outage
from weaveipam.daemon.queries.refusals import expect_response


async def describe_address(report: Report, family: Family, address: int) -> None:
    """Describes an address in every network that has it."""
    text, holders, election = format_address(family, address), report.holders, report.holders.election
    places = await _find_pools(report, family, address)
    networks = [use.pool.network for use, _, _ in places]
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
    for use, part, _ in places:
        is_obvious = len(places) == 1 and use.pool.network == DEFAULT_NETWORK
        where = "" if is_obvious else f" (network {use.pool.network})"
        users = [
            it["name"] for row in report.addresses if row["pool"] == use.pool.name for it in row["users"]
        ]
        if not users or len(places) > 1:
            report.say("Pool", use.pool.name + where)
            report.say(
                "Used by", (report.join(users) or ("unknown" if holders.unanswered else "nothing")) + where
            )
        rule = _rule(use, part, address) or (f"It is {role}." if role and use.pool.holds_services else "")
        if rule and not users:
            report.say("Rule", rule + where)
    if not places and not report.addresses:
        report.say("Rule", f"No pool contains it. It is {role}." if role else "No pool contains it.")
    explain_outage(report)
    await report.add_earlier(GetHistory(address=(family, address)), networks=networks)
    # The owner of an address is the one to notice that it is in use twice.
    await report.add_findings_of_nodes(text, *(owner.name for *_, owner in places if owner), audits=True)


async def _find_pools(
    report: Report, family: Family, address: int
) -> list[tuple[PoolUse, PoolRange, Peer | None]]:
    """Returns the innermost pool with an address, its range and its owner, in each network that has it."""
    places = []
    for use in (await expect_response(report.ask, GetPools(), PoolList)).pools:
        if (part := use.pool.range_with(family, address)) and not is_automatic(use.pool):
            result = await report.ask(Lookup(address=(family, address), network=use.pool.network))
            if isinstance(result, LookupResult) and result.pool == use.pool.name:
                places.append((use, part, result.owner))
    return places


def _rule(use: PoolUse, part: PoolRange, address: int) -> str:
    """Returns the rule that keeps an unused address from being allocated automatically, or ""."""
    pool, place, written = use.pool, Range(address, address + 1), written_of(part)
    names = [it.name for it in pool.preallocations if (it.family, it.address) == (part.family, address)]
    is_node_gateway = any(size.gateway for size in pool.per_node if size.family is part.family) and any(
        block.family is part.family and address == block.range.start + 1 for block in use.blocks
    )
    rules = (
        (address == part.gateway, "It is the pool's gateway."),
        (meeting(written.exclude, place), "The pool's setting exclude lists it."),
        (meeting(part.beyond_limit, place), f"It is beyond the pool's limit of {pool.limit} addresses."),
        (meeting(part.excluded, place), "It is a network, broadcast or anycast address (setting set_aside)."),
        (is_node_gateway, "It is the gateway of a node's block."),
        (names, f"The pool preallocates it for {''.join(names)}."),
        (held_in(part, place), "It is on hold until a backup has been restored."),
        (
            meeting(part.reserved, place),
            "The pool's setting reserve, or a WeaveReservation, keeps it for clients that request it.",
        ),
        (pool.disabled, "The pool is disabled."),
    )
    return next((rule for applies, rule in rules if applies), "")
