"""Describes a pool: what it serves, its settings, its usage and its addresses."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence

from ring.address import Family, Range, format_range
from weaveipam.client import responses
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.config.pool_definition import range_tables
from weaveipam.config.pool_printer import pool_table
from weaveipam.core.access import BY_NAME_LABEL
from weaveipam.core.protocol.keys import User
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.remote import GetReport
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, Pool
from weaveipam.core.protocol.wording import short_count
from weaveipam.daemon.kubernetes.check.services import CONTROLLER_DOWN, PENDING
from weaveipam.daemon.queries.describe.report import ROWS_MAX, Report, mentions, new_row, pool_with, words_in
from weaveipam.daemon.queries.reports import read_usage

LISTED_MAX = 2000
"""The most addresses that are fetched at once to show the first. More are fetched in growing windows."""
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
_SELECTORS = {
    "node_selector": "nodes",
    "namespace_selector": "namespaces",
    "pod_selector": "pods",
    "service_selector": "Services",
}
_DESCRIBED = {"name", "ranges", "services", "manual", "restricted", *_SELECTORS}
"""The settings that other facts describe."""
_POOL_NAME = re.compile(r"\b[Pp]ool ([\w.-]*\w)")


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
    reports = await holders.ask(GetReport())
    usage = await read_usage(
        report.sources, reports, holders.wait_s, lambda total, _: total.pool == pool.name
    )
    for counts in usage:
        report.say(f"IPv{counts['family']} usage" if usage[1:] else "Usage", _usage(counts))
    served = await holders.election.served() if holders.election and pool.holds_services else {}
    served = {address: entry for address, entry in served.items() if pool_with([pool], address)}
    rows = await report.rows(await _first_allocations(report, pool, usage), served)
    check = await report.check_cluster()
    services = {name for entry in served.values() for name in entry.services}
    pending: list[responses.AddressUse] = []
    if pool.holds_services:
        pending += _pending_rows(pool, await report.service_pools(), check["findings"], services)
    report.addresses = [*pending, *(row for row in rows if row["pool"] == pool.name)]
    services.update(row["users"][0]["name"] for row in pending)
    report.findings += [
        problem
        for problem in map(ClusterProblem.of, check["problems"])
        if pool.name in (problem.subject, *_POOL_NAME.findall(problem.summary))
        or services.intersection(problem.services)
        or mentions(problem, served)
    ]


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
    """Returns who may use a pool, in the terms of `core.access`."""
    if pool.is_derived or (pool.label(MANAGED_BY_LABEL) in _GENERATED and not pool.services):
        anybody = "any client whose range is in it"
    else:
        anybody = "any Service" if pool.services else "any client"
        if not (pool.pods or pool.is_opt_in):
            anybody += " (pods only on request)"
    selected = " and ".join(
        f"{noun} with {selector}"
        for key, noun in _SELECTORS.items()
        # `BY_NAME_LABEL` stands for `manual`.
        if (selector := getattr(pool, key)) not in ("", BY_NAME_LABEL)
    )
    is_manual = (pool.manual and "range" not in anybody) or pool.service_selector == BY_NAME_LABEL
    if selected and pool.restricted:
        return f"only {selected} (restricted)" + (", on request (manual)" if is_manual else "")
    if pool.namespace_selector:
        anybody += f" in namespaces with {pool.namespace_selector}"
        if not (pool.node_selector or pool.pod_selector or pool.service_selector.replace(BY_NAME_LABEL, "")):
            selected = ""
    if is_manual:
        return f"{anybody}, but only on request (manual)"
    return f"{selected} automatically, and {anybody} on request" if selected else anybody


def _usage(counts: responses.ClusterPool) -> str:
    extra = {
        "cooling down": counts["cooling"],
        "reserved": counts["set_apart"],
        "unreachable": counts["unreachable"],
    }
    figures = {"used": counts["used"], "free": counts["free"]} | {k: n for k, n in extra.items() if n}
    return ", ".join(f"{short_count(count)} {name}" for name, count in figures.items())


async def _first_allocations(
    report: Report, pool: Pool, usage: Sequence[responses.ClusterPool]
) -> list[responses.Allocation]:
    """Returns the allocations of a pool's lowest addresses. There is at least one more than is shown."""
    allocations: list[responses.Allocation] = []
    for counts in usage:
        family = Family(counts["family"])
        ranges = [part.range for part in pool.ranges if part.family is family]
        start, stop = ranges[0].start, ranges[-1].stop
        size = stop - start if report.is_full or counts["used"] <= LISTED_MAX else 256
        while start < stop and (report.is_full or len(allocations) <= ROWS_MAX):
            window = Range(start, min(start + size, stop))
            query = GetAllocations(pool.name, pool.network, within=(family, window))
            allocations += await report.holders.listing(query)
            start, size = window.stop, 2 * size
    return allocations


def _pending_rows(
    pool: Pool, pools: Sequence[Pool], findings: Sequence[responses.ClusterProblem], served: set[str]
) -> Iterator[responses.AddressUse]:
    """Yields the pending Services, except those whose reason names only other `pools` or their addresses."""
    for finding in findings:
        if finding["kind"] not in (PENDING, CONTROLLER_DOWN):
            continue
        why = finding["summary"].partition(" no address: ")[2] or finding["summary"]
        named = {*_POOL_NAME.findall(why), *(pool_with(pools, word) for word in words_in(why))}
        if pool.name in named or named.isdisjoint(other.name for other in pools):
            for name in sorted(set(finding["services"]) - served):
                yield new_row(None, [User("service", name)], why.removesuffix("."))
