"""Minimal Cluster API CRDs for testing IP address claims: Cluster, IPAddressClaim and IPAddress."""

from __future__ import annotations

from typing import Any

from weaveipam.kube.client import Kind

_TEXT = {"type": "string"}
_NUMBER = {"type": "integer"}
_POOL = {
    "type": "object",
    "required": ["name", "kind", "apiGroup"],
    "properties": {"name": _TEXT, "kind": _TEXT, "apiGroup": _TEXT},
}
_NAME = {"type": "object", "required": ["name"], "properties": {"name": _TEXT}}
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
        _definition(Kind("clusters", "cluster.x-k8s.io", name="Cluster"), {v: _cluster() for v in versions}),
        _definition(
            Kind("ipaddressclaims", "ipam.cluster.x-k8s.io", name="IPAddressClaim"),
            {version: _claim(version) for version in versions},
        ),
        _definition(
            Kind("ipaddresses", "ipam.cluster.x-k8s.io", name="IPAddress"), {v: _address() for v in versions}
        ),
    ]


def _cluster() -> dict[str, Any]:
    return {"spec": {"type": "object", "properties": {"paused": {"type": "boolean"}}}}


def _claim(version: str) -> dict[str, Any]:
    condition = {name: _NUMBER if name == "observedGeneration" else _TEXT for name in _CONDITIONS[version]}
    conditions = {"type": "array", "items": {"type": "object", "properties": condition}}
    return {
        "spec": {
            "type": "object",
            "required": ["poolRef"],
            "properties": {"clusterName": {**_TEXT, "minLength": 1}, "poolRef": _POOL},
        },
        "status": {"type": "object", "properties": {"addressRef": _NAME, "conditions": conditions}},
    }


def _address() -> dict[str, Any]:
    fields = {
        "claimRef": _NAME,
        "poolRef": _POOL,
        "address": {**_TEXT, "minLength": 1, "maxLength": 39},
        "prefix": {**_NUMBER, "minimum": 0, "maximum": 128},
        "gateway": {**_TEXT, "minLength": 1, "maxLength": 39},
    }
    required = ["claimRef", "poolRef", "address", "prefix"]
    return {"spec": {"type": "object", "required": required, "properties": fields}}


def _definition(kind: Kind, versions: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Builds the CRD for a kind. `versions` maps each API version to its top-level schema properties."""
    names = {"plural": kind.plural, "singular": kind.name.lower(), "kind": kind.name}
    offered = [
        {
            "name": name,
            "served": True,
            "storage": number == 0,
            "subresources": {"status": {}} if "status" in fields else {},
            "schema": {"openAPIV3Schema": {"type": "object", "properties": fields}},
        }
        for number, (name, fields) in enumerate(versions.items())
    ]
    spec = {"group": kind.group, "scope": "Namespaced", "names": names, "versions": offered}
    return {"metadata": {"name": f"{kind.plural}.{kind.group}"}, "spec": spec}
