"""Conditions, definitions and changes of objects, by the conventions of the Kubernetes API."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, NamedTuple

from weaveipam.kube.client import Client, ForbiddenError, Kind, NotFoundError, Object

DEFINITIONS = Kind("customresourcedefinitions", "apiextensions.k8s.io")
MESSAGE_CHARACTERS_MAX = 32_768
_IDENTITY = ("namespace", "name", "uid", "resourceVersion", "creationTimestamp", "deletionTimestamp")


class Condition(NamedTuple):
    """One condition in the status of an object."""

    type: str
    """In CamelCase, such as `Ready`."""
    is_true: bool
    reason: str
    """One word in CamelCase."""
    message: str


def only_identity(item: Object) -> Object:
    """An object with only its names, version and times."""
    about = item["metadata"]
    return {"metadata": {key: about[key] for key in _IDENTITY if key in about}}


def condition_of(item: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    """The condition of this type of an object. It is empty if the object has none."""
    conditions = (item.get("status") or {}).get("conditions") or ()
    return next((condition for condition in conditions if condition["type"] == name), {})


def why_not_ready(item: Mapping[str, Any], name: str = "Ready") -> str:
    """The reason and the message of an object's condition if it is false; otherwise empty."""
    condition = condition_of(item, name)
    if condition.get("status") != "False":
        return ""
    return ": ".join(filter(None, (condition.get("reason"), condition.get("message")))) or f"{name} is False"


def with_conditions(item: Object, *conditions: Condition) -> list[dict[str, Any]]:
    """
    The value of `status.conditions` for an object, with some conditions added or replaced.

    `lastTransitionTime` only changes if a condition becomes true or false.
    """
    wall = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    written = {
        condition["type"]: condition for condition in (item.get("status") or {}).get("conditions") or ()
    }
    for condition in conditions:
        status = str(condition.is_true)
        before = written.get(condition.type, {})
        written[condition.type] = {
            "type": condition.type,
            "status": status,
            "reason": condition.reason,
            "message": condition.message[:MESSAGE_CHARACTERS_MAX],
            "observedGeneration": item["metadata"]["generation"],
            "lastTransitionTime": before["lastTransitionTime"] if before.get("status") == status else wall,
        }
    return list(written.values())


async def definition_of(client: Client, kind: Kind) -> Object | None:
    """The CustomResourceDefinition of a kind. None: it is missing or being deleted."""
    try:
        definition = await client.get(DEFINITIONS, f"{kind.plural}.{kind.group}")
    except NotFoundError:
        return None
    return None if "deletionTimestamp" in definition["metadata"] else definition


async def installed_kinds(client: Client, wanted: Mapping[Kind, Sequence[str]]) -> dict[Kind, Kind]:
    """
    The wanted kinds that are installed, each with the same kind in the first wanted version that is served.

    A kind counts only if its definition may be read. So the manifest that gives the rights for a controller
    also switches it on.
    """
    found = {}
    for kind, versions in wanted.items():
        with suppress(ForbiddenError):
            definition = await definition_of(client, kind)
            served = (
                {it["name"] for it in definition["spec"]["versions"] if it["served"]} if definition else ()
            )
            if usable := [version for version in versions if version in served]:
                found[kind] = replace(kind, version=usable[0])
    return found


async def is_uninstall(client: Client, kind: Kind, item: Object) -> bool:
    """
    Whether an object was deleted because the CustomResourceDefinition of its kind was deleted.

    Then nobody wanted to delete what the object describes.
    """
    definition = await definition_of(client, kind)
    if definition is None:
        return True
    return bool(definition["metadata"]["creationTimestamp"] > item["metadata"]["creationTimestamp"])


async def write_status(client: Client, kind: Kind, item: Object, status: Mapping[str, Any]) -> Object:
    """
    As `Informer.write_status`, for a process that does not watch the object.

    Raises:
        ConflictError: the object was changed meanwhile.
    """
    change = difference(item.get("status") or {}, status)
    return await patch_unchanged(client, kind, item, {"status": change}, "status") if change else item


async def patch_unchanged(client: Client, kind: Kind, item: Object, change: Object, part: str = "") -> Object:
    """As `Informer.patch`, for a process that does not watch the object."""
    about = item["metadata"]
    versioned = {**change.get("metadata", {}), "resourceVersion": about["resourceVersion"]}
    change = {**change, "metadata": versioned}
    return await client.patch(kind, about["name"], change, about.get("namespace"), part=part)


def difference(before: Mapping[str, Any], after: Mapping[str, Any]) -> dict[str, Any]:
    """The merge patch (RFC 7396) that turns one JSON object into another. It is empty if they are equal."""
    change: dict[str, Any] = {key: None for key in before if key not in after}
    for key, value in after.items():
        old = before.get(key)
        if isinstance(value, Mapping) and isinstance(old, Mapping):
            if inner := difference(old, value):
                change[key] = inner
        elif value != old or key not in before:
            change[key] = value
    return change
