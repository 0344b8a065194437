"""
Combines the reports of all members into one list of problems, in which each cause appears once.

The daemon that serves `/v1/cluster/check` does this, and clients display the result. Some problems become
visible only here, such as a full pool, or members that run different releases.

The input is the response of that route without its `problems`. A *silent* member is one that did not respond.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, NamedTuple

from weaveipam.client.documents import Document
from weaveipam.client.silent_members import advice_for, names_of, short_names
from weaveipam.core.protocol.finding_kinds import classify
from weaveipam.core.protocol.findings import (
    ABSENCE_KINDS,
    NO_ANSWER,
    NOT_READY,
    POOL_FULL,
    REQUESTS_REFUSED,
    SILENT_KINDS,
    STARTUP_KINDS,
    Problem,
    Reference,
    without_symptoms,
)

if TYPE_CHECKING:  # slow to import, and commands do not need it
    from weaveipam.client import responses


class Wait(NamedTuple):
    """Why a Service has no address."""

    service: str
    why: str
    advice: str
    pools: tuple[str, ...] = ()
    """The pools that the reason concerns."""
    addresses: tuple[str, ...] = ()
    """The addresses that the reason concerns."""


@dataclass(frozen=True, slots=True)
class ClusterProblem(Problem):
    """A problem, with the nodes that it affects."""

    nodes: tuple[str, ...] = ()
    waits: tuple[Wait, ...] = field(default=(), compare=False)
    """The reason of each pending Service. Only the daemon that has scanned Kubernetes knows them."""

    @classmethod
    def of(cls, document: Document, nodes: Iterable[str] = ()) -> ClusterProblem:
        """Converts a problem or a Kubernetes finding from the HTTP API."""
        return cls(
            document["kind"],
            document.get("summary", document["detail"]),
            document.get("subject", ""),
            tuple(Reference(**cause) for cause in document.get("causes", ())),
            tuple(document.get("steps", ())),
            pools=tuple(document.get("pools", ())),
            services=tuple(document.get("services", ())),
            pods=tuple(document.get("pods", ())),
            addresses=tuple(document.get("addresses", ())),
            nodes=(*document.get("nodes", ()), *nodes),
        )

    def document(self) -> responses.ClusterProblem:
        """Returns the problem as the HTTP API and `weaveipam check` show it."""
        return {**problem_document(self), "nodes": [*self.nodes]}


def problem_document(problem: Problem) -> responses.Problem:
    """Returns a problem as the HTTP API shows it."""
    return {
        "kind": problem.kind,
        "detail": problem.detail,
        "severity": classify(problem.kind).severity,
        "subject": problem.subject,
        "summary": problem.summary,
        "steps": [*problem.steps],
        "causes": [{"kind": kind, "subject": subject} for kind, subject in problem.causes],
        "pools": [*problem.pools],
        "services": [*problem.services],
        "pods": [*problem.pods],
        "addresses": [*problem.addresses],
    }


def combine(
    check: responses.ClusterCheck,
    local_name: str,
    pools: Iterable[responses.ClusterPool] = (),
    managed: Collection[str] = (),
    remedies: Mapping[str, str] | None = None,
) -> list[ClusterProblem]:
    """
    Returns the problems of the whole cluster.

    Args:
        check: The members' reports, and the findings about Kubernetes.
        local_name: The daemon that has collected them.
        pools: The cluster-wide usage of the pools, as `/v1/cluster/pools` shows it. Those with free addresses
            may be omitted.
        managed: The names of the pools from which the controller assigns addresses to Services or machines.
        remedies: How to add addresses to each pool, by name.
    """
    if check.get("restarting"):
        check = _without_restarts(check)
        # A restarting member may own the free addresses.
        pools = [pool for pool in pools if check["unanswered"] or not pool["unreachable"]]
    problems = [*map(ClusterProblem.of, check.get("findings", ()))]
    if all(problem.kind != NO_ANSWER for problem in problems):
        problems += _summarize_silent_reports(local_name, check)
    problems += silent_problems(check["unanswered"], problems)
    problems += _merge_reports(check["members"])
    problems += _differences(check["members"])
    problems += [*_full_pools(pools, managed, remedies or {}, problems)]
    # A daemon that is not ready explains only its own rejections, and has already omitted those.
    return without_symptoms(problems, (problem for problem in problems if problem.kind != NOT_READY))


def restart_suspects(check: responses.ClusterCheck) -> set[str]:
    """Returns the members that are silent, or that report a problem which a restart could explain."""
    return {member["name"] for member in check["unanswered"]} | {
        member["name"]
        for member in check["members"]
        if any(report["kind"] in (*ABSENCE_KINDS, *STARTUP_KINDS) for report in member["problems"])
    }


def not_restarting(
    unanswered: Iterable[responses.SilentMember], restarting: Collection[str]
) -> list[responses.SilentMember]:
    """Returns the silent members that no restart explains. An earlier identity never returns."""
    return [member for member in unanswered if member["name"] not in restarting or member.get("earlier")]


def _without_restarts(check: responses.ClusterCheck) -> responses.ClusterCheck:
    """Returns `check` without the silent members and the reports that its `restarting` members explain."""
    unanswered = not_restarting(check["unanswered"], check["restarting"])
    members: list[responses.MemberReport] = []
    for member in check["members"]:
        expected = set(() if unanswered else ABSENCE_KINDS)
        if member["name"] in check["restarting"]:
            expected.update(STARTUP_KINDS)
        members.append(
            {**member, "problems": [it for it in member["problems"] if it["kind"] not in expected]}
        )
    return {**check, "members": members, "unanswered": unanswered}


def _merge_reports(members: Iterable[responses.MemberReport]) -> Iterator[ClusterProblem]:
    """Yields the members' problems, with one entry for all nodes that report the same."""
    groups: dict[tuple[str, str], tuple[responses.Problem, list[str]]] = {}
    for member in members:
        for report in member["problems"]:
            # The text of `requests-refused` has each node's own count and example.
            same = (report["kind"] == REQUESTS_REFUSED and report.get("subject")) or report["detail"]
            if report["kind"] not in SILENT_KINDS:
                groups.setdefault((report["kind"], same), (report, []))[1].append(member["name"])
    for report, nodes in groups.values():
        problem = ClusterProblem.of(report, nodes)
        if problem.kind == REQUESTS_REFUSED and nodes[1:]:
            problem = replace(problem, summary=f"{problem.summary} The count is that of {nodes[0]}.")
        yield problem


def _summarize_silent_reports(local_name: str, check: responses.ClusterCheck) -> Iterator[ClusterProblem]:
    """Yields at most one problem that replaces all members' reports about silent members."""
    reports = {
        member["name"]: ClusterProblem.of(report)
        for member in check["members"]
        for report in reversed(member["problems"])
        if report["kind"] in SILENT_KINDS
    }
    dead = tuple(dict.fromkeys(member["name"] for member in check["unanswered"] if member.get("advice")))
    if dead:
        if local_name in reports:
            yield replace(reports[local_name], kind=NO_ANSWER, nodes=dead)
    elif local_name in reports:
        yield replace(reports[local_name], nodes=tuple(reports))
    elif reports and not check["unanswered"]:
        names = short_names(list(reports))
        summary = f"Some members do not respond to {names}, although they all respond to this daemon."
        steps = (
            f"Run weaveipam members on {names} to see which ones.",
            "If the problem lasts more than a minute, check the network between those nodes.",
        )
        yield ClusterProblem(next(iter(reports.values())).kind, summary, steps=steps, nodes=tuple(reports))


def silent_problems(
    unanswered: Iterable[responses.SilentMember], others: Iterable[ClusterProblem]
) -> list[ClusterProblem]:
    """Returns a problem for each group of silent members with the same advice, unless `others` names them."""
    covered = {name for problem in others if problem.kind == NO_ANSWER for name in problem.nodes}
    by_advice: dict[tuple[str, ...], list[responses.SilentMember]] = {}
    for member in unanswered:
        if member["name"] not in covered:
            by_advice.setdefault(_advice(member), []).append(member)
    return [
        ClusterProblem(
            NO_ANSWER,
            f"No response from {names_of(members)}.",
            steps=advice,
            nodes=tuple(dict.fromkeys(member["name"] for member in members)),
        )
        for advice, members in by_advice.items()
    ]


def _advice(member: responses.SilentMember) -> tuple[str, ...]:
    """Returns the steps for a silent member."""
    if member["state"] == "alive":
        return ("It is alive, so check its log, and that packets pass to it and back.",)
    if member["state"] == "suspect":
        return ("Check its log.",)
    if member["seconds_in_state"] is None:
        return ()
    # The advice ends with a command, so it gets no final period.
    steps = advice_for([member]).split("; ")
    return tuple(step[0].upper() + step[1:] for step in steps)


def _differences(members: Sequence[responses.MemberReport]) -> Iterator[ClusterProblem]:
    """Yields a problem for each setting that should be the same on all members, but is not."""
    yield from _compare(members, "version", lambda it: it["version"], "Run the same release on all nodes.")
    for option in sorted({option for member in members for option in member["options"]}):
        advice = f"Start all daemons with the same --{option.replace('_', '-')}."
        yield from _compare(members, option, lambda it, name=option: it["options"].get(name), advice)
    advice = "Configure the same encryption keys on all daemons: see `weaveipam keyring --help`."
    yield from _compare(members, "keys", lambda it: ",".join(it["keys"]), advice)
    for key in sorted({key for member in members for key in member.get("routes", ())}):
        with_key = [member for member in members if key in member.get("routes", ())]
        advice = f"Set the same {key} in [routes] on all nodes."
        yield from _compare(with_key, f"routes.{key}", lambda it, name=key: it["routes"][name], advice)


def _compare(
    members: Sequence[responses.MemberReport], setting: str, value: Callable[..., object], advice: str
) -> Iterator[ClusterProblem]:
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
        yield ClusterProblem(
            f"different-{setting.replace('_', '-').replace('.', '-')}",
            f"The members differ in {setting}: {summary}.",
            setting,
            steps=(advice,),
            nodes=tuple(name for _, others in groups[1:] for name in others),
        )


def _full_pools(
    pools: Iterable[responses.ClusterPool],
    managed: Collection[str],
    remedies: Mapping[str, str],
    others: Sequence[ClusterProblem],
) -> Iterator[ClusterProblem]:
    """
    Yields a problem for each pool that has no free address, with the Services in `others` that wait for it.

    The `managed` pools and single-address pools are often meant to be full. They are reported only if a
    Service is waiting, or if some of their addresses belong to unreachable members. The controller reports a
    waiting machine claim, because only it knows the claim's own pool.
    """
    for pool in pools:
        # Internal name pools, and pools that serve only static IPs, are entirely reserved and never have free
        # addresses.
        if pool["free"] or pool["cooling"] or pool["size"] <= pool["reserved"]:
            continue
        name = pool["name"]
        waiting = [other for other in others if Reference(POOL_FULL, name) in other.causes]
        services = tuple(service for other in waiting for service in other.services)
        if (name in managed or pool["size"] == 1) and not (services or pool["unreachable"]):
            continue
        cause = f"Pool {name} has no free IPv{pool['family']} address: {_describe_usage(pool)}"
        steps: tuple[str, ...] = (remedies.get(name, "Add a range to the pool's definition."),)
        # The controller knows all addresses of Services, so it reports exhaustion only if none is free.
        if pool["unreachable"] and not services:
            steps = ("If they have free addresses, bring them back.", "Otherwise, grow the pool.", *steps)
        if services:
            cause += f". These Services are waiting for an address: {short_names(services)}"
        nodes = tuple(node["name"] for node in pool["nodes"])
        yield ClusterProblem(
            POOL_FULL, f"{cause}.", name, steps=steps, pools=(name,), services=services, nodes=nodes
        )


def _describe_usage(pool: responses.ClusterPool) -> str:
    """Says where a full pool's addresses are. Only an address's owner knows whether it is in use."""
    if not pool["unreachable"]:
        return f"{pool['used']} in use"
    unreachable = f"{pool['unreachable']} belong to unreachable members"
    return f"at least {pool['used']} in use, and {unreachable}" if pool["used"] else unreachable
