"""
Explains where a Service gets less than its manifest asks for, although it does not wait for an address.

A *shortfall* can leave clients without the address that they expect, so it becomes the `Degraded` condition,
which `check` reports. The other warnings are only events. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator

from weaveipam.controller.services.assignment import ClusterState, ServicePlan, advise_move
from weaveipam.controller.services.fencing import FENCE
from weaveipam.controller.services.service import (
    ADDRESSES,
    ALLOCATED_FOR,
    IGNORED,
    MANAGED,
    POOLS,
    RE_EVALUATE,
    SHARING,
    Service,
    parse_ips,
)
from weaveipam.core.protocol.wording import nearest
from weaveipam.kube.events import MESSAGE_MAX, Event
from weaveipam.kube.objects import Condition
from weaveipam.kube.service_finalizers import leftover_finalizers, removal_command
from weaveipam.kube.service_status import ANNOTATION, DEGRADED, RESERVED_BY_LINK

_IGNORED = "AnnotationIgnored"
_READ = [key.partition("/")[2] for key in (ADDRESSES[0], POOLS, SHARING[0], RE_EVALUATE[0])]
"""The names of our annotations that users set on a Service."""
_WRITTEN = {ALLOCATED_FOR, ANNOTATION, FENCE, MANAGED}


def add_to_plan(service: Service, plan: ServicePlan, state: ClusterState) -> bool:
    """Adds the warnings and the condition to a Service's plan. Returns whether it has a shortfall."""
    unassigned = list(_unassigned_static_ips(service, plan))
    shortfalls = [*unassigned, *_reserved_addresses(service, plan, state), *_unknown_annotations(service)]
    shortfalls += unannounced_external_ips(service, plan, state)
    if shortfalls:
        message = ". ".join(event.message for event in shortfalls)[:MESSAGE_MAX]
        plan.conditions.append(Condition(DEGRADED, True, shortfalls[0].reason, message))
    plan.notes += [*shortfalls, *_ignored_annotations(service)]
    if not (plan.wait or unassigned):  # those explain the difference better
        plan.notes += _unused_annotations(service, plan)
    return bool(shortfalls)


def _unassigned_static_ips(service: Service, plan: ServicePlan) -> Iterator[Event]:
    """Yields a warning if the Service keeps the addresses that it had before an upgrade or a migration."""
    if plan.wait or plan.external_request:
        return
    families = {ip.family for ip in plan.addresses}
    specified = [ip for ip in parse_ips(service.specified_addresses) if ip.family in families]
    if missing := [ip.address for ip in specified if ip not in plan.addresses]:
        message = (
            f"the Service requests {', '.join(missing)}, but keeps {', '.join(map(str, plan.addresses))}, "
            "because an upgrade or a migration changes no address. Correct the request, or move the Service: "
            f"{service.re_evaluate_command}"
        )
        yield Event(_IGNORED, message)


def _reserved_addresses(service: Service, plan: ServicePlan, state: ClusterState) -> Iterator[Event]:
    """Yields a warning for each address that a subnet of the nodes reserves, such as for broadcasts."""
    for ip, source in plan.addresses.items():
        role = state.table.in_use.get(ip, "")
        if role.startswith(RESERVED_BY_LINK):
            message = f"{ip} is {role}, so clients may not reach it. {advise_move(service, ip, source)}"
            yield Event("AddressReserved", message)


def unannounced_external_ips(service: Service, plan: ServicePlan, state: ClusterState) -> Iterator[Event]:
    """
    Yields a warning if `spec.externalIPs` has addresses that only weaveipam would announce.

    A pool can also contain the addresses of nodes and gateways, which are reachable without us.
    """
    texts = [
        ip.address
        for ip in parse_ips(service.spec.get("externalIPs", ()))
        if (source := state.catalog.source_of(ip, service)) and source.mode != "none"
        if not any(ip in known for known in (plan.addresses, state.table.node_addresses, state.table.in_use))
    ]
    if texts:
        advice = f"Request it with the annotation {ADDRESSES[0]}: {','.join(texts)}"
        if not service.is_load_balancer:
            advice += ", and set the type to LoadBalancer"
        message = f"{', '.join(texts)} is in spec.externalIPs, which weaveipam does not announce. {advice}"
        yield Event("ExternalIPNotAnnounced", message)


def _ignored_annotations(service: Service) -> Iterator[Event]:
    for key, advice in IGNORED.items():
        if service.annotations.get(key, "").strip().lower() not in {"", "false"}:
            yield Event(_IGNORED, f"weaveipam ignores the annotation {key}. {advice}")


def _unknown_annotations(service: Service) -> Iterator[Event]:
    """Yields a warning for each misspelt annotation, which may have been meant to request an address."""
    for key in sorted(service.annotations):
        prefix, _, name = key.partition("/")
        if prefix == "weaveipam.io" and key not in _WRITTEN and name not in _READ:
            match = nearest(name, _READ)
            advice = f"Did you mean {prefix}/{match}?" if match else f"It reads only {', '.join(_READ)}"
            yield Event(_IGNORED, f"weaveipam does not know the annotation {key}. {advice}")


def _unused_annotations(service: Service, plan: ServicePlan) -> Iterator[Event]:
    """Yields a warning for each address annotation that is overridden, or asks for DHCP or another family."""
    for key in service.unused_annotations(plan.addresses):
        message = (
            f"the Service has {', '.join(map(str, plan.addresses))}, but {key} is "
            f"{service.annotations[key]!r}. Remove this annotation. To choose addresses, use {ADDRESSES[0]}"
        )
        yield Event(_IGNORED, message)


def finalizer_warning(service: Service) -> Event | None:
    """Returns the warning for a Service that has another load balancer's finalizer, or None."""
    names = leftover_finalizers(service.item)
    if not names:
        return None
    message = (
        f"the finalizer {', '.join(names)} would keep this Service and its address after a deletion. "
        f"If the load balancer that added it is gone, remove it: {removal_command(service.item)}"
    )
    return Event("LeftoverFinalizer", message)
