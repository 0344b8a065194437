"""Describes a pool: what it serves, its settings, its usage and its addresses."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence

from ring.address import Family, Range, format_range
from weaveipam.client import responses
from weaveipam.client.cluster_problems import ClusterProblem, Wait
from weaveipam.config.pool_definition import range_tables
from weaveipam.config.pool_printer import pool_table
from weaveipam.core.access import describe_access
from weaveipam.core.protocol.keys import User
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.remote import GetReport
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, Pool
from weaveipam.core.protocol.wording import short_count
from weaveipam.daemon.kubernetes.check.services import CONTROLLER_DOWN
from weaveipam.daemon.queries.describe.relevance import Concerns
from weaveipam.daemon.queries.describe.report import Report, new_row, pool_with
from weaveipam.daemon.queries.reports import read_usage

LISTED_MAX = 2000
"""The most addresses that are fetched at once to show the first. More are fetched in windows."""
_MODES = {
    "layer2": "Services, on layer 2",
    "local": "Services, on layer 2, with each address on an interface (local)",
    "bgp": "Services, with BGP through FRR-K8s",
    "remote": "Services, with each address on all nodes for a routing daemon (remote)",
    "none": "Services, which another program announces",
}
_GENERATED = {
    "services": "Services",
    "claims": "the claims of machines",
    "network-plan": "the claims of a network instance",
}
_DESCRIBED = {"name", "ranges", "services", "manual"}
"""The settings that other facts describe."""


async def describe_pool(report: Report, pool: Pool) -> None:
    """Describes one of the cluster's pools."""
    holders = report.holders
    report.say("Serves", _serves(pool))
    if origin := (await report.sources.find_origins([pool])).get(pool.name):
        report.say("Defined by", origin.defined_by)
    report.say("Ranges", report.join([format_range(part.family, part.range) for part in pool.ranges]))
    for key, values in _settings(pool).items():
        report.say(key, report.join(values))
    report.say("Access", _access(pool))
    reports = await holders.ask(GetReport(pools=(pool.name,)))
    usage = await read_usage(report.sources, reports, holders.wait_s, (pool.name,))
    for counts in usage:
        report.say(f"IPv{counts['family']} usage" if usage[1:] else "Usage", _usage(counts))
    served = await holders.election.served() if holders.election and pool.holds_services else {}
    served = {address: entry for address, entry in served.items() if pool_with([pool], address)}
    rows = await report.rows(await _first_allocations(report, pool, usage), served)
    checked = await report.check_cluster(None if pool.holds_services else (), only_pools=(pool.name,))
    services = {name for entry in served.values() for name in entry.services}
    waits = [it for it in checked.waits if it.service not in services and _is_waiting_for(pool, it)]
    pending = [new_row(None, [User("service", it.service)], it.why) for it in sorted(waits)]
    report.addresses = [*pending, *(row for row in rows if row["pool"] == pool.name)]
    concerns = Concerns([pool.name], services.union(it.service for it in waits))
    report.findings += [it for it in checked.problems if concerns.include(it) or _is_inside(pool, it)]


def _is_waiting_for(pool: Pool, wait: Wait) -> bool:
    return pool.name in wait.pools or any(pool_with([pool], address) for address in wait.addresses)


def _is_inside(pool: Pool, problem: ClusterProblem) -> bool:
    """Returns whether a finding concerns an address of a pool, or keeps the pool from serving any Service."""
    if problem.kind == CONTROLLER_DOWN:
        return pool.holds_services
    return any(pool_with([pool], address) for address in (problem.subject, *problem.addresses))


def _serves(pool: Pool) -> str:
    if pool.services:
        return _MODES.get(pool.services, f"Services, in the mode {pool.services}")
    if pool.is_derived:
        return "the secondary interfaces of pods"
    return _GENERATED.get(pool.label(MANAGED_BY_LABEL), "pods, containers and API clients")


def _settings(pool: Pool) -> dict[str, list[str]]:
    """Returns the values of the remaining settings that are not defaults, with those of all ranges."""
    table = pool_table(pool)
    settings: dict[str, list[str]] = {}
    for part in (table, *range_tables(table["ranges"])):
        for key, value in part.items():
            if key not in _DESCRIBED and key != "range":
                settings.setdefault(key, []).extend(_texts(value) or ["none"])
    return {key: [*dict.fromkeys(values)] for key, values in settings.items()}


def _texts(value: object) -> list[str]:
    """Formats the value of a setting as a list of texts."""
    if isinstance(value, Mapping):
        return [f"{key}={' '.join(_texts(item))}" for key, item in value.items()]
    if isinstance(value, list):
        return [" ".join(_texts(item)) for item in value]
    return [value if isinstance(value, str) else json.dumps(value)]


def _access(pool: Pool) -> str:
    if pool.is_derived or (pool.label(MANAGED_BY_LABEL) in _GENERATED and not pool.services):
        return "any client whose range is in it"
    return describe_access(pool)


def _usage(counts: responses.ClusterPool) -> str:
    extra = {
        "cooling down": counts["cooling"],
        "reserved": counts["set_apart"],
        "unreachable": counts["unreachable"],
    }
    figures = {"used": counts["used"], "free": counts["free"]} | {k: n for k, n in extra.items() if n}
    text = ", ".join(f"{short_count(count)} {name}" for name, count in figures.items())
    return f"at least {text}" if counts["unreachable"] else text


async def _first_allocations(
    report: Report, pool: Pool, usage: Sequence[responses.ClusterPool]
) -> list[responses.Allocation]:
    """Returns the allocations of a pool's lowest addresses. There is at least one more than is shown."""
    allocations: list[responses.Allocation] = []
    for counts in usage:
        family = Family(counts["family"])
        ranges = [part.range for part in pool.ranges if part.family is family]
        start, stop = ranges[0].start, ranges[-1].stop
        size = stop - start if counts["used"] <= LISTED_MAX else 64
        while start < stop and len(allocations) <= report.rows_max:
            window = Range(start, min(start + size, stop))
            query = GetAllocations(pool.name, pool.network, within=(family, window))
            listed = await report.holders.listing(query, limit=LISTED_MAX + 1)
            if len(listed) > LISTED_MAX and size > 1:  # the list is in key order, so it may lack the lowest
                size //= 2
                continue
            allocations += listed
            start, size = window.stop, size if 2 * len(listed) > LISTED_MAX else 2 * size
    return allocations
