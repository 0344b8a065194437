"""Reads and builds the metadata and the status of NetworkInstances, IPPrefixes and IPClaims."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from weaveipam.integrations.nephio import values
from weaveipam.integrations.nephio.documents import read_names
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.values import InstanceName, Owner
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.objects import Condition, condition_of, with_conditions

INSTANCES = Kind("networkinstances", values.GROUP, values.VERSION, values.INSTANCE)
PREFIXES = Kind("ipprefixes", values.GROUP, values.VERSION, values.PREFIX)
CLAIMS = Kind("ipclaims", values.GROUP, values.VERSION, values.CLAIM)

FINALIZER = "ipam.nephio.org/finalizer"
CLAIMED_AS = "weaveipam.io/claimed-as"
"""An annotation with the `ClaimId` of an object. It is written before the claim, so that none is lost."""
LAST_PREFIX = "weaveipam.io/last-prefix"
"""An annotation with the prefix that an object has lost. It gets this one again if possible."""
FIRST_VERSION = "weaveipam.io/first-version"
"""An annotation with the first `resourceVersion` that a controller saw. It orders objects of one second."""

_SYNCED = Condition("Synced", is_true=True, reason="ReconcileSuccess", message="The daemons have answered.")


class ClaimId(NamedTuple):
    """Identifies the claim of an object at the planner."""

    instance: InstanceName
    owner: Owner


def annotation(item: Object, name: str) -> str:
    """The value of an annotation; empty if it is missing."""
    return str((item["metadata"].get("annotations") or {}).get(name, ""))


def is_deleted(item: Object) -> bool:
    """Whether an object is deleted, and only waits for its finalizers."""
    return "deletionTimestamp" in item["metadata"]


def shown_prefix(item: Object) -> str:
    """The prefix in the status; empty if there is none."""
    return str((item.get("status") or {}).get("prefix", ""))


def is_unanswered(item: Object) -> bool:
    """Whether an object is new, changed or deleted, and no controller has answered that yet."""
    return bool(condition_of(item, "Ready").get("observedGeneration") != item["metadata"]["generation"])


def is_refused(item: Object) -> bool:
    """Whether the daemons have refused what an object asks for now."""
    ready = condition_of(item, "Ready")
    is_current = ready.get("observedGeneration") == item["metadata"]["generation"]
    return is_current and (ready.get("status"), condition_of(item, "Synced").get("status")) == (
        "False",
        "True",
    )


def age(item: Object) -> tuple[str, int, str]:
    """Sorts older objects first. All controllers get the same order."""
    about = item["metadata"]
    version = annotation(item, FIRST_VERSION) if noted_id(item) else about["resourceVersion"]
    return (
        about["creationTimestamp"],
        int(version) if re.fullmatch("[0-9]{1,30}", version) else 0,
        about["name"],
    )


def wanted_id(item: Object) -> ClaimId | None:
    """The claim that the `spec` of an object asks for. None: it names no instance."""
    with suppress(PlanError):
        return ClaimId(*read_names(item))
    return None


def noted_id(item: Object) -> ClaimId | None:
    """The claim that an object may have. An annotation that was copied from another object is ignored."""
    with suppress(ValueError, TypeError):
        instance, owner = (map(str, part) for part in json.loads(annotation(item, CLAIMED_AS)))
        claim_id = ClaimId(InstanceName(*instance), Owner(*owner))
        if (claim_id.owner.namespace, claim_id.owner.name) == (
            item["metadata"]["namespace"],
            item["metadata"]["name"],
        ):
            return claim_id
    return None


def annotated(item: Object, name: str, value: str) -> dict[str, Any]:
    """The metadata that set an annotation. An empty value removes it."""
    others = {key: text for key, text in (item["metadata"].get("annotations") or {}).items() if key != name}
    return {"annotations": others | ({name: value} if value else {})}


def claiming(item: Object, claim_id: ClaimId) -> dict[str, Any]:
    """The metadata that an object needs before it claims."""
    finalizers = list(dict.fromkeys([*(item["metadata"].get("finalizers") or ()), FINALIZER]))
    annotations = annotated(item, CLAIMED_AS, json.dumps(claim_id))["annotations"]
    if noted_id(item) is None:
        annotations[FIRST_VERSION] = item["metadata"]["resourceVersion"]
    return {"annotations": annotations, "finalizers": finalizers}


def served(item: Object, fields: Mapping[str, Any]) -> dict[str, Any]:
    """The status of an object that has what it asks for."""
    ready = Condition("Ready", is_true=True, reason="Ready", message="It has what it asks for.")
    return {**fields, "conditions": with_conditions(item, _SYNCED, ready)}


def refused(item: Object, fields: Mapping[str, Any], error: PlanError) -> dict[str, Any]:
    """The status after a refusal. An object that is ready stays so while a daemon does not answer."""
    is_away, before = error.reason is Reason.UNAVAILABLE, condition_of(item, "Ready")
    if is_away:
        conditions = [Condition("Synced", is_true=False, reason="ReconcileFailure", message=str(error))]
    else:
        conditions = [_SYNCED]
    is_current = before.get("observedGeneration") == item["metadata"]["generation"]
    if not (is_away and is_current and before.get("status") == "True"):
        conditions.append(Condition("Ready", is_true=False, reason="Failed", message=str(error)))
    return {**fields, "conditions": with_conditions(item, *conditions)}
