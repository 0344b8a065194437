"""
Parses and validates the resources of k8s-ipam, the IPAM of the Nephio project.

A NetworkInstance is an isolated address space, an IPPrefix declares a prefix in it, and an IPClaim requests
an address or a prefix. A *static* claim specifies which one, whereas a *dynamic* claim lets the planner
choose. An *aggregate* is a prefix that mainly contains other prefixes. k8s-ipam ignores unknown fields, but
this parser rejects them, because a typo could silently select a different address.

Source: nokia/k8s-ipam, apis/resource/ipam/v1alpha1 and pkg/backend/ipam/validator_functions.go.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_interface
from typing import Any

from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.selectors import Operator, Requirement
from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.integrations.nephio.errors import PlanError
from weaveipam.integrations.nephio.fields import DocumentFields, invalid
from weaveipam.integrations.nephio.values import (
    CLAIM,
    DEFAULT_NAMESPACE,
    GROUP,
    INSTANCE,
    PREFIX,
    RETIRED_CLAIM,
    RETIRED_GROUPS,
    Claim,
    Instance,
    InstanceName,
    Interface,
    Owner,
    Query,
)

FIRST_GROUP = RETIRED_GROUPS[0]
"""
k8s-ipam's original API group.

Its documents have their labels in `metadata`, and its claims specify their instance in the selector.
"""
INSTANCE_LABEL = "nephio.org/network-instance"
OWNER_LABELS = ("nephio.org/owner-gvk", "nephio.org/owner-nsn-namespace", "nephio.org/owner-nsn-name")
ACTION = "nephio.org/action"
"""The annotation that turns an IPClaim into a lookup. Nephio ignores its value."""
_METADATA = (
    *("name", "namespace", "labels", "annotations", "generateName", "uid", "resourceVersion", "generation"),
    *("creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "finalizers"),
    *("ownerReferences", "managedFields", "selfLink", "clusterName"),
)
_REFERENCE = ("name", "namespace", "apiVersion", "kind", "uid", "resourceVersion", "fieldPath")
_SPEC = (
    *("kind", "networkInstance", "prefix", "createPrefix", "prefixLength", "addressFamily", "index"),
    *("labels", "selector"),
)
_RETIRED_SPEC = ("networkInstanceRef", "network")
_HINTS = ("prefix", "allocatedPrefix")
"""The status fields that can contain a claim's previous result."""
_FAMILIES = {"ipv4": 4, "ipv6": 6}
_BITS = {4: 32, 6: 128}


def kind_of(document: object) -> str | None:
    """
    Returns `NetworkInstance`, `IPPrefix` or `IPClaim` as a document's kind, or None for other documents.

    Retired API groups are accepted, and the retired kind `IPAllocation` is returned as `IPClaim`.
    """
    if not isinstance(document, Mapping) or _group(document) not in {GROUP, *RETIRED_GROUPS}:
        return None
    kind = CLAIM if document.get("kind") == RETIRED_CLAIM else document.get("kind")
    return str(kind) if kind in (INSTANCE, PREFIX, CLAIM) else None


def read_instance(document: object) -> Instance:
    """Parses a NetworkInstance. Raises PlanError, whose message identifies the invalid field."""
    top = _read_top_level(document)
    name = InstanceName(*_read_name(top))
    aggregates: dict[Interface, Claim] = {}
    for entry in top.mapping("spec").allow_only("prefixes").mappings("prefixes"):
        prefix = entry.allow_only("prefix", "labels").prefix("prefix")
        if prefix is None:
            raise entry.field_error("prefix", "is missing. Write a prefix such as 10.0.0.0/8")
        if prefix in aggregates:
            raise entry.field_error("prefix", f"repeats {prefix}. Remove one of the two")
        _check_static(PrefixKind.AGGREGATE, prefix, creates=True)
        dashed = entry.text("prefix").replace("/", "-").replace(":", "-")
        aggregates[prefix] = Claim(
            instance=name,
            owner=Owner.of(INSTANCE, name.namespace, f"{dashed}-{name.name}-aggregate"),
            kind=PrefixKind.AGGREGATE,
            is_prefix=True,
            static=prefix,
            labels=entry.labels("labels"),
            may_be_outermost=True,
        )
    return Instance(name, tuple(aggregates.values()))


def read_names(document: object) -> tuple[InstanceName, Owner]:
    """
    Returns the instance and the owner of an IPPrefix or IPClaim, even if its other fields are invalid.

    As in k8s-ipam, the `nephio.org/owner-*` labels identify the object on whose behalf a client claims.

    Raises:
        PlanError: a field that identifies the instance or the owner is missing or invalid.
    """
    top = DocumentFields(document)
    spec = top.mapping("spec")
    labels = (top.mapping("metadata").mapping("labels"), spec.mapping("labels"))
    kind, *on_behalf_of = (labels[0].text(key) or labels[1].text(key) for key in OWNER_LABELS)
    if top.get("kind") == PREFIX:
        kind = PREFIX
    owner = Owner.of(kind, *_read_name(top), *on_behalf_of)
    is_retired = spec.get("networkInstance") is None and _group(top.values) in RETIRED_GROUPS
    field = "networkInstanceRef" if is_retired else "networkInstance"
    if isinstance(spec.get(field), str):
        namespace, name = "", spec.text(field)
    else:
        namespace, name = (
            spec.mapping(field).allow_only(*_REFERENCE).text(key) for key in ("namespace", "name")
        )
    name = name or spec.mapping("selector").mapping("matchLabels").text(INSTANCE_LABEL)
    if not name:
        raise spec.field_error("networkInstance.name", "is missing. Specify a NetworkInstance")
    return InstanceName(namespace or DEFAULT_NAMESPACE, name), owner


def read_claim(document: object) -> Claim:
    """
    Parses an IPPrefix, an IPClaim or an IPAllocation. A document without a `kind` is an IPClaim.

    Args:
        document: The decoded JSON or YAML.

    Raises:
        PlanError: the document is invalid. The message identifies the field.
    """
    top = _read_top_level(document)
    spec, is_first_group = _spec(top), _group(top.values) == FIRST_GROUP
    instance, owner = read_names(document)
    kind, static = (
        PrefixKind(spec.choice("kind", list(PrefixKind)) or PrefixKind.NETWORK),
        spec.prefix("prefix"),
    )
    length = spec.number("prefixLength", _BITS[6])
    creates = (
        top.get("kind") == PREFIX or spec.boolean("createPrefix") or (is_first_group and length is not None)
    )
    if static is None and top.get("kind") == PREFIX:
        raise spec.field_error("prefix", "is missing. Write a prefix such as 10.0.1.1/24")
    claim = Claim(
        instance=instance,
        owner=owner,
        kind=kind,
        is_prefix=creates,
        family=_FAMILIES.get(spec.choice("addressFamily", list(_FAMILIES))),
        labels=_first_group_labels(top) if is_first_group else spec.labels("labels"),
        hint=_hint(top),
        may_be_outermost=kind is PrefixKind.AGGREGATE and (owner.kind == INSTANCE or is_first_group),
    )
    if static is not None:
        return _static_claim(claim, static, length)
    claim = replace(claim, index=spec.number("index", 1 << _BITS[6]), selector=spec.selector("selector"))
    return _dynamic_claim(claim, length)


def is_query(document: object) -> bool:
    """Returns whether a document is an IPClaim that is annotated as a lookup. Raises PlanError."""
    top = DocumentFields(document)
    return kind_of(document) == CLAIM and ACTION in top.mapping("metadata").mapping("annotations").values


def read_query(document: object) -> Query:
    """Parses an IPClaim that only does a lookup, and so needs no prefix length. Raises PlanError."""
    spec = _spec(_read_top_level(document))
    instance, owner = read_names(document)
    is_block = spec.choice("kind", list(PrefixKind)) in {PrefixKind.POOL, PrefixKind.AGGREGATE}
    return Query(
        instance=instance,
        owner=owner,
        is_prefix=is_block or spec.boolean("createPrefix"),
        family=_FAMILIES.get(spec.choice("addressFamily", list(_FAMILIES))),
        selector=spec.selector("selector"),
    )


def _read_top_level(document: object) -> DocumentFields:
    top = DocumentFields(document).allow_only("apiVersion", "kind", "metadata", "spec", "status")
    top.mapping("metadata").allow_only(*_METADATA)
    return top


def _spec(top: DocumentFields) -> DocumentFields:
    return top.mapping("spec").allow_only(
        *_SPEC, *(_RETIRED_SPEC if _group(top.values) in RETIRED_GROUPS else ())
    )


def _static_claim(claim: Claim, prefix: Interface, length: int | None) -> Claim:
    """Validates and completes a claim for a specific prefix or address."""
    _check_static(claim.kind, prefix, creates=claim.is_prefix)
    if claim.family not in {None, prefix.version}:
        raise invalid(f"The prefix {prefix} is not IPv{claim.family}. Remove spec.addressFamily.")
    if length not in {None, prefix.network.prefixlen}:
        raise invalid(f"The prefix {prefix} does not have the length {length}. Remove spec.prefixLength.")
    is_prefix = claim.is_prefix or (claim.kind is not PrefixKind.NETWORK and prefix.network.num_addresses > 1)
    return replace(claim, static=prefix, family=prefix.version, is_prefix=is_prefix)


def _check_static(kind: PrefixKind, prefix: Interface, *, creates: bool) -> None:
    """Raises PlanError if a specific prefix is invalid for its kind. `creates` is the `createPrefix` flag."""
    if prefix.network.num_addresses == 1:
        if kind is PrefixKind.AGGREGATE:
            raise invalid(f"An aggregate cannot be the single address {prefix}. Write a shorter prefix.")
        if kind is PrefixKind.NETWORK:
            raise invalid(
                f"A prefix of kind network cannot be the single address {prefix}. "
                "Write the address with the length of its network, or use kind loopback."
            )
        if creates:
            raise invalid(
                f"The single address {prefix} cannot be created as a prefix. "
                "Claim it with an IPClaim without createPrefix."
            )
    if kind is not PrefixKind.NETWORK and prefix.ip != prefix.network.network_address:
        raise invalid(
            f"A prefix of kind {kind} cannot have host bits, as {prefix} has. Write {prefix.network}."
        )


def _dynamic_claim(claim: Claim, length: int | None) -> Claim:
    """Validates and completes a claim that lets the planner choose the prefix or address."""
    if claim.kind is PrefixKind.AGGREGATE:
        raise invalid("An aggregate cannot be claimed dynamically. Set spec.prefix, or use another kind.")
    if length is None:
        if claim.is_prefix:
            raise invalid("A claim with createPrefix needs a length. Set spec.prefixLength or spec.prefix.")
        if claim.kind is PrefixKind.POOL:
            raise invalid("A claim of kind pool needs a length. Set spec.createPrefix and spec.prefixLength.")
        return claim
    if not claim.is_prefix:
        raise invalid(
            "A claim with prefixLength creates a prefix. Set spec.createPrefix, or remove the length."
        )
    if Requirement("nephio.org/address-family", Operator.IN, ("ipv6",)) in claim.selector.requirements:
        claim = replace(claim, family=claim.family or 6)  # Nephio specifies the family only in the selector
    # If no family is specified, a length above 32 implies IPv6, and a shorter one leaves the family open. A
    # full-length prefix is a single address.
    family = claim.family or (4 if length <= _BITS[4] else 6)
    if length > _BITS[family]:
        raise invalid(f"An IPv4 prefix cannot have the length {length}. Set spec.prefixLength to 32 or less.")
    if length == _BITS[family]:
        return replace(claim, is_prefix=False, family=family)
    return replace(claim, length=length, family=claim.family or (6 if family == 6 else None))  # noqa: PLR2004 - IPv6


def _read_name(top: DocumentFields) -> tuple[str, str]:
    metadata = top.mapping("metadata")
    if not metadata.text("name"):
        raise metadata.field_error("name", "is missing. Give the document a name")
    return metadata.text("namespace") or DEFAULT_NAMESPACE, metadata.text("name")


def _group(document: Mapping[str, Any]) -> str:
    return str(document.get("apiVersion")).partition("/")[0]


def _first_group_labels(top: DocumentFields) -> dict[str, str]:
    """Returns the labels of a document in `FIRST_GROUP`, which has them in several places."""
    spec = top.mapping("spec")
    network = {"nephio.org/network-name": spec.text("network")} if spec.text("network") else {}
    return network | top.mapping("metadata").labels("labels") | spec.labels("labels")


def _hint(top: DocumentFields) -> Interface | None:
    """
    Returns the previous result that a document's status shows, or None if it shows none.

    An invalid value is ignored, because the next status update replaces it. A misspelt field name raises
    PlanError.
    """
    raw_status = top.get("status")
    if isinstance(raw_status, Mapping):
        for key in raw_status:  # other tools may add their own fields, so reject only likely typos
            if key not in _HINTS and did_you_mean(str(key), _HINTS):
                DocumentFields({key: None}, "status").allow_only(*_HINTS)
    with suppress(PlanError, ValueError):
        status = top.mapping("status")
        return ip_interface(status.text("prefix") or status.text("allocatedPrefix"))
    return None
