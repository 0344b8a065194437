"""Describes Services, pods, claims, containers and keys. Each function returns whether it knows the user."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime

from ring.address import format_address
from ring.ring import Peer
from weaveipam.client import responses
from weaveipam.client.silent_members import short_time
from weaveipam.core.protocol.findings import POOL_FULL, SERVICE_UNANNOUNCED
from weaveipam.core.protocol.keys import User, idle_name_key
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.history import GetHistory
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes.check.object_helpers import seconds_since
from weaveipam.daemon.kubernetes.check.sandboxes import POD_REJECTED, POD_STUCK
from weaveipam.daemon.kubernetes.check.services import CONTROLLER_DOWN, PENDING
from weaveipam.daemon.kubernetes.services.model import ServedAddress
from weaveipam.daemon.kubernetes.workloads import Endpoint, Workload
from weaveipam.daemon.queries.describe.isolation import describe_isolation
from weaveipam.daemon.queries.describe.relevance import Concerns, is_daemon_down
from weaveipam.daemon.queries.describe.report import Report
from weaveipam.daemon.queries.holders import user_in
from weaveipam.daemon.queries.refusals import NodeRefusalError, expect_response
from weaveipam.kube.service_messages import Tenure

_SEE_FINDINGS = "Resolve the problems below."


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
        if service and service.waiting_s is not None:
            service = await _with_reason_of_wait(report, name, service)
        return await _describe_without_address(report, User("service", name), service)
    sharers = {user["name"]: None for row in report.addresses for user in row["users"]}
    report.say("Shared with", report.join([other for other in sharers if other != name]))
    await explain_serving(report, served, name, service)
    return True


async def _with_reason_of_wait(report: Report, name: str, service: Workload) -> Workload:
    """Adds the findings about a pending Service, and returns the Service with the controller's reason."""
    checked = await report.add_findings(Concerns(services=[name]))
    report.findings = [it for it in report.findings if it.kind not in (PENDING, CONTROLLER_DOWN)]
    if wait := next((it for it in checked.waits if it.service == name), None):
        # The finding about a full pool knows where that pool is defined.
        fix = _SEE_FINDINGS if any(it.kind == POOL_FULL for it in report.findings) else wait.advice
        return service._replace(reason=f"{wait.why[:1].upper()}{wait.why[1:]}.", fix=fix)
    return service


async def explain_serving(
    report: Report, served: Mapping[str, ServedAddress], name: str, service: Workload | None
) -> None:
    """Adds a Service's endpoints, its last move, its findings, and the reason if clients cannot reach it."""
    endpoints = service.endpoints if service else ()
    if service:
        ready = {it.node for it in endpoints if it.is_ready}
    else:  # the election knows only the endpoints of all Services that share an address
        ready = {node for entry in served.values() for node in entry.endpoints}
    hosts = ready.union(it.node for it in endpoints) - {""}
    await report.add_findings(Concerns(hosts=hosts))
    silent = hosts & report.silent_nodes()
    report.say("Endpoints", _describe_endpoints(endpoints, silent))
    for row in report.addresses:
        for tenure in service.tenures if service else ():
            # The condition lags behind the election by some seconds.
            if tenure.address == row["address"] and [*filter(None, [tenure.node])] == row["nodes"]:
                label = "Announced since" if tenure.node else "Unannounced since"
                report.say(label, _describe_tenure(tenure, is_only=len(report.addresses) == 1))
    outage = next((row for row in report.addresses if row["state"] == "unannounced"), None)
    is_idle = service is not None and not ready
    if outage or (is_idle and any(len(entry.services) > 1 for entry in served.values())):
        report.findings = [it for it in report.findings if it.kind != SERVICE_UNANNOUNCED]
        target, why = (outage["address"], outage["why"]) if outage else (name, "no endpoint is ready")
        report.say("Reason", f"Clients cannot reach {target}: {why}.")
        if hosts and silent == hosts:
            report.say("Fix", f"Its pods are on {listed(sorted(hosts))}. {_SEE_FINDINGS}")
        elif is_idle:
            report.say("Fix", _advise_on_pods(name, has_pods=bool(endpoints)))
    elif ready and ready <= silent:
        why = f"All its ready endpoints are on {listed(sorted(ready))}, where no daemon responds"
        report.say("Reason", f"{why}. Clients cannot reach it if the host is down too.")


def _describe_endpoints(endpoints: Sequence[Endpoint], silent: Collection[str]) -> str:
    parts = []
    for state, is_ready in (("ready", True), ("not ready", False)):
        if matching := [it for it in endpoints if it.is_ready == is_ready]:
            nodes = sorted({it.node for it in matching} - {""}, key=lambda node: (node not in silent, node))
            places = listed([f"{node} (not responding)" if node in silent else node for node in nodes])
            parts.append(f"{len(matching)} {state}" + (f" on {places}" if places else ""))
    return "; ".join(parts)


def _describe_tenure(tenure: Tenure, *, is_only: bool) -> str:
    ago = short_time(max(0, seconds_since(tenure.since)))
    text = f"{datetime.fromisoformat(tenure.since):%Y-%m-%d %H:%M} UTC, {ago} ago"
    text += "" if is_only else f" ({tenure.address})"
    return f"{text}. It last left {tenure.previous}, because {tenure.why}." if tenure.previous else text


def _advise_on_pods(service: str, *, has_pods: bool) -> str:
    namespace, _, name = service.partition("/")
    if has_pods:
        return f"See why the Service's pods are not ready: `kubectl -n {namespace} get pods -o wide`."
    command = f"kubectl -n {namespace} describe service {name}"
    return f"Start the Service's pods, or correct its selector: `{command}`."


async def describe_pod(report: Report, name: str) -> bool:
    """Describes the pod `NAMESPACE/NAME`. On Kubernetes, its allocations come from its node."""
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
    if pod and pod.node and report.addresses:
        await describe_isolation(report, name, pod.node)
    if pod or report.addresses:
        pod = await _add_findings_of_pod(report, name, pod)
    if all(row["state"] == "kept" for row in report.addresses):
        return await _describe_without_address(report, User("pod", name), pod) or bool(report.addresses)
    if pod and pod.fix:  # one of its networks has failed
        _explain(report, pod)
    return True


async def _add_findings_of_pod(report: Report, name: str, pod: Workload | None) -> Workload | None:
    """Adds the findings about a pod and its node. Returns the pod with the fix that follows from them."""
    await report.add_findings(Concerns(pods=[name], hosts=[pod.node] if pod else ()))
    if pod is None or pod.waiting_s is None:
        return pod
    report.findings = [it for it in report.findings if it.kind not in (POD_STUCK, POD_REJECTED)]
    return pod._replace(fix=_SEE_FINDINGS) if any(map(is_daemon_down, report.findings)) else pod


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
    await report.add_findings(Concerns())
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
