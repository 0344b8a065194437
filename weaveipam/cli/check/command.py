"""The `weaveipam check` command: collects the problems of a daemon or the cluster, and prints them."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from itertools import islice
from typing import TYPE_CHECKING

import click

from weaveipam.cli.check.cluster_check import problems_in
from weaveipam.cli.check.duplicate_ips import RangeUse, duplicate_ip_problem, find_duplicate_ips
from weaveipam.cli.check.network_probes import network_document, probe_problems, probe_tables
from weaveipam.cli.check.notices import notices
from weaveipam.cli.common import (
    EXIT_PROBLEMS,
    Failure,
    ask,
    common,
    output_format,
    reads_bundle,
    stream_allocations,
)
from weaveipam.cli.output import Lines, Table, emit
from weaveipam.cli.watch_and_wait import repeat_until, wait_options, watchable
from weaveipam.client import api
from weaveipam.client.cluster_problems import (
    ClusterProblem,
    not_restarting,
    problem_document,
    silent_problems,
)

if TYPE_CHECKING:
    from weaveipam.client import responses

PROBLEM_COLUMNS = "kind node? detail"
PROBE_WAIT_S = 20.0
"""How many seconds the daemon may wait for the probe results of all members."""
AUDIT_WAIT_S = 300.0
"""How many seconds the daemon may take to list the pods and allocations of a large cluster."""
DUPLICATES_MAX = 100
"""The maximum number of duplicate IPs that `check --all` reports."""
_NO_PROBES = "none: probes need weaveipam's pod network on at least two nodes"


@common(
    "weaveipam check",
    "weaveipam check --all",
    "weaveipam check --all --wait --timeout 600",
    "weaveipam check --network",
    "weaveipam check -o json | jq -r '.[].detail'",
)
@click.command()
@click.option(
    "--all", "everywhere", is_flag=True, help="Check all daemons, and compare them with each other."
)
@click.option("--network", is_flag=True, help="Test connectivity between nodes, and show round-trip times.")
@wait_options("there are no problems")
@watchable
def check(*, everywhere: bool, network: bool, wait: bool, timeout: float) -> None:
    """
    Diagnose problems with this daemon or the whole cluster.

    The command lists all problems, and exits with status 4 if there are any. It detects conflicts, duplicate
    IPs, addresses leaked by deleted pods, owners that no longer exist, inconsistent address counts, and host
    settings that block pod traffic. On Kubernetes, it also detects a failed controller, a missing encryption
    key, Services without an address, and nodes without a daemon.

    Each entry states the problem, followed by one explanation or step per line. With -o wide, each entry is
    a single line.

    With --all, it collects the problems of every daemon. It also detects unresponsive members, duplicate IPs
    anywhere in the cluster, full pools, and daemons whose version, preset or encryption keys differ. On
    Kubernetes, it finds pods and Services whose IP is a duplicate or is not allocated.

    With --network, each node sends small and large probe packets to several other nodes, along the same path
    as pod traffic. The command prints a matrix of the round-trip times, and the problems of all daemons.
    With --wait, a node that does not run weaveipam routes is a problem too, because it is untested.

    A notice on standard error tells you if the configuration file differs from the cluster's pools. It does
    not affect the exit status.
    """
    problems: list[ClusterProblem] = []
    response: responses.ClusterCheck = {"members": [], "unanswered": []}

    def attempt() -> str:
        """Collects the problems, and returns a reason to keep waiting if there are any."""
        nonlocal problems, response
        if network:
            response = ask(api.PROBE.allowing(PROBE_WAIT_S))
            found = (_check_all if everywhere else problems_in)(response)
            problems = [*found, *probe_problems(response, need_all=wait)]
        elif everywhere:
            response = ask(api.cluster_check())
            problems = _check_all(response)
        else:
            problems = [*map(ClusterProblem.of, ask(api.CHECK))]
        return "there are problems" if problems else ""

    repeat_until(attempt, timeout if wait else 0)
    tables = [problem_table(problems, wide=output_format() == "wide")] if problems else []
    facts = {} if problems else {"problems": "none"}
    documents = [*map(problem_document, problems)]
    if network or everywhere:
        documents = [problem.document() for problem in problems]
    if network:
        probed = network_document(response)
        facts["times"] = "small / large packets" if probed["probes"] else _NO_PROBES
        emit({**probed, "problems": documents}, *probe_tables(probed), *tables, facts=facts)
    else:
        emit(documents, *tables, facts=facts)
    unanswered = {member["name"] for member in response["unanswered"] if not member.get("earlier")}
    if skipped := ", ".join(name for name in response.get("restarting", ()) if name in unanswered):
        print(f"notice: not checked, because of a rollout or scale-down: {skipped}", file=sys.stderr)
    for notice in notices():
        print(f"notice: {notice}", file=sys.stderr)
    if problems:
        raise click.exceptions.Exit(EXIT_PROBLEMS)


def problem_table(problems: Iterable[ClusterProblem], *, wide: bool) -> Table:
    """Returns the table of problems. Unless `wide` is set, each step is on a line of its own."""
    rows = [
        {
            "kind": problem.kind,
            "node": _describe_nodes(problem.nodes),
            "detail": problem.detail
            if wide
            else Lines([problem.summary, *(f"- {step}" for step in problem.steps)]),
        }
        for problem in problems
    ]
    return Table(PROBLEM_COLUMNS, rows)


def _describe_nodes(nodes: Sequence[str]) -> str | None:
    """Returns the node's name if there is exactly one, the number of nodes if there are more, or None."""
    if not nodes:
        return None
    return nodes[0] if len(nodes) == 1 else f"{len(nodes)} nodes"


def _check_all(cluster_check: responses.ClusterCheck) -> list[ClusterProblem]:
    """
    Returns the problems for `check --all`, given a response from `/v1/cluster/check`.

    In addition to what the daemon reports, this finds duplicate IPs, and compares the allocations with the
    addresses in Kubernetes.
    """
    problems = problems_in(cluster_check)
    silent: list[responses.SilentMember] = []
    allocations = stream_allocations(api.cluster_allocations(), silent)
    try:
        pairs = islice(filter(_still_exist, find_duplicate_ips(allocations)), DUPLICATES_MAX)
        duplicates = [duplicate_ip_problem(pair) for pair in pairs]
    except OSError as error:
        raise Failure(
            f"cannot write a temporary file: {error}. Set $TMPDIR to a writable directory"
        ) from None
    reported = {(problem.kind, problem.subject) for problem in problems}
    problems += (problem for problem in duplicates if (problem.kind, problem.subject) not in reported)
    problems += _audit(problems)
    silent_members = not_restarting(silent, cluster_check.get("restarting", ()))
    if silent_problems(silent_members, problems):  # a member may have begun to restart since the check
        silent_members = not_restarting(silent_members, ask(api.cluster_check()).get("restarting", ()))
    return [*problems, *silent_problems(silent_members, problems)]


def _audit(earlier: Sequence[ClusterProblem]) -> list[ClusterProblem]:
    """
    Returns the duplicate and unallocated IPs among the addresses that Kubernetes reports.

    Unallocated IPs are omitted for nodes that have already reported them in `earlier`.
    """
    if reads_bundle() or any(problem.kind == "kubernetes-unchecked" for problem in earlier):
        return []
    findings = map(ClusterProblem.of, ask(api.AUDIT.allowing(AUDIT_WAIT_S)))
    reporting = {node for problem in earlier if problem.kind == "pod-unallocated" for node in problem.nodes}
    return [item for item in findings if item.kind != "unallocated-ip" or reporting.isdisjoint(item.nodes)]


def _still_exist(uses: Iterable[RangeUse]) -> bool:
    """
    Returns whether all these allocations still exist. If a member does not respond, they are assumed to.

    Listing the cluster is not atomic, so an address that was reallocated during the listing can look like a
    duplicate IP. This second query rules that out.
    """
    for use in uses:
        response = ask(api.cluster_allocations(node=use.node, network=use.network, within=use.range))
        current = {
            (row["key"], address["range"]) for row in response["allocations"] for address in row["addresses"]
        }
        if (use.key, use.range) not in current and not response["unanswered"]:
            return False
    return True
