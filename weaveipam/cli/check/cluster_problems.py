"""
Detects cluster-wide problems by combining and comparing the reports of all members.

Each daemon reports its own problems, but some problems become visible only when the reports are compared,
such as members that run different releases, or an address that is allocated on two nodes.

- A *problem* is a dictionary with a `kind`, a human-readable `detail`, and the names of the affected `nodes`.
- A *cluster check* is the response from `/v1/cluster/check`, which contains the report of each member.
- A *silent* member is one that did not respond to the cluster check.
"""

from __future__ import annotations

import heapq
import json
import socket
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from itertools import islice
from typing import Any, NamedTuple, TypeAlias

from ring.address import parse_range
from weaveipam.cli.cluster_requests import names_of, short_names
from weaveipam.client.silent_members import advice_for

Problem: TypeAlias = dict[str, Any]

SORT_CHUNK_SIZE = 100_000
"""How many addresses are sorted in memory at a time (about 50 MB). Each full chunk is spilled to a file."""
_SILENT_KINDS = ("owner-away", "identity-left-over")
"""The kinds of problem that each daemon reports when other members do not respond."""


class RangeUse(NamedTuple):
    """An address range that is allocated to a key on a node."""

    network: str
    family: int
    first: str
    """The first address as 32 hexadecimal digits, so that the strings sort in numeric order."""
    last: str
    range: str
    key: str
    node: str


def member_problems(cluster_check: Mapping[str, Any], local_name: str = "") -> Iterator[Problem]:
    """
    Yields the problems in a cluster check that the daemon named `local_name` has performed.

    The problems are that daemon's findings about Kubernetes, the silent members, the problems that each
    member reports, and the settings in which members differ. When a member is silent, all other members
    report that. To avoid repetition, only the local daemon's version of this problem is yielded.
    """
    # COMPAT(0.2.0, stored): support bundles from that release have no `findings`.
    findings = [*map(finding_problem, cluster_check.get("findings", ()))]
    if not any(problem["kind"] == "no-answer" for problem in findings):
        findings += _summarize_silent_reports(local_name, cluster_check)
    covered_nodes = {
        name for problem in findings if problem["kind"] == "no-answer" for name in problem["nodes"]
    }
    yield from findings
    yield from silent_problems(
        member for member in cluster_check["unanswered"] if member["name"] not in covered_nodes
    )
    reporters: dict[tuple[str, str], list[str]] = {}
    for member in cluster_check["members"]:
        for problem in member["problems"]:
            if problem["kind"] not in _SILENT_KINDS:
                reporters.setdefault((problem["kind"], problem["detail"]), []).append(member["name"])
    yield from (_problem(nodes, kind, detail) for (kind, detail), nodes in reporters.items())
    members = cluster_check["members"]
    yield from _compare_setting(
        members, "version", lambda member: member["version"], "Run the same release on all nodes."
    )
    for option in sorted({option for member in members for option in member["options"]}):
        advice = f"Start all daemons with the same --{option.replace('_', '-')}."
        yield from _compare_setting(
            members, option, lambda member, o=option: member["options"].get(o), advice
        )
    advice = "Configure the same encryption keys on all daemons: see `weaveipam keyring --help`."
    yield from _compare_setting(members, "keys", lambda member: ",".join(member["keys"]), advice)
    for key in sorted({key for member in members for key in member.get("routes", ())}):
        members_with_key = [member for member in members if key in member.get("routes", ())]
        advice = f"Set the same {key} in [routes] on all nodes."
        yield from _compare_setting(
            members_with_key, f"routes.{key}", lambda member, k=key: member["routes"][k], advice
        )


def with_silent_reports(problems: Sequence[Problem], cluster_check: Mapping[str, Any]) -> list[Problem]:
    """
    Returns `problems` plus one entry for each of the `_SILENT_KINDS` that members have reported.

    `member_problems` replaces these reports with a single `no-answer` problem, which suits the table. The
    JSON output needs the original kinds as well, because scripts look for them.
    """
    extended = list(problems)
    summary = next((problem for problem in problems if problem["kind"] == "no-answer"), None)
    for kind in _SILENT_KINDS:
        reporters = [
            member["name"]
            for member in cluster_check.get("members", ())
            if any(problem["kind"] == kind for problem in member["problems"])
        ]
        if reporters and summary and all(problem["kind"] != kind for problem in problems):
            extended.append(_problem(reporters, kind, summary["detail"]))
    return extended


def finding_problem(finding: Mapping[str, Any]) -> Problem:
    """Converts a `KubernetesFinding` from the HTTP API to a problem."""
    problem = _problem(finding["nodes"], finding["kind"], finding["detail"])
    return {**problem, "services": finding["services"]} if finding["services"] else problem


def _summarize_silent_reports(local_name: str, cluster_check: Mapping[str, Any]) -> Iterator[Problem]:
    """Yields at most one problem that replaces all members' reports about silent members."""
    reports = {
        member["name"]: problems
        for member in cluster_check["members"]
        if (problems := [problem for problem in member["problems"] if problem["kind"] in _SILENT_KINDS])
    }
    dead = list(
        dict.fromkeys(member["name"] for member in cluster_check["unanswered"] if member.get("advice"))
    )
    if dead:
        # COMPAT(0.2.0, stored): a support bundle without `findings` has a separate problem for each owner and
        # ring, so none of them can serve as the summary.
        if local_name in reports and "findings" in cluster_check:
            yield _problem(dead, "no-answer", reports[local_name][0]["detail"])
    elif local_name in reports:
        yield _problem(list(reports), reports[local_name][0]["kind"], reports[local_name][0]["detail"])
    elif reports and not cluster_check["unanswered"]:
        names = short_names(list(reports))
        detail = (
            f"Some members do not respond to {names}, although they all respond to this daemon. "
            f"Run weaveipam members on {names} to see which ones. "
            "If the problem lasts more than a minute, check the network between those nodes."
        )
        yield _problem(list(reports), next(iter(reports.values()))[0]["kind"], detail)


def silent_problems(unanswered: Iterable[Mapping[str, Any]]) -> Iterator[Problem]:
    """Yields one `no-answer` problem for each group of silent members that need the same advice."""
    by_advice: dict[str, list[Mapping[str, Any]]] = {}
    for member in unanswered:
        by_advice.setdefault(_advice(member), []).append(member)
    for advice, members in by_advice.items():
        nodes = list(dict.fromkeys(member["name"] for member in members))
        yield _problem(nodes, "no-answer", f"No response from {names_of(members)}.{advice}")


def _advice(member: Mapping[str, Any]) -> str:
    """Returns the advice about a silent member, with a leading space, or "" if there is none."""
    if member["state"] == "alive":
        return " If it runs an older release, upgrade it. Otherwise, check its log."
    if member["state"] == "suspect":
        return " Check its log."
    if member["seconds_in_state"] is None:
        return ""
    # The advice ends with a command, so it gets no final period.
    steps = advice_for([member]).split("; ")
    return " " + ". ".join(step[0].upper() + step[1:] for step in steps)


def _compare_setting(
    members: Sequence[Mapping[str, Any]], setting: str, value: Any, advice: str
) -> Iterator[Problem]:
    """
    Yields a problem if `value(member)` differs between members. `setting` names the compared setting.

    The affected nodes are those that do not have the most common value.
    """
    names: dict[str, list[str]] = {}
    for member in members:
        names.setdefault(str(value(member)), []).append(member["name"])
    if len(names) > 1:
        groups = sorted(names.items(), key=lambda group: -len(group[1]))
        summary = "; ".join(f"{text} on {short_names(nodes)}" for text, nodes in groups)
        detail = f"The members differ in {setting}: {summary}. {advice}"
        nodes = [name for _, others in groups[1:] for name in others]
        yield _problem(nodes, f"different-{setting.replace('_', '-').replace('.', '-')}", detail)


def _problem(nodes: Sequence[str], kind: str, detail: str) -> Problem:
    return {"nodes": list(nodes), "kind": kind, "detail": detail}


def with_full_pools(
    problems: Iterable[Problem],
    pools: Iterable[Mapping[str, Any]],
    definitions: Iterable[Mapping[str, Any]] = (),
) -> list[Problem]:
    """
    Returns `problems` plus a `pool-full` problem for each pool that has no free address.

    Each new problem replaces the `service-pending` problems of the Services that are waiting for the pool.

    Service pools, which are identified by `definitions`, and single-address pools are often meant to be full.
    They are reported only if a Service is waiting, or if some of their addresses belong to unreachable
    members.
    """
    for_services = {
        table["name"]
        for table in definitions
        if table.get("services") or table.get("labels", {}).get("weaveipam.io/managed-by") == "services"
    }
    others, full = list(problems), []
    for pool in pools:
        # Internal name pools, and pools that serve only static IPs, are entirely reserved and never have free
        # addresses.
        if pool["free"] or pool["cooling"] or pool["size"] <= pool["reserved"]:
            continue
        shortage = f"{pool['name']} has no free IPv{pool['family']} address"
        remedy = (
            "Add a range to the pool's definition in your Helm values, configuration file or WeavePool, or "
            f"see `weaveipam pool change {pool['name']} --help`."
        )
        cause = f"Pool {shortage}: {pool['used']} in use"
        if pool["unreachable"]:
            remedy = "Bring those members back (see no-answer), or add a range to the pool."
            cause += f", and {pool['unreachable']} belong to unreachable members"
        waiting = [
            other
            for other in others
            if other["kind"] == "service-pending" and f"pool {shortage}" in other["detail"]
        ]
        if (pool["name"] in for_services or pool["size"] == 1) and not (waiting or pool["unreachable"]):
            continue
        others = [problem for problem in others if problem not in waiting]
        services = [name for pending in waiting for name in pending["services"]]
        if services:
            cause += f". These Services are waiting for an address: {short_names(services)}"
        problem = _problem([node["name"] for node in pool["nodes"]], "pool-full", f"{cause}. {remedy}")
        if services:
            problem["services"] = services
        full.append(problem)
    return others + full


def find_duplicate_ips(
    allocations: Iterable[Mapping[str, Any]], chunk_size: int = SORT_CHUNK_SIZE
) -> Iterator[tuple[RangeUse, RangeUse]]:
    """
    Yields the pairs of allocations that share an address.

    This uses an external merge sort over chunks of `chunk_size` addresses, so that memory use does not grow
    with the size of the cluster.
    """
    uses = (json.dumps(use) + "\n" for allocation in allocations for use in _uses(allocation))
    with ExitStack() as stack:
        chunks: list[Iterable[str]] = []
        while chunk := sorted(islice(uses, chunk_size)):
            if len(chunk) < chunk_size:
                chunks.append(chunk)
                break
            file = stack.enter_context(tempfile.TemporaryFile("w+", encoding="ascii"))
            file.writelines(chunk)
            file.seek(0)
            chunks.append(file)
        # Among the ranges so far in the current network and family, the one that ends last.
        furthest: RangeUse | None = None
        for line in heapq.merge(*chunks):
            use = RangeUse(*json.loads(line))
            # The first two fields are the network and the IP family.
            if furthest is not None and furthest[:2] == use[:2] and use.first <= furthest.last:
                yield furthest, use
            if furthest is None or furthest[:2] != use[:2] or use.last > furthest.last:
                furthest = use


def duplicate_ip_problem(uses: Sequence[RangeUse]) -> Problem:
    """Returns the `in-use-twice` problem for a pair from `find_duplicate_ips`."""
    users = " and ".join(f"{use.key} on {use.node}" for use in uses)
    detail = f"{uses[-1].range} is in use twice: by {users}. Release one of them: weaveipam release --help"
    return _problem([use.node for use in uses], "in-use-twice", detail)


def _uses(allocation: Mapping[str, Any]) -> Iterator[RangeUse]:
    for address in allocation["addresses"]:
        text = address["range"]
        location = allocation["network"], *_parse_bounds(text), text
        yield RangeUse(*location, allocation["key"], allocation["node"])


def _parse_bounds(text: str) -> tuple[int, str, str]:
    """Returns the IP family of a range, and its first and last address in hexadecimal."""
    if "/" in text or "-" in text:
        family, addresses = parse_range(text)
        return int(family), f"{addresses.start:032x}", f"{addresses.stop - 1:032x}"
    # Most ranges are single addresses, for which this path is seven times faster.
    is_v6 = ":" in text
    address = socket.inet_pton(socket.AF_INET6 if is_v6 else socket.AF_INET, text).hex().zfill(32)
    return 6 if is_v6 else 4, address, address
