"""Writes the results of `weaveipam fill` to the files: each claim's status, and its Kptfile condition."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from weaveipam.integrations.nephio.fill.conditions import (
    RELEASED,
    Condition,
    condition,
    condition_type,
    with_conditions,
)
from weaveipam.integrations.nephio.fill.files import KPTFILE, File
from weaveipam.integrations.nephio.fill.resources import Checkout, Resource
from weaveipam.integrations.nephio.fill.text_edit import with_statuses
from weaveipam.integrations.nephio.fill.tree import TextError, TextNode
from weaveipam.integrations.nephio.values import RETIRED_CLAIM

_OWN_FIELDS = ("prefix", "allocatedPrefix", "gateway")
"""The status fields that this command writes. All others are preserved."""


def write(checkout: Checkout, *, save: bool) -> None:
    """Updates the files' text, and saves it if `save` is set. Errors are added to `checkout.problems`."""
    claims: dict[File, list[Resource]] = defaultdict(list)
    for resource in checkout.resources:
        if resource.is_claim:
            claims[resource.file].append(resource)
    # A kpt package is a directory with a Kptfile. Each claim's condition goes into the nearest Kptfile above
    # it.
    packages = {
        file.path.parent: file
        for file, documents in checkout.documents.items()
        if file.path is not None and file.path.name == KPTFILE and documents and documents[0].entries
    }
    conditions: dict[File, dict[str, Condition]] = defaultdict(dict)
    for file, resources in claims.items():
        statuses = {claim.node: _status(claim) for claim in resources if claim.fields is not None}
        if not _write_statuses(checkout, file, statuses, save=save) or file.path is None:
            continue
        if package := next((packages[parent] for parent in file.path.parents if parent in packages), None):
            conditions[package] |= _conditions(resources)
    for file, package_conditions in conditions.items():
        if package_conditions:
            node = checkout.documents[file][0]
            _write_statuses(
                checkout,
                file,
                {node: with_conditions(node.value.get("status"), package_conditions)},
                save=save,
            )


def _status(claim: Resource) -> dict[str, Any]:
    """Returns a claim's new status, preserving the fields that other tools have added."""
    fields = dict(claim.fields or {})
    if fields and claim.document["kind"] == RETIRED_CLAIM:
        # k8s-ipam's original injector wrote `allocatedPrefix`, whereas the CRD has `prefix`. Write both.
        fields = {"allocatedPrefix": fields["prefix"]} | fields
    old = claim.document.get("status")
    if not isinstance(old, dict):
        return fields
    return {name: value for name, value in old.items() if name not in _OWN_FIELDS} | fields


def _conditions(claims: list[Resource]) -> dict[str, Condition]:
    return {
        condition_type(claim.metadata_field("namespace"), claim.metadata_field("name")): (
            RELEASED if claim.outcome == "released" else condition(claim.problem)
        )
        for claim in claims
        if claim.outcome not in {"skipped", "unknown"} and claim.metadata_field("name")
    }


def _write_statuses(checkout: Checkout, file: File, statuses: Mapping[TextNode, Any], *, save: bool) -> bool:
    """Sets the statuses of resources in one file, and returns whether that succeeded."""
    needed = {node: status for node, status in statuses.items() if status or node.value.get("status")}
    try:
        file.text = with_statuses(file.text, checkout.documents[file], needed)
        if save:
            file.save()
    except TextError as error:
        problem = f"{file.name}:{error.line}: {error}"
    except OSError as error:
        problem = f"{file.name}: cannot write it: {error.strerror}"
    else:
        return True
    advice = ". Its claims have been applied. Correct this, and repeat the command with --adopt"
    checkout.problems.append(problem + (advice if save else ""))
    return False
