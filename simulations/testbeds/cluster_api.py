"""Minimal Cluster API CRDs for testing IP address claims: Cluster, IPAddressClaim and IPAddress."""

from __future__ import annotations

from typing import Any

from weaveipam.kube.client import Kind

_STRING = {"type": "string"}
_INTEGER = {"type": "integer"}
_POOL_REF = {
    "type": "object",
    "required": ["name", "kind", "apiGroup"],
    "properties": {"name": _STRING, "kind": _STRING, "apiGroup": _STRING},
}
_NAME_REF = {"type": "object", "required": ["name"], "properties": {"name": _STRING}}
_CONDITIONS = {
    "v1beta2": ("type", "status", "reason", "message", "lastTransitionTime", "observedGeneration"),
    "v1beta1": ("type", "status", "reason", "message", "lastTransitionTime", "severity"),
}


def definitions(*versions: str) -> list[dict[str, Any]]:
    """
    Returns the CRDs for Cluster, IPAddressClaim and IPAddress.

    Args:
        versions: The API versions to serve, `v1beta2` or `v1beta1`. The first is the storage version.
    """
    return [
        _build_crd(
            Kind("clusters", "cluster.x-k8s.io", name="Cluster"), {v: _cluster_schema() for v in versions}
        ),
        _build_crd(
            Kind("ipaddressclaims", "ipam.cluster.x-k8s.io", name="IPAddressClaim"),
            {version: _claim_schema(version) for version in versions},
        ),
        _build_crd(
            Kind("ipaddresses", "ipam.cluster.x-k8s.io", name="IPAddress"),
            {v: _address_schema() for v in versions},
        ),
    ]


def machine_definition(*versions: str) -> dict[str, Any]:
    """Returns the CRD for Machine, of which the controller reads only the metadata."""
    kind = Kind("machines", "cluster.x-k8s.io", name="Machine")
    return _build_crd(kind, {version: {"spec": {"type": "object"}} for version in versions})


def _cluster_schema() -> dict[str, Any]:
    return {"spec": {"type": "object", "properties": {"paused": {"type": "boolean"}}}}


def _claim_schema(version: str) -> dict[str, Any]:
    condition = {name: _INTEGER if name == "observedGeneration" else _STRING for name in _CONDITIONS[version]}
    conditions = {"type": "array", "items": {"type": "object", "properties": condition}}
    return {
        "spec": {
            "type": "object",
            "required": ["poolRef"],
            "properties": {"clusterName": {**_STRING, "minLength": 1}, "poolRef": _POOL_REF},
        },
        "status": {"type": "object", "properties": {"addressRef": _NAME_REF, "conditions": conditions}},
    }


def _address_schema() -> dict[str, Any]:
    fields = {
        "claimRef": _NAME_REF,
        "poolRef": _POOL_REF,
        "address": {**_STRING, "minLength": 1, "maxLength": 39},
        "prefix": {**_INTEGER, "minimum": 0, "maximum": 128},
        "gateway": {**_STRING, "minLength": 1, "maxLength": 39},
    }
    required = ["claimRef", "poolRef", "address", "prefix"]
    return {"spec": {"type": "object", "required": required, "properties": fields}}


def _build_crd(kind: Kind, versions: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Builds the CRD for a kind. `versions` maps each API version to its top-level schema properties."""
    names = {"plural": kind.plural, "singular": kind.name.lower(), "kind": kind.name}
    served = [
        {
            "name": name,
            "served": True,
            "storage": number == 0,
            "subresources": {"status": {}} if "status" in fields else {},
            "schema": {"openAPIV3Schema": {"type": "object", "properties": fields}},
        }
        for number, (name, fields) in enumerate(versions.items())
    ]
    spec = {"group": kind.group, "scope": "Namespaced", "names": names, "versions": served}
    return {"metadata": {"name": f"{kind.plural}.{kind.group}"}, "spec": spec}
