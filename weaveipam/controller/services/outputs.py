"""What the controller writes into a Service.  Without I/O."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from weaveipam.controller.book import Place
from weaveipam.controller.deletion import Finding
from weaveipam.controller.services.deciding import Plan
from weaveipam.controller.services.service import (
    ALLOCATED_BY,
    ALLOCATED_FOR,
    ALLOCATED_FROM,
    FINALIZER,
    MANAGED,
    POOL_TYPE,
    RE_EVALUATE,
    SKIP_DAD,
    Service,
)
from weaveipam.kube.announced import ANNOTATION, LABEL, Announced, announced_by, text_of
from weaveipam.kube.client import Object
from weaveipam.kube.objects import Condition, condition_of, difference, with_conditions

CONDITION = "weaveipam.io/AddressAssigned"
BRAND = "PureLB"
"""PureLB only recognises addresses with this value, so users can switch back."""
_OF_ADDRESSES = (ALLOCATED_BY, ALLOCATED_FROM, ALLOCATED_FOR, POOL_TYPE, SKIP_DAD, ANNOTATION)
_OF_PURELB_NODES = "purelb.io/announcing"
"""These annotations name the node of PureLB that announced an address. Nobody updates them any more."""


def metadata_change(service: Service, plan: Plan) -> Object:
    """The merge patch for the labels and annotations. It is empty if they are right."""
    notes = {
        key: text
        for key, text in service.annotations.items()
        if key not in _OF_ADDRESSES and not key.startswith(_OF_PURELB_NODES)
    }
    labels = {key: text for key, text in service.about.get("labels", {}).items() if key != LABEL}
    if plan.wait is None and service.switch(RE_EVALUATE):
        del notes[RE_EVALUATE]
    if plan.addresses:
        labels[LABEL] = "true"
        notes |= _annotations(service, plan)
    before = {"annotations": service.annotations, "labels": service.about.get("labels", {})}
    return difference(before, {"annotations": notes, "labels": labels})


def erased(before: Service, now: Service) -> dict[str, str]:
    """Our annotations that another program has removed from a Service with addresses."""
    is_erased = ALLOCATED_FOR in before.annotations and ALLOCATED_FOR not in now.annotations
    if not (is_erased and now.addresses and before.about["uid"] == now.about["uid"]):
        return {}
    return {key: text for key, text in before.annotations.items() if key in {*_OF_ADDRESSES, MANAGED}}


def _annotations(service: Service, plan: Plan) -> dict[str, str]:
    before = service.annotations
    entries = [
        source.announced(place) if source else _as_before(service, place)
        for place, source in plan.addresses.items()
    ]
    names = ", ".join(dict.fromkeys(source.name for source in plan.addresses.values() if source))
    notes = {
        ALLOCATED_BY: BRAND,
        ALLOCATED_FROM: names or before.get(ALLOCATED_FROM, ""),
        ALLOCATED_FOR: before.get(ALLOCATED_FOR, service.request) if plan.wait else service.request,
        POOL_TYPE: "" if entries[0].mode == "auto" else entries[0].mode,
        SKIP_DAD: "true" if any(entry.skips_dad for entry in entries) else "",
        ANNOTATION: text_of(entries),
    }
    return {key: text for key, text in notes.items() if text}


def _as_before(service: Service, place: Place) -> Announced:
    """How an address is announced whose group is gone."""
    for entry in announced_by(service.item):
        if entry.address == place.address:
            return entry
    kind = service.annotations.get(POOL_TYPE)
    mode: Any = kind if kind in {"local", "remote"} else "auto"
    return Announced(place.address, mode, skips_dad=bool(service.switch(SKIP_DAD)))


def status_change(service: Service, plan: Plan, *, is_served: bool) -> Object:
    """
    The merge patch for the status. It is empty if that is right.

    A Service that is no longer served loses the condition.
    """
    change: Object = {}
    texts = [place.address for place in plan.addresses]
    if texts != [entry.get("ip") for entry in service.ingress]:
        change["loadBalancer"] = {"ingress": [{"ip": text, "ipMode": "VIP"} for text in texts] or None}
    before = condition_of(service.item, CONDITION)
    if not is_served:
        if before:
            left = [each for each in service.item["status"]["conditions"] if each is not before]
            change["conditions"] = left or None
        return change
    reason, message = plan.wait[:2] if plan.wait else ("Assigned", f"the Service has {', '.join(texts)}")
    if (before.get("reason"), before.get("message")) != (reason, message):
        condition = Condition(CONDITION, plan.wait is None, reason, message)
        change["conditions"] = with_conditions(service.item, condition)
    return change


def managed_change(service: Service, managed: Mapping[str, Sequence[Place]], *, finalizer: bool) -> Object:
    """The merge patch for the metadata that says which managers have addresses for a Service."""
    change: Object = {}
    groups = {name: [it.address for it in sorted(places)] for name, places in sorted(managed.items())}
    text = json.dumps(groups, separators=(",", ":")) if groups else None
    if text != service.annotations.get(MANAGED):
        change["annotations"] = {MANAGED: text}
    # The API server refuses new finalizers for an object that is being deleted.
    if finalizer != service.has_finalizer and not (finalizer and "deletionTimestamp" in service.about):
        others = [name for name in service.about.get("finalizers", ()) if name != FINALIZER]
        change["finalizers"] = [*others, FINALIZER] if finalizer else others
    return change


def has_condition(service: Service) -> bool:
    """Whether the status has our condition."""
    return bool(condition_of(service.item, CONDITION))


def was_assigned(service: Service) -> bool:
    """Whether our condition says that the Service has its addresses. Users cannot remove it."""
    return condition_of(service.item, CONDITION).get("status") == "True"


def findings(before: Service, plan: Plan) -> Iterator[Finding]:
    """The events for a plan that was carried out. Their reasons are those of PureLB."""
    if lost := [str(place) for place in before.addresses if place not in plan.addresses]:
        yield Finding("AddressReleased", f"released {', '.join(lost)}", is_warning=False)
    new = [
        f"{place} from {source}" for place, source in plan.addresses.items() if place not in before.addresses
    ]
    if new:
        yield Finding("AddressAssigned", f"assigned {', '.join(new)}", is_warning=False)
    if plan.wait and plan.wait.is_warning:
        yield Finding("AllocationFailed", plan.wait.message)
    yield from plan.notes
