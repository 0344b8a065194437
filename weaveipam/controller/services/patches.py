"""
Builds the merge patches and events that apply a `ServicePlan` to a Service.

The status conditions are authoritative, because users cannot write them. The labels and annotations repeat
the same facts for PureLB and for backups. This module performs no I/O.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence

from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services.assignment import ServicePlan
from weaveipam.controller.services.service import (
    ALLOCATED_BY,
    ALLOCATED_FOR,
    ALLOCATED_FROM,
    FINALIZER,
    MANAGED,
    MANAGED_RECORD,
    NOT_ANNOUNCED,
    POOL_TYPE,
    RE_EVALUATE,
    REQUEST_RECORD,
    SKIP_DAD,
    Service,
)
from weaveipam.kube.client import Object
from weaveipam.kube.events import Event
from weaveipam.kube.objects import Condition, condition_of, difference, with_conditions
from weaveipam.kube.service_status import (
    ANNOTATION,
    ANNOUNCED_BY,
    ANNOUNCERS,
    ASSIGNED,
    CONTESTED,
    DEGRADED,
    FOREIGN_STATUS,
    INHERITED,
    LABEL,
    RECORD,
    Announced,
    announced_by,
    kube_proxy_skip_label,
    text_of,
)

CONDITION = ASSIGNED
_CONDITIONS = (
    *(CONDITION, RECORD, REQUEST_RECORD, ANNOUNCERS, MANAGED_RECORD),
    *(CONTESTED, NOT_ANNOUNCED, DEGRADED, ANNOUNCED_BY),
)
BRAND = "PureLB"
"""The value of `ALLOCATED_BY`. PureLB recognizes no other value, and users must be able to switch back."""
_POOL_TYPES = {"layer2": "local", "local": "local", "remote": "remote", "bgp": "remote"}
"""The value of PureLB's annotation `POOL_TYPE` for each mode that has one."""
_ADDRESS_ANNOTATIONS = (ALLOCATED_BY, ALLOCATED_FROM, ALLOCATED_FOR, POOL_TYPE, SKIP_DAD, ANNOTATION)
_PURELB_ANNOUNCING_PREFIX = "purelb.io/announcing"
"""The prefix of the annotations in which PureLB recorded the announcing node. Nothing updates them now."""


def metadata_change(service: Service, plan: ServicePlan) -> Object:
    """Returns the merge patch for a Service's labels and annotations. It is empty if they are correct."""
    annotations = {
        key: text
        for key, text in service.annotations.items()
        if key not in _ADDRESS_ANNOTATIONS and not key.startswith(_PURELB_ANNOUNCING_PREFIX)
    }
    labels = {key: text for key, text in service.metadata.get("labels", {}).items() if key != LABEL}
    if plan.wait is None:
        for key in filter(service.flag, RE_EVALUATE):
            del annotations[key]
    if plan.addresses:
        annotations |= _annotations(service, plan)
    elif plan.wait and service.previous:
        # Keep the previous addresses, because a restored Service may arrive before its pool.
        annotations[ANNOTATION] = service.annotations[ANNOTATION]
    before = {"annotations": service.annotations, "labels": service.metadata.get("labels", {})}
    return difference(before, {"annotations": annotations, "labels": labels})


def _annotations(service: Service, plan: ServicePlan) -> dict[str, str]:
    before = service.annotations
    entries = announcement_entries(service, plan)
    first_source = next(iter(plan.addresses.values()))
    names = ", ".join(dict.fromkeys(source.name for source in plan.addresses.values() if source))
    annotations = {
        ALLOCATED_BY: BRAND,
        ALLOCATED_FROM: names or before.get(ALLOCATED_FROM, ""),
        ALLOCATED_FOR: _served_request(service, plan),
        POOL_TYPE: _POOL_TYPES.get(first_source.mode if first_source else entries[0].mode, ""),
        SKIP_DAD: "true" if any(entry.skips_dad for entry in entries) else "",
        ANNOTATION: text_of(entries),
    }
    return {key: text for key, text in annotations.items() if text}


def _served_request(service: Service, plan: ServicePlan) -> str:
    """
    Returns the digest of the request that the Service's addresses were chosen for.

    If the new request cannot be fulfilled yet, this is the old digest, so that the request still counts as
    changed at the next reconciliation.
    """
    return service.served_request if plan.wait else service.request


def announcement_entries(service: Service, plan: ServicePlan) -> list[Announced]:
    """
    Returns how nodes announce each address. An address whose source was deleted keeps its old entry.

    A pool without `services` has no mode, so an address keeps the mode that it has, and a new one gets
    `layer2`.
    """
    has_modes = all(source and source.has_mode for source in plan.addresses.values())
    before = {} if has_modes else {entry.address: entry for entry in announced_by(service.item)}
    entries = []
    for ip, source in plan.addresses.items():
        if source is None:
            entries.append(before.get(ip.address, Announced(ip.address, "auto")))
        elif source.has_mode:
            entries.append(source.announced(ip))
        else:
            mode = before[ip.address].mode if ip.address in before else "layer2"
            entries.append(source.announced(ip)._replace(mode=mode))
    return entries


def status_change(service: Service, plan: ServicePlan, *, is_served: bool) -> Object:
    """
    Returns the merge patch for a Service's status, which is empty if the status is up to date.

    If the Service is no longer served, the patch removes our conditions.
    """
    change: Object = {}
    texts = [ip.address for ip in plan.addresses]
    if texts != [entry.get("ip") for entry in service.ingress]:
        change["loadBalancer"] = {"ingress": [{"ip": text, "ipMode": "VIP"} for text in texts] or None}
    wanted = {condition.type: condition for condition in _conditions(service, plan)} if is_served else {}
    before = {
        name: (existing["reason"], existing["message"])
        for name in _CONDITIONS
        if (existing := condition_of(service.item, name))
    }
    if before != {name: (condition.reason, condition.message) for name, condition in wanted.items()}:
        written = with_conditions(service.item, *wanted.values())
        unwanted = before.keys() - wanted.keys()
        change["conditions"] = [entry for entry in written if entry["type"] not in unwanted] or None
    return change


def stop_announcing_change(service: Service) -> Object:
    """Returns the status patch that makes nodes stop announcing a Service, which keeps its addresses."""
    record = condition_of(service.item, RECORD)
    if record.get("status") != "True":
        return {}
    withdrawn = Condition(RECORD, False, "ClassNotServed", record["message"])
    return {
        "conditions": [it for it in with_conditions(service.item, withdrawn) if it["type"] != ANNOUNCED_BY]
    }


def _conditions(service: Service, plan: ServicePlan) -> Iterator[Condition]:
    """Yields our conditions for a Service. Users can read conditions, but cannot change them."""
    texts = ", ".join(ip.address for ip in plan.addresses)
    reason, message = plan.wait[:2] if plan.wait else ("Assigned", f"the Service has {texts}")
    yield Condition(CONDITION, plan.wait is None, reason, message)
    if plan.addresses:
        is_inherited = service.is_inherited and plan.addresses.keys() >= set(service.addresses)
        entries = text_of(announcement_entries(service, plan))
        yield Condition(RECORD, True, INHERITED if is_inherited else "Assigned", entries)
        static_request = service.served_static_request if plan.wait else service.static_request
        yield Condition(REQUEST_RECORD, True, static_request, _served_request(service, plan))
    if announcers := next((it.announcers for it in plan.addresses.values() if it and it.announcers), None):
        yield Condition(ANNOUNCERS, True, "Assigned", json.dumps(announcers, separators=(",", ":")))
    managers = service.managers
    managed: dict[str, list[AddressRange]] = {}
    for ip, source in plan.addresses.items():
        name = source.name if source and source.external_ipam else managers.get(ip)
        if name:
            managed.setdefault(name, []).append(ip)
    if text := _managed_text(managed):
        yield Condition(MANAGED_RECORD, True, "Assigned", text)
    yield from plan.conditions


def _managed_text(managed: Mapping[str, Sequence[AddressRange]]) -> str | None:
    groups = {name: [ip.address for ip in sorted(ips)] for name, ips in sorted(managed.items())}
    return json.dumps(groups, separators=(",", ":")) if groups else None


def managed_change(
    service: Service, managed: Mapping[str, Sequence[AddressRange]], *, finalizer: bool
) -> Object:
    """
    Returns the metadata patch that records which external IPAMs hold addresses for a Service.

    `managed` has the addresses by group name, and `finalizer` is whether the Service needs our finalizer.
    """
    change: Object = {}
    text = _managed_text(managed)
    if text != service.annotations.get(MANAGED):
        change["annotations"] = {MANAGED: text}
    # The API server refuses new finalizers for an object that is being deleted.
    if finalizer != service.has_finalizer and not (finalizer and "deletionTimestamp" in service.metadata):
        others = [name for name in service.metadata.get("finalizers", ()) if name != FINALIZER]
        change["finalizers"] = [*others, FINALIZER] if finalizer else others
    return change


def has_condition(service: Service) -> bool:
    """Returns whether a Service has our `AddressAssigned` condition, whatever its status."""
    return bool(condition_of(service.item, CONDITION))


def was_assigned(service: Service) -> bool:
    """Returns whether a Service's `AddressAssigned` condition is true. Users cannot remove this condition."""
    return condition_of(service.item, CONDITION).get("status") == "True"


def events(before: Service, plan: ServicePlan) -> Iterator[Event]:
    """Yields the events for a plan that has been applied. Most reasons are the same as in PureLB."""
    lost = [str(ip) for ip in before.addresses if ip not in plan.addresses]
    if lost and condition_of(before.item, CONDITION).get("reason") != FOREIGN_STATUS:
        yield Event("AddressReleased", f"released {', '.join(lost)}", is_warning=False)
    new = [f"{ip} from {source}" for ip, source in plan.addresses.items() if ip not in before.addresses]
    if new:
        yield Event("AddressAssigned", f"assigned {', '.join(new)}", is_warning=False)
    if plan.wait and plan.wait.is_warning:
        yield Event("AllocationFailed", plan.wait.message)
    yield from plan.notes
    if plan.addresses and (label := kube_proxy_skip_label(before.item)):
        message = f"nodes close the ports of this Service, because its label {label} hides it from kube-proxy"
        yield Event("PortsClosed", f"{message}. Remove the label")
