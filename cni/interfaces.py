"""Reads which secondary interfaces a pod requests from Multus, and the names that refer to each of them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple

from cni.virtual_machines import interface_for
from weaveipam.daemon.kubernetes.pods import Pod
from weaveipam.kube.pod_addresses import NETWORKS


class Interface(NamedTuple):
    """A secondary interface of a pod."""

    name: str
    nad: str = ""
    """The name of its NetworkAttachmentDefinition without the namespace, or "" if that is unknown."""

    def is_called(self, name: str) -> bool:
        """Returns whether `name` is that of the interface, of its network in a VM, or of its NAD."""
        return name in {self.name, self.nad} or interface_for(name) == self.name


def secondary_interfaces(pod: Pod | None) -> list[Interface]:
    """Returns the interfaces in a pod's `networks` annotation, which is JSON or a comma-separated list."""
    text = "" if pod is None else pod.annotations.get(NETWORKS, "").strip()
    try:
        elements = json.loads(text) if text.startswith("[") else map(_parse_short_form, text.split(","))
    except (ValueError, RecursionError):
        return []
    # Multus names an interface `net1`, `net2` and so on, unless its element specifies a name.
    return [
        Interface(str(element.get("interface") or f"net{number}"), str(element["name"]))
        for number, element in enumerate(elements, 1)
        if isinstance(element, dict) and element.get("name")
    ]


def _parse_short_form(text: str) -> Mapping[str, str]:
    """Parses `[NAMESPACE/]NAME[@INTERFACE]`."""
    name, _, interface = text.rpartition("/")[2].partition("@")
    return {"name": name.strip(), "interface": interface.strip()}
