"""
Finds the Services that weaveipam should serve, but that are pending, degraded, contested or undeletable.

This module also reports a controller that is down, because that may be the cause.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from weaveipam.client.cluster_problems import ClusterProblem, Wait
from weaveipam.core.protocol.findings import POOL_FULL, Reference
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes.check.controller import LEADER_CHANGE_S, NAME, ControllerState
from weaveipam.daemon.kubernetes.check.object_helpers import age_s, get_or_none, list_named, seconds_since
from weaveipam.kube.client import CONFIG_MAPS, Client, InvalidError, Keep, Object
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_classes import CLASSES, served_classes
from weaveipam.kube.service_finalizers import leftover_finalizers, removal_command
from weaveipam.kube.service_messages import parse_rejection
from weaveipam.kube.service_status import (
    ASSIGNED,
    CONTESTED,
    DEGRADED,
    FOREIGN_STATUS,
    LOAD_BALANCERS,
    SERVICES,
    SETTINGS,
    TWO_CONTROLLERS,
)

CONTROLLER_DOWN, PENDING = "controller-down", "service-pending"
SERVICE_DEGRADED, SERVICE_CONTESTED = "service-degraded", "service-contested"
FINALIZER_LEFT = "service-finalizer-left"
DELETION_S = 30.0
"""Seconds for which a deleted Service may wait for another load balancer before it is reported."""
REASONS_MAX = 5
"""The most rejection reasons that get their own finding. One more finding covers the remaining Services."""
MESSAGE_CHARACTERS_MAX = 700
ENABLE = (
    "Set the Helm value services.enabled=true, or run `kubectl apply -k deploy/services` "
    "(deploy/addon/all beside another pod network)."
)

_TRANSIENT = ("", "DaemonsNotReady")
"""The reasons with which a new Service briefly waits during a leader change or a rollout."""
_WRITTEN_BY_OTHERS = (FOREIGN_STATUS, TWO_CONTROLLERS)
"""The reasons with which any addresses in the status come from another controller."""
_DEGRADED_CURE = "The Service keeps its current addresses until you change it."
_CONTESTED_CURE = "This finding ends 10 minutes after the other controller's last change."


class Pending(NamedTuple):
    """A Service without an address, or with only the addresses that another controller wrote."""

    name: str
    """`NAMESPACE/NAME`."""
    pending_s: float
    """Seconds since the Service was created or Service support was enabled, whichever is later."""
    is_enabled: bool = True
    """Whether Service support is enabled."""
    reason: str = ""
    """The reason in the controller's condition. Empty if the controller has not processed the Service."""
    message: str = ""


class ServiceProblems(NamedTuple):
    """The problems of the Services that only weaveipam would serve, sorted by Service."""

    pending: Sequence[Pending] = ()
    warnings: Sequence[ClusterProblem] = ()
    """The findings about Services that are degraded or contested, or that a finalizer keeps."""


async def read_problems(
    client: Client, deletion_s: float = DELETION_S, only: Collection[str] | None = None
) -> ServiceProblems:
    """Returns the problems of all Services, or `only` of the named ones. API client errors propagate."""
    settings = await get_or_none(client, CONFIG_MAPS, SETTINGS, client.access.namespace)

    def keep(item: Object) -> Object:
        problem = problem_of(item, settings, deletion_s) if is_ours(item, settings) else None
        return {"problem": problem} if problem else {}

    if only is None:
        items = await list_load_balancers(client, keep)
    else:
        found = await asyncio.gather(*(list_named(client, SERVICES, name) for name in only))
        items = [keep(item) for listed_items in found for item in listed_items]
    problems = [item["problem"] for item in items if item]
    pending = sorted(it for it in problems if isinstance(it, Pending))
    warnings = sorted((it for it in problems if isinstance(it, ClusterProblem)), key=attrgetter("subject"))
    return ServiceProblems(pending, list(_summarize(warnings)))


def is_ours(item: Object, settings: Object | None) -> bool:
    """Returns whether weaveipam should serve a Service, given the ConfigMap `SETTINGS` if that exists."""
    classes = {CLASSES[0]} if settings is None else served_classes(settings.get("data") or {})
    return item["spec"].get("type") == "LoadBalancer" and item["spec"].get("loadBalancerClass", "") in classes


def problem_of(
    item: Object, settings: Object | None, deletion_s: float = DELETION_S
) -> Pending | ClusterProblem | None:
    """Returns why a Service of ours is pending, or the warning about it, or None if it has neither."""
    metadata, condition = item["metadata"], condition_of(item, ASSIGNED)
    has_address = ((item.get("status") or {}).get("loadBalancer") or {}).get("ingress")
    if (has_address and condition.get("reason") not in _WRITTEN_BY_OTHERS) or "deletionTimestamp" in metadata:
        return _warning(item, deletion_s)
    why = (condition["reason"], condition["message"]) if condition.get("status") == "False" else ()
    name, pending_s = f"{metadata['namespace']}/{metadata['name']}", min(age_s(item), age_s(settings))
    return Pending(name, pending_s, settings is not None, *why)


def _warning(item: Object, deletion_s: float) -> ClusterProblem | None:
    """Returns the finding for a Service that is degraded or contested, or whose deletion is blocked."""
    metadata = item["metadata"]
    name = f"{metadata['namespace']}/{metadata['name']}"
    if deleted_at := metadata.get("deletionTimestamp"):
        finalizers = ", ".join(leftover_finalizers(item))
        if not finalizers or seconds_since(deleted_at) < deletion_s:
            return None
        cure = (f"If the load balancer that added the finalizer is gone, run `{removal_command(item)}`.",)
        cause = f"Service {name} is deleted, but the finalizer {finalizers} keeps it and its address."
        return ClusterProblem(FINALIZER_LEFT, cause, name, steps=cure, services=(name,))
    if condition := condition_of(item, CONTESTED):
        cause = f"Service {name} is contested: {condition['message'][:MESSAGE_CHARACTERS_MAX]}."
        return ClusterProblem(SERVICE_CONTESTED, cause, name, steps=(_CONTESTED_CURE,), services=(name,))
    if condition := condition_of(item, DEGRADED):
        cause = f"Service {name} is degraded: {condition['message'][:MESSAGE_CHARACTERS_MAX]}"
        return ClusterProblem(SERVICE_DEGRADED, cause, name, steps=(_DEGRADED_CURE,), services=(name,))
    return None


def _summarize(warnings: Sequence[ClusterProblem]) -> Iterator[ClusterProblem]:
    """Yields the first `REASONS_MAX` findings of each kind, and one that lists the remaining Services."""
    for kind in (FINALIZER_LEFT, SERVICE_CONTESTED, SERVICE_DEGRADED):
        of_kind = [finding for finding in warnings if finding.kind == kind]
        yield from of_kind[:REASONS_MAX]
        if rest := tuple(finding.subject for finding in of_kind[REASONS_MAX:]):
            cause = f"More Services have such a problem: {listed(rest)}."
            cure = ("Run `kubectl describe service` for each.",)
            yield ClusterProblem(kind, cause, steps=cure, services=rest)


async def list_load_balancers(client: Client, keep: Keep) -> list[Object]:
    """
    Lists the LoadBalancer Services, and returns the non-empty results of applying `keep` to each.

    On older API servers, `keep` also receives Services of other types. API client errors propagate.
    """
    try:
        listing = await client.listing(SERVICES, fields=LOAD_BALANCERS, keep=keep)
    except InvalidError:  # this field selector needs Kubernetes 1.31
        listing = await client.listing(SERVICES, keep=keep)
    return [item for item in listing.items if item]


def findings(
    controller: ControllerState, pending: Sequence[Pending], namespace: str
) -> Iterator[ClusterProblem]:
    """
    Yields one finding for each reason why Services are pending or the controller is down.

    While the controller is down, its earlier messages about Services are ignored, because they may be
    outdated.
    """
    served = [service for service in pending if service.is_enabled]
    if controller.cure and (controller.is_installed or served):
        cause = f"No controller is working: {controller.why}. Deleted Nodes keep their addresses, and "
        cause += "WeavePools, NetworkAttachmentDefinitions and claims are not served." + (
            f" {_describe_pending(served)}." if served else ""
        )
        why = f"no controller is working: {controller.why}"
        yield _finding(CONTROLLER_DOWN, cause, served, why, controller.cure)
    elif not controller.cure:
        overdue = [it for it in served if it.reason not in _TRANSIENT or it.pending_s >= LEADER_CHANGE_S]
        yield from _rejection_findings([service for service in overdue if service.reason])
        if unprocessed := [service for service in overdue if not service.reason]:
            cure = f"Correct the error in `kubectl -n {namespace} logs -l app.kubernetes.io/name={NAME}`."
            cause = f"{_describe_pending(unprocessed)}. The controller has reported no reason."
            yield _finding(PENDING, cause, unprocessed, "the controller has reported no reason", (cure,))
    if disabled := [service for service in pending if not service.is_enabled]:
        why = f"the class is {CLASSES[0]}, but Services are not turned on"
        yield _finding(PENDING, f"{_describe_pending(disabled)}: {why}.", disabled, why, (ENABLE,))


def _finding(
    kind: str, cause: str, services: Sequence[Pending], why: str, steps: tuple[str, ...]
) -> ClusterProblem:
    """Returns the finding for Services that wait for something other than a pool."""
    waits = tuple(Wait(service.name, why, " ".join(steps)) for service in services)
    return ClusterProblem(kind, cause, steps=steps, services=_names(services), waits=waits)


def _rejection_findings(services: Sequence[Pending]) -> Iterator[ClusterProblem]:
    """Yields the findings for Services that the controller has rejected, most frequent reason first."""
    by_reason: dict[tuple[str, str], list[Pending]] = {}
    for service in services:
        by_reason.setdefault((service.reason, service.message), []).append(service)
    groups = sorted(by_reason.values(), key=len, reverse=True)
    yield from map(_rejection_finding, groups[:REASONS_MAX])
    if rest := sorted(service for group in groups[REASONS_MAX:] for service in group):
        waits = tuple(wait for group in groups[REASONS_MAX:] for wait in _rejection_finding(group).waits)
        yield ClusterProblem(
            PENDING,
            f"{_describe_pending(rest)}.",
            steps=("See the reason of each: `weaveipam describe service NAMESPACE/NAME`.",),
            services=_names(rest),
            waits=waits,
        )


def _rejection_finding(services: Sequence[Pending]) -> ClusterProblem:
    """Returns the finding for Services whose conditions have the same reason and message."""
    rejection = parse_rejection(services[0].reason, services[0].message)
    why, advice = rejection.cause[:MESSAGE_CHARACTERS_MAX], f"{rejection.advice[:MESSAGE_CHARACTERS_MAX]}."
    return ClusterProblem(
        PENDING,
        f"{_describe_pending(services)}: {why}",
        steps=(advice,),
        causes=tuple(Reference(POOL_FULL, pool) for pool in rejection.full_pools),
        pools=rejection.pools,
        services=_names(services),
        addresses=rejection.addresses,
        waits=tuple(Wait(it.name, why, advice, rejection.pools, rejection.addresses) for it in services),
    )


def _names(services: Sequence[Pending]) -> tuple[str, ...]:
    return tuple(service.name for service in services)


def _describe_pending(services: Sequence[Pending]) -> str:
    names = listed(_names(services))
    subject = f"Services {names} have" if services[1:] else f"Service {names} has"
    origin = " from weaveipam" if services[0].reason in _WRITTEN_BY_OTHERS else ""
    return f"{subject} no address{origin}"
