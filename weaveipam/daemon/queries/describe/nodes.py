"""Describes what depends on a node."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable

from weaveipam.client import responses
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.client.silent_members import short_time
from weaveipam.core.protocol.findings import POOL_FULL
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.requests.remote import GetReport, MemberReport
from weaveipam.core.protocol.requests.status import MemberView
from weaveipam.core.protocol.values import MemberState
from weaveipam.core.protocol.wording import short_count
from weaveipam.core.rules import RULES
from weaveipam.daemon.kubernetes.check.nodes import Host
from weaveipam.daemon.kubernetes.services.model import ServedAddress
from weaveipam.daemon.queries.describe.report import Report
from weaveipam.daemon.queries.refusals import expect_response

COUNTED_MAX = 1000
"""The most addresses in use on a node that a short description reads, in order to count their users."""
_HOST_STATES = {
    Host.NO_NODE: "does not exist in Kubernetes",
    Host.OUT_OF_SERVICE: "out of service",
    Host.SILENT: "unknown, because its kubelet does not report",
}
_RECLAIMED = (
    "If the controller has seen the daemon on that Node, it removes the daemon after a minute or two, and its"
    " addresses are reclaimed."
)


async def describe_node(report: Report, member: MemberView) -> None:
    """Describes a member: its Service addresses, its pods, its free addresses and its vote."""
    name, holders = member.peer.name, report.holders
    replies = await holders.ask(GetReport(), [name])
    own = next((it.response for it in replies.responses if isinstance(it.response, MemberReport)), None)
    report.say("Daemon", _state(member, own))
    await add_node_state(report, name, is_down=member.state is not MemberState.ALIVE)
    served = await holders.election.served() if holders.election else {}
    announced = {address: entry for address, entry in served.items() if name in entry.nodes}
    if served:
        report.say("Announces", _announces(announced.values()))
    only_here = {it for entry in served.values() if {*entry.endpoints} == {name} for it in entry.services}
    report.say("Only endpoint of", report.join(sorted(only_here)))
    report.addresses = await report.rows([], announced)
    if own is None:
        report.say("Pods", "unknown")
    else:
        await _add_allocations(report, member, own)
    report.say("Quorum", await _quorum(report, member))
    # The findings about a pool belong to that pool's description, so no member needs to check its pools.
    report.findings += findings_of_node(name, (await report.check_cluster(only_pools=())).problems)


async def describe_removed_node(report: Report, name: str) -> None:
    """Describes a node whose daemon was removed. A new Node may have its name, and wait for a daemon."""
    report.say("Daemon", "removed from the cluster, and no new daemon has joined with its name")
    await add_node_state(report, name)
    report.findings += findings_of_node(name, (await report.check_cluster(only_pools=())).problems)


async def has_node(report: Report, name: str) -> bool:
    """Returns whether Kubernetes is known to have a Node with this name."""
    node = await report.read_kubernetes(lambda reader: reader.read_node(name))
    return node is not None and node.host is not Host.NO_NODE


async def add_node_state(report: Report, name: str, *, is_down: bool = False) -> None:
    """Adds the state of the Node, on Kubernetes. `is_down` is true for a member that is unreachable."""
    node = await report.read_kubernetes(lambda reader: reader.read_node(name))
    if node is None:
        return
    state = _HOST_STATES.get(node.host, "Ready" if node.is_ready else "NotReady")
    is_reclaimed = is_down and node.host in {Host.NO_NODE, Host.OUT_OF_SERVICE}
    report.say("Node state", f"{state}. {_RECLAIMED}" if is_reclaimed else state)


def findings_of_node(name: str, problems: Iterable[ClusterProblem]) -> list[ClusterProblem]:
    """Returns the problems of a node. A full pool is not one, although it lists all its owners."""
    return [it for it in problems if name in it.nodes and it.kind != POOL_FULL]


def _announces(announced: Collection[ServedAddress]) -> str:
    if not announced:
        return "nothing"
    count = _count(len(announced), "address")
    if alone := sum(len(it.nodes) == 1 and not it.standby for it in announced):
        return f"{count}, including {alone} that no other node can take over now"
    return f"{count}, which other nodes can take over"


def _state(member: MemberView, own: MemberReport | None) -> str:
    if own is not None:
        return f"{own.state}, version {own.version}" + (f": {own.why_not_ready}" if own.why_not_ready else "")
    if member.state is MemberState.ALIVE:
        return "alive, but it does not respond to queries"
    since = f" for {short_time(member.seconds_in_state)}" if member.is_in_gossip else ""
    return f"{member.state.name.lower()}{since}"


async def _add_allocations(report: Report, member: MemberView, own: MemberReport) -> None:
    """Adds the addresses that are in use on a node, and those that it can allocate without the others."""
    used, counted_max = sum(it.used for it in own.counts), max(COUNTED_MAX, report.rows_max)
    # A block counts with all its addresses, so even a large number can belong to few allocations.
    limit = report.rows_max + 1 if used > counted_max else sys.maxsize
    allocations = await report.holders.listing(GetAllocations(), [member.peer], limit=limit)
    rows = await report.rows(it for it in allocations if not it["cluster_key"])
    rows = [row for row in rows if row["nodes"] and row["users"][0]["kind"] != "service"]
    report.addresses += rows
    if len(allocations) == limit:
        report.say("In use", f"{short_count(used)} addresses")
        report.note_omission()
    else:
        _count_users(report, rows)
    listed = await expect_response(report.ask, GetPools((), with_managed=True), PoolList)
    managed = {use.pool.name for use in listed.pools}
    counts = (it for it in own.counts if it.pool not in managed)
    free = [f"{short_count(it.free)} IPv{it.family:d} in {it.pool}" for it in counts]
    report.say("Free", report.join(free))


def _count_users(report: Report, rows: Collection[responses.AddressUse]) -> None:
    for kind in ("pod", "container", "key"):
        names = [row["users"][0]["name"] for row in rows if row["users"][0]["kind"] == kind]
        if names:
            report.say(f"{kind.capitalize()}s", f"{len(set(names))}, with {_count(len(names), 'address')}")


async def _quorum(report: Report, member: MemberView) -> str:
    progress = await expect_response(report.ask, GetDecisionProgress(), DecisionProgress)
    if progress.quorum is None or not progress.electors:
        return ""
    others = set(progress.quorum.reachable) - {member.peer}
    verdict = "kept" if RULES.is_majority(progress.electors, others) else "lost"
    return f"{verdict} without this node ({len(others)} of {_count(len(progress.electors), 'voting member')})"


def _count(number: int, noun: str) -> str:
    return f"{number} {noun}" + ("" if number == 1 else "es" if noun.endswith("s") else "s")
