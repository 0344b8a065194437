"""The Kubernetes objects that the real MetalLB needs in order to run from supplied binaries."""

from __future__ import annotations

from typing import Any

from weaveipam.kube.client import Kind

BINARIES = CONTROLLER, SPEAKER = "metallb-controller", "metallb-speaker"
NAMESPACE = "metallb-system"
_PLURALS = {
    "Community": "communities",
    **{kind: f"{kind.lower()}es" for kind in ("ServiceL2Status", "ServiceBGPStatus")},
    **{kind: f"{kind.lower()}s" for kind in ("IPAddressPool", "L2Advertisement", "BGPAdvertisement")},
    **{kind: f"{kind.lower()}s" for kind in ("BGPPeer", "BFDProfile", "ConfigurationState")},
}


def definitions() -> list[dict[str, Any]]:
    """Returns CRDs for MetalLB's kinds, without schemas."""
    return [_crd(kind, plural) for kind, plural in _PLURALS.items()]


def kind_of(item: dict[str, Any]) -> Kind:
    """Returns the resource type of one of MetalLB's objects."""
    return Kind(_PLURALS[item["kind"]], *item["apiVersion"].split("/"))


def layer2_pool(addresses: str) -> list[dict[str, Any]]:
    """Returns a pool and its advertisement."""
    return [
        make_object("metallb.io/v1beta1", "IPAddressPool", "lan", {"addresses": [addresses]}),
        make_object("metallb.io/v1beta1", "L2Advertisement", "lan", {}),
    ]


def _crd(kind: str, plural: str) -> dict[str, Any]:
    version = {
        "name": "v1beta1",
        "served": True,
        "storage": True,
        "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}},
    }
    newer = [version | {"name": "v1beta2", "storage": False}] if kind == "BGPPeer" else []
    names = {"plural": plural, "kind": kind}
    spec = {"group": "metallb.io", "scope": "Namespaced", "names": names, "versions": [version, *newer]}
    return make_object("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{plural}.metallb.io", spec)


def make_object(version: str, kind: str, name: str, spec: object) -> dict[str, Any]:
    """Returns an object in MetalLB's namespace."""
    return {
        "apiVersion": version,
        "kind": kind,
        "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": spec,
    }
