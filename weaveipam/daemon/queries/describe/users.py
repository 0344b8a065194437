"""Describes Services, pods, claims, containers and keys. Each function returns whether it knows the user."""

from __future__ import annotations

from ring.address import format_address
from ring.ring import Peer
from weaveipam.client import responses
from weaveipam.client.silent_members import short_time
from weaveipam.core.protocol.keys import User, idle_name_key
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.history import GetHistory
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes.workloads import Workload
from weaveipam.daemon.queries.describe.report import Report
from weaveipam.daemon.queries.holders import user_in
from weaveipam.daemon.queries.refusals import NodeRefusalError, expect_response

_NO_ENDPOINTS = "no endpoint is ready"
_CHECK_NODES = "Run `weaveipam check --all` to see what keeps the nodes from announcing it."


async def describe_service(report: Report, name: str) -> bool:
    """Describes the Service `NAMESPACE/NAME`. The cost does not depend on the number of Services."""
    holders, election = report.holders, report.holders.election
    service = await report.read_kubernetes(lambda reader: reader.read_service(name))
    served = await election.served(await election.addresses_of(name)) if election else {}
    if service is None:
        allocations = await holders.of_service(name)
    else:
        allocations = await holders.at(service.addresses or served)
    report.addresses = await report.rows(allocations, served)
    if not report.addresses:
        return await _describe_without_address(report, User("service", name), service)
    sharers = {user["name"]: None for row in report.addresses for user in row["users"]}
    report.say("Shared with", report.join([other for other in sharers if other != name]))
    explain_outage(report)
    if service and service.warning:
        report.add_finding(service.warning)
    await report.add_findings_of_nodes(name, audits=False)
    return True


def explain_outage(report: Report) -> None:
    """Adds the reason and the fix if no node serves one of the addresses."""
    for row in report.addresses:
        if row["state"] != "unannounced":
            continue
        why, _, fix = row["why"].partition(". ")
        if why == _NO_ENDPOINTS:
            namespace, _, name = row["users"][0]["name"].partition("/")
            command = f"kubectl -n {namespace} describe service {name}"
            fix = f"Start the Service's pods, or correct its selector: `{command}`"
        report.say("Reason", f"Clients cannot reach {row['address']}: {why}.")
        report.say("Fix", f"{fix}." if fix else _CHECK_NODES)
        return


async def describe_pod(report: Report, name: str) -> bool:
    """Describes the pod `NAMESPACE/NAME`. On Kubernetes, only the pod's node is asked."""
    holders = report.holders
    pod = await report.read_kubernetes(lambda reader: reader.read_pod(name))
    if pod is None:
        allocations = await holders.named(name, ["pod"])
    else:
        allocations = await _allocations_of_pod(report, name, pod)
    if not allocations:
        allocations = await holders.listing(GetAllocations(key=idle_name_key(name)))
    report.addresses = await report.rows(allocations)
    await _note_assignments(report, name, pod)
    if all(row["state"] == "kept" for row in report.addresses):
        return await _describe_without_address(report, User("pod", name), pod) or bool(report.addresses)
    if pod and pod.fix:  # one of its networks has failed
        _explain(report, pod)
    await report.add_findings_of_nodes(name, audits=True)
    return True


async def _allocations_of_pod(report: Report, name: str, pod: Workload) -> list[responses.Allocation]:
    """Returns a pod's allocations, including those that the pods of a virtual machine share."""
    namespace, _, short_name = name.partition("/")
    query = GetAllocations(labels=(("pod", short_name), ("namespace", namespace)))
    try:
        own = await report.holders.listing(query, [Peer(pod.node, 0)]) if pod.node else []
    except NodeRefusalError:
        own = []  # the node has no daemon
    known = {address["address"] for allocation in own for address in allocation["addresses"]}
    others = await report.holders.at(address for address in pod.addresses if address not in known)
    return [*own, *(it for it in others if it["name"] and user_in(it).kind != "key")]


async def _note_assignments(report: Report, name: str, pod: Workload | None) -> None:
    """Marks the addresses that a pod requests, or that its pools preallocate for it, as static."""
    pools = tuple({row["pool"] for row in report.addresses if row["pool"]})
    static = {
        format_address(entry.family, entry.address)
        for use in (await expect_response(report.ask, GetPools(pools), PoolList)).pools
        for entry in use.pool.preallocations
        if entry.name == name
    }.union(pod.static if pod else ())
    for row in report.addresses:
        kinds = ["static" if row["address"] in static else "", row["assignment"]]
        row["assignment"] = ", ".join(filter(None, kinds)) or ("dynamic" if pod else "")


async def describe_other(report: Report, user: User, allocations: list[responses.Allocation]) -> bool:
    """Describes a claim, container or key, given its allocations."""
    report.addresses = await report.rows(allocations)
    if not allocations:
        return await _describe_without_address(report, user, None)
    for allocation in allocations:
        address = f" ({allocation['addresses'][0]['range']})" if len(allocations) > 1 else ""
        report.say("Expires", allocation["expires_at"] + address if allocation["expires_at"] else "")
    await report.add_findings_of_nodes(user.name, audits=True)
    return True


async def _describe_without_address(report: Report, user: User, workload: Workload | None) -> bool:
    """Says why a user has no address of ours, and which it had before."""
    await report.add_earlier(GetHistory(user.name), user.kind)
    if workload is None:
        if report.earlier:
            report.say("Address", "none in use")
        return bool(report.earlier)
    report.say("Node", workload.node)
    if workload.addresses:
        note = "but its allocation is unknown" if report.holders.unanswered else "not allocated by weaveipam"
        report.say("Address", f"{listed(workload.addresses)}, {note}")
    elif workload.waiting_s is not None:
        report.say("Address", f"none, for {short_time(max(0, workload.waiting_s))}")
    _explain(report, workload)
    return True


def _explain(report: Report, workload: Workload) -> None:
    report.say("Reason", workload.reason)
    report.say("Fix", workload.fix)
