"""
Reads and builds the metadata and status of NetworkInstances, IPPrefixes and IPClaims.

The `Synced` condition reports whether the daemons responded, and `Ready` reports whether the object got what
it requests. Each IPPrefix and IPClaim corresponds to a *claim* in the planner
(`weaveipam.integrations.nephio`), which allocates its prefix or address from the daemons.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from weaveipam.integrations.nephio import inheritance, values
from weaveipam.integrations.nephio.documents import read_claim, read_names
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.values import InstanceName, Owner
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.objects import Condition, condition_of, with_conditions

INSTANCES = Kind("networkinstances", values.GROUP, values.VERSION, values.INSTANCE)
PREFIXES = Kind("ipprefixes", values.GROUP, values.VERSION, values.PREFIX)
CLAIMS = Kind("ipclaims", values.GROUP, values.VERSION, values.CLAIM)

FINALIZER = "ipam.nephio.org/finalizer"
CLAIMED_AS = "weaveipam.io/claimed-as"
"""The annotation with an object's `ClaimId`. It is written before claiming, so that no claim can leak."""
LAST_PREFIX = "weaveipam.io/last-prefix"
"""The annotation with the prefix that an object has lost, and gets back if possible."""
INHERITED = "weaveipam.io/inherited"
"""The annotation with the mark of the prefix that k8s-ipam allocated to an object (see `inheritance`)."""
FIRST_VERSION = "weaveipam.io/first-version"
"""The annotation with the first `resourceVersion` seen, which orders objects created in the same second."""

_SYNCED = Condition("Synced", is_true=True, reason="ReconcileSuccess", message="The daemons have responded.")


class ClaimId(NamedTuple):
    """Identifies an object's claim in the planner."""

    instance: InstanceName
    owner: Owner


def annotation(item: Object, name: str) -> str:
    """Returns the value of an annotation, or an empty string if it is missing."""
    return str((item["metadata"].get("annotations") or {}).get(name, ""))


def is_deleted(item: Object) -> bool:
    """Returns whether an object has been deleted, and is only waiting for its finalizers."""
    return "deletionTimestamp" in item["metadata"]


def status_prefix(item: Object) -> str:
    """Returns the prefix in an object's status, or an empty string if there is none."""
    return str((item.get("status") or {}).get("prefix", ""))


def has_stale_status(item: Object) -> bool:
    """Returns whether an object was created, changed or deleted since its status was last written."""
    return bool(condition_of(item, "Ready").get("observedGeneration") != item["metadata"]["generation"])


def is_refused(item: Object) -> bool:
    """Returns whether the daemons have rejected the object's current spec."""
    ready = condition_of(item, "Ready")
    is_current = ready.get("observedGeneration") == item["metadata"]["generation"]
    return is_current and (ready.get("status"), condition_of(item, "Synced").get("status")) == (
        "False",
        "True",
    )


def age(item: Object) -> tuple[str, int, str]:
    """Returns a sort key that puts older objects first, and gives every controller replica the same order."""
    metadata = item["metadata"]
    version = annotation(item, FIRST_VERSION) if recorded_id(item) else metadata["resourceVersion"]
    return (
        metadata["creationTimestamp"],
        int(version) if re.fullmatch("[0-9]{1,30}", version) else 0,
        metadata["name"],
    )


def wanted_id(item: Object) -> ClaimId | None:
    """Returns the ID of the claim that an object's `spec` requests, or None if it specifies no instance."""
    with suppress(PlanError):
        return ClaimId(*read_names(item))
    return None


def recorded_id(item: Object) -> ClaimId | None:
    """
    Returns the claim ID in an object's `CLAIMED_AS` annotation, or None.

    An annotation that is invalid, or was copied from another object, is ignored.
    """
    with suppress(ValueError, TypeError):
        instance, owner = (map(str, part) for part in json.loads(annotation(item, CLAIMED_AS)))
        claim_id = ClaimId(InstanceName(*instance), Owner(*owner))
        if (claim_id.owner.namespace, claim_id.owner.name) == (
            item["metadata"]["namespace"],
            item["metadata"]["name"],
        ):
            return claim_id
    return None


def with_annotation(item: Object, name: str, value: str) -> dict[str, Any]:
    """Returns the object's metadata with an annotation set, or removed if the value is empty."""
    others = {key: text for key, text in (item["metadata"].get("annotations") or {}).items() if key != name}
    return {"annotations": others | ({name: value} if value else {})}


def claim_metadata(item: Object, claim_id: ClaimId) -> dict[str, Any]:
    """Returns the annotations and finalizers that must be written to an object before its claim is made."""
    finalizers = list(dict.fromkeys([*(item["metadata"].get("finalizers") or ()), FINALIZER]))
    annotations = with_annotation(item, CLAIMED_AS, json.dumps(claim_id))["annotations"]
    if recorded_id(item) is None:
        annotations[FIRST_VERSION] = item["metadata"]["resourceVersion"]
        if mark := _inherited_mark(item):
            annotations[INHERITED] = mark
    return {"annotations": annotations, "finalizers": finalizers}


def _inherited_mark(item: Object) -> str:
    """Returns the mark for the prefix in a status that k8s-ipam wrote, or else an empty string."""
    if "observedGeneration" in condition_of(item, "Ready"):  # k8s-ipam does not write this field
        return ""
    with suppress(PlanError):
        claim = read_claim({**item, "status": {"prefix": status_prefix(item)}})
        if claim.hint:
            return inheritance.mark_of(claim, inheritance.block_of(claim, claim.hint))
    return ""


def ready_status(item: Object, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the status for an object whose request has been fulfilled."""
    ready = Condition("Ready", is_true=True, reason="Ready", message="The request is fulfilled.")
    return {**fields, "conditions": with_conditions(item, _SYNCED, ready)}


def rejected_status(item: Object, fields: Mapping[str, Any], error: PlanError) -> dict[str, Any]:
    """Returns the status for a rejected object. A ready object stays ready while a daemon is unreachable."""
    is_unavailable, before = error.reason is Reason.UNAVAILABLE, condition_of(item, "Ready")
    if is_unavailable:
        conditions = [Condition("Synced", is_true=False, reason="ReconcileFailure", message=str(error))]
    else:
        conditions = [_SYNCED]
    is_current = before.get("observedGeneration") == item["metadata"]["generation"]
    if not (is_unavailable and is_current and before.get("status") == "True"):
        conditions.append(Condition("Ready", is_true=False, reason="Failed", message=str(error)))
    return {**fields, "conditions": with_conditions(item, *conditions)}
