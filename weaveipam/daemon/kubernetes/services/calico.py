"""
Determines how Calico autodetects this node's addresses, from the Node and the calico-node pod.

When calico-node starts, it can choose the node's IP address by scanning the host's interfaces. It could then
mistake a Service address for the node's own. `weaveipam routes` uses the result of this module to avoid
adding an address that Calico would choose. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TypeAlias

from weaveipam.client.responses import CalicoDetection
from weaveipam.kube.client import Object

Environment: TypeAlias = Mapping[str, str | None]
"""
A calico-node container's variables, by name. None stands for a reference that only the kubelet can resolve.
"""

_SWITCHES = {4: "IP", 6: "IP6"}
_VARIABLES = {name + suffix for name in _SWITCHES.values() for suffix in ("", "_AUTODETECTION_METHOD")}


def addresses_of(node: Object) -> dict[int, str]:
    """Returns the addresses that Calico currently uses for a Node, by IP version."""
    annotations = node["metadata"].get("annotations") or {}
    texts = {version: annotations.get(f"projectcalico.org/IPv{version}Address") for version in _SWITCHES}
    return {version: text.partition("/")[0] for version, text in texts.items() if text}


def environment_of(pod: Object) -> Environment | None:
    """Returns a pod's autodetection variables, or None unless it runs calico-node on the host network."""
    spec = pod.get("spec") or {}
    if not spec.get("hostNetwork") or (pod.get("status") or {}).get("phase") in {"Succeeded", "Failed"}:
        return None
    for container in spec["containers"]:
        if container["name"] == "calico-node":
            entries = (entry for entry in container.get("env") or () if entry["name"] in _VARIABLES)
            return {entry["name"]: _value_of(entry) for entry in entries}
    return None


def _value_of(entry: Object) -> str | None:
    if source := entry.get("valueFrom"):
        field: str | None = source.get("fieldRef", {}).get("fieldPath")
        return field  # such as status.hostIP, which is a fixed address
    value: str = entry.get("value", "")
    if "$(" in value and value.startswith(("interface=", "skip-interface=", "cidr=")):
        return None
    return value


def detections(addresses: Mapping[int, str], pods: Iterable[Environment]) -> list[CalicoDetection]:
    """
    Returns the autodetections that may run on a node.

    Args:
        addresses: The result of `addresses_of` for the Node.
        pods: The result of `environment_of` for each calico-node pod on the node.
    """
    pods = list(pods)
    if not pods:
        return [CalicoDetection(version=key, method="", address=text) for key, text in addresses.items()]
    results = []
    for variables in pods:
        for version, name in _SWITCHES.items():
            setting, address = variables.get(name, ""), addresses.get(version, "")
            # Without `IP`, Calico detects an IPv4 address only until the Node has one. Canal never does.
            if setting == "autodetect" or (setting is None and address):
                method = variables.get(f"{name}_AUTODETECTION_METHOD") or "first-found"
                results.append(CalicoDetection(version=version, method=method, address=address))
    return results
