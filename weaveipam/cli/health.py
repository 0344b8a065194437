"""
Prints the output of `weaveipam status`.

The output starts with a *verdict* such as OK or DEGRADED. One line for each aspect of the daemon follows, and
then a table of this node's pool usage.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from weaveipam.cli.check.cluster_check import problems_in
from weaveipam.cli.common import Failure, ask, output_format, reads_bundle
from weaveipam.cli.output import Table, emit
from weaveipam.cli.pool_usage import local_table, with_counts, without_name_pools
from weaveipam.cli.quorum import read_quorum
from weaveipam.client import api
from weaveipam.client.silent_members import short_names

if TYPE_CHECKING:
    from weaveipam.client import responses

WAIT_S = 2
"""
How many seconds the daemon waits for other members. It is short, so that a hung member causes little delay.
"""


def show_status(document: responses.Status) -> None:
    """Prints a response from `/v1/status`. The table formats send additional requests for the details."""
    if output_format() not in {"table", "wide"}:
        emit(document, facts={"name": document["name"]})
        return
    verdict, counts = _assess(document)
    members = _read_members()
    facts = {
        "status": verdict,
        "node": f"{document['name']} ({document['state']}), version {document['version']}",
        "members": _describe_members(document, members),
        "quorum": read_quorum(members).describe(),
        "encryption": "enabled" if document["sealed"] else "disabled; see weaveipam keyring --help",
        "conflicts": _describe_conflicts(document),
        "requests": f"{document['pending']} waiting",
        "transfers": f"{document['outgoing']} in progress",
        "cluster": document["cluster_id"],
        "incarnation": document["incarnation"],
    }
    if closed := [f"{peer['name']}#{peer['incarnation']}" for peer in document.get("closed", ())]:
        facts["being removed"] = (
            f"{short_names(closed)}; weaveipam check shows when the addresses will be freed"
        )
    tables = [local_table(without_name_pools(with_counts(document["pools"], counts)), document["name"])]
    if document["conflicts"]:
        tables.append(Table("conflict", [{"conflict": sentence} for sentence in document["conflicts"]]))
    emit(document, *tables, facts=facts)


def _assess(status: responses.Status) -> tuple[str, list[responses.ClusterPool]]:
    """
    Returns the verdict, and the cluster-wide counts of the pools if they are available.

    The verdict covers the problems of `check --all`, except those that require listing every allocation.
    """
    if not status["ready"]:
        return f"NOT READY: {status['why_not_ready']}", []
    check = api.cluster_check(cached=not reads_bundle(), wait_s=WAIT_S)
    try:
        counts = ask(api.usage(WAIT_S).allowing(0))["pools"]
        problems = problems_in(ask(check.allowing(0)))
    except Failure as failure:
        return f"UNKNOWN: cannot check the cluster: {failure.message}", []
    if not problems:
        return "OK", counts
    kinds = short_names(list(dict.fromkeys(problem.kind for problem in problems)))
    return f"DEGRADED ({kinds}); run weaveipam check --all", counts


def _read_members() -> list[responses.Member]:
    """Returns the members, or an empty list if the client's token is not allowed to list them."""
    try:
        return ask(api.MEMBERS)
    except Failure:
        return []


def _describe_members(status: responses.Status, members: Sequence[responses.Member]) -> str:
    counts = f"{status['members_alive']} of {status['members_total']} alive"
    dead = [member["name"] for member in members if member["state"] == "dead" and not member["removed"]]
    if not dead:
        return counts
    return f"{counts}; {short_names(dead)} {'is' if len(dead) == 1 else 'are'} unreachable"


def _describe_conflicts(status: responses.Status) -> str:
    """
    Summarizes the conflicts that `weaveipam conflicts` lists, as a count for each kind.

    `responses.Status` explains the counters.
    """
    kinds = {"foreign": status["foreign"], "lent": status["lent"]}
    counts = [f"{count} {kind}" for kind, count in kinds.items() if count]
    if status["unadopted"]:
        counts.append(f"{status['unadopted']} foreign not yet protected by the owner")
    if status["twice"]:
        counts.append(f"{status['twice']} DUPLICATE {'IP' if status['twice'] == 1 else 'IPs'}")
    return ", ".join(counts) or ("see below" if status["conflicts"] else "none")
