"""Helpers for Kubernetes objects: status conditions, CRD lookups and merge patches."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, NamedTuple, TypedDict

from weaveipam.kube.client import Client, ForbiddenError, Kind, NotFoundError, Object, Reader

DEFINITIONS = Kind("customresourcedefinitions", "apiextensions.k8s.io")
MESSAGE_CHARACTERS_MAX = 32_768
"""The length to which the message of a condition is truncated, which is the API server's limit."""
_IDENTITY = ("namespace", "name", "uid", "resourceVersion", "creationTimestamp", "deletionTimestamp")

VALUES_MAX = 100
"""The most values in one label selector, which keeps the URL below 8 kB."""


class Condition(NamedTuple):
    """A condition in an object's status."""

    type: str
    """The condition's type in CamelCase, such as `Ready`."""
    is_true: bool
    reason: str
    """A machine-readable reason in CamelCase."""
    message: str


class StatusCondition(TypedDict, total=False):
    """An entry of an object's `status.conditions`."""

    type: str
    status: str
    reason: str
    message: str
    observedGeneration: int
    lastTransitionTime: str
    severity: str
    """Only Cluster API has this field."""


def only_identity(item: Object) -> Object:
    """Returns an object stripped down to its namespace, name, UID, resource version and timestamps."""
    metadata = item["metadata"]
    return {"metadata": {key: metadata[key] for key in _IDENTITY if key in metadata}}


def condition_of(item: Object, name: str) -> StatusCondition:
    """Returns the object's condition of type `name`, or an empty mapping if it has none."""
    conditions = (item.get("status") or {}).get("conditions") or ()
    return next((condition for condition in conditions if condition["type"] == name), StatusCondition())


def why_not_ready(item: Object, name: str = "Ready") -> str:
    """Returns `REASON: MESSAGE` if the object's condition `name` is false, and otherwise an empty string."""
    condition = condition_of(item, name)
    if condition.get("status") != "False":
        return ""
    return ": ".join(filter(None, (condition.get("reason"), condition.get("message")))) or f"{name} is False"


def with_conditions(item: Object, *conditions: Condition) -> list[StatusCondition]:
    """
    Returns an object's `status.conditions` with the given conditions added or replaced.

    A condition's `lastTransitionTime` changes only if its status changes.
    """
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    by_type: dict[str, StatusCondition] = {
        condition["type"]: condition for condition in (item.get("status") or {}).get("conditions") or ()
    }
    for condition in conditions:
        status = str(condition.is_true)
        before = by_type.get(condition.type, {})
        by_type[condition.type] = {
            "type": condition.type,
            "status": status,
            "reason": condition.reason,
            "message": condition.message[:MESSAGE_CHARACTERS_MAX],
            "observedGeneration": item["metadata"]["generation"],
            "lastTransitionTime": before["lastTransitionTime"] if before.get("status") == status else now,
        }
    return list(by_type.values())


async def get_crd(client: Reader, kind: Kind) -> Object | None:
    """Returns the CRD of a resource type, or None if it is missing or being deleted."""
    try:
        definition = await client.get(DEFINITIONS, f"{kind.plural}.{kind.group}")
    except NotFoundError:
        return None
    return None if "deletionTimestamp" in definition["metadata"] else definition


async def installed_kinds(client: Reader, wanted: Mapping[Kind, Sequence[str]]) -> dict[Kind, Kind]:
    """
    Determines which of the wanted custom resource types are installed.

    `wanted` maps each type to its acceptable API versions, in order of preference. The result maps each
    installed type to a copy with the first of those versions that the server serves.

    A type counts as installed only if the client may read its CRD. The manifest that grants a controller its
    RBAC permissions therefore also enables that controller.
    """
    installed = {}
    for kind, versions in wanted.items():
        with suppress(ForbiddenError):
            definition = await get_crd(client, kind)
            served = (
                {entry["name"] for entry in definition["spec"]["versions"] if entry["served"]}
                if definition
                else ()
            )
            if usable := [version for version in versions if version in served]:
                installed[kind] = replace(kind, version=usable[0])
    return installed


async def is_uninstall(client: Client, kind: Kind, item: Object) -> bool:
    """
    Returns whether an object was deleted only because its CRD was deleted.

    In that case, the user did not intend to delete whatever the object describes. A CRD that is newer than
    the object has been deleted and installed again.
    """
    definition = await get_crd(client, kind)
    if definition is None:
        return True
    return bool(definition["metadata"]["creationTimestamp"] > item["metadata"]["creationTimestamp"])


async def write_status(client: Client, kind: Kind, item: Object, status: Mapping[str, Any]) -> Object:
    """
    Sets an object's status unless it is unchanged, and returns the object.

    This is the equivalent of `Informer.write_status` for a process that does not watch the object.

    Raises:
        ConflictError: the object has been modified since `item` was read.
    """
    change = difference(item.get("status") or {}, status)
    return await patch_unchanged(client, kind, item, {"status": change}, "status") if change else item


async def patch_unchanged(client: Client, kind: Kind, item: Object, change: Object, part: str = "") -> Object:
    """
    Applies a merge patch to an object, or to the subresource `part`, and returns the updated object.

    Raises:
        ConflictError: the object has been modified since `item` was read.
    """
    metadata = item["metadata"]
    versioned = {**change.get("metadata", {}), "resourceVersion": metadata["resourceVersion"]}
    change = {**change, "metadata": versioned}
    return await client.patch(kind, metadata["name"], change, metadata.get("namespace"), part=part)


def difference(before: Mapping[str, Any], after: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the JSON merge patch (RFC 7396) from `before` to `after`, which is empty if they are equal."""
    change: dict[str, Any] = {key: None for key in before if key not in after}
    for key, value in after.items():
        old = before.get(key)
        if isinstance(value, Mapping) and isinstance(old, Mapping):
            if inner := difference(old, value):
                change[key] = inner
        elif value != old or key not in before:
            change[key] = value
    return change


def selectors_for(key: str, values: Iterable[str]) -> list[str]:
    """Returns label selectors that together match any number of values of a label."""
    distinct = sorted(set(values))
    starts = range(0, len(distinct), VALUES_MAX)
    return [f"{key} in ({','.join(distinct[start : start + VALUES_MAX])})" for start in starts]
