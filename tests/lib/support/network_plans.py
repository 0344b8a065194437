"""Documents of k8s-ipam for tests."""

from __future__ import annotations

from typing import Any

API = "ipam.resource.nephio.org/v1alpha1"
GATEWAY = {"nephio.org/gateway": "true"}


def instance(name: str, *prefixes: str) -> dict[str, Any]:
    """A NetworkInstance."""
    spec = {"prefixes": [{"prefix": prefix} for prefix in prefixes]}
    return {"apiVersion": API, "kind": "NetworkInstance", "metadata": {"name": name}, "spec": spec}


def claim(within: str, name: str, select: dict[str, str] | None = None, **spec: Any) -> dict[str, Any]:
    """An IPClaim in an instance."""
    spec |= {"networkInstance": {"name": within}} | ({"selector": {"matchLabels": select}} if select else {})
    return {"apiVersion": API, "kind": "IPClaim", "metadata": {"name": name}, "spec": spec}


def prefix(within: str, name: str, text: str, **spec: Any) -> dict[str, Any]:
    """An IPPrefix in an instance."""
    return claim(within, name, prefix=text, **spec) | {"kind": "IPPrefix"}
