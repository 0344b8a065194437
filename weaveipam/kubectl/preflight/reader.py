"""Reads objects through kubectl, and the flags and configuration files that they contain."""

from __future__ import annotations

import json
import re
import subprocess
from typing import Any

from weaveipam.config.go_flags import parse_flags
from weaveipam.kubectl.invocation import EXIT_UNREACHABLE, Invocation, PluginError, capture

Object = dict[str, Any]


class Reader:
    """Gets objects with the user's credentials, from kube-system unless told otherwise."""

    def __init__(self, invocation: Invocation) -> None:
        self._kubectl = Invocation(kubectl_options=["--request-timeout=60s", *invocation.kubectl_options])
        self.forbidden: list[str] = []
        """The resources that the user may not read."""

    def get(self, resource: str, *options: str) -> Object:
        """
        Returns the object `KIND/NAME`, or an empty one if it is forbidden or does not exist.

        Raises:
            PluginError: kubectl failed for another reason.
        """
        command = self._kubectl.kubectl("get", resource, *options, "--ignore-not-found", "--output=json")
        result = capture(command, stderr=subprocess.PIPE)
        if result.returncode == 0:
            return dict(json.loads(result.stdout or "{}"))
        error = result.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        if "(Forbidden)" in error:
            self.forbidden.append(resource)
        elif "doesn't have a resource type" not in error:
            raise PluginError(f"kubectl cannot get {resource}: {error}", EXIT_UNREACHABLE)
        return {}

    def items(self, kind: str, *options: str) -> list[Object]:
        """Returns the objects of a kind. It handles errors like `get`."""
        return list(self.get(kind, *options).get("items", ()))

    def config_map(self, name: str, *options: str) -> dict[str, str]:
        """Returns the data of a ConfigMap. It handles errors like `get`."""
        return dict(self.get(f"configmap/{name}", *options).get("data", {}))


def container_flags(container: Object) -> dict[str, str]:
    """Returns the last value of each flag of a container, even if a shell starts its program."""
    words = " ".join([*container.get("command", ()), *container.get("args", ())]).split()
    return {name: values[-1] for name, values in parse_flags(words).items()}


def scalar_in(document: str, key: str) -> str:
    """Returns the value of a unique key at any depth of a YAML or JSON document, or an empty string."""
    pattern = rf"""\b{key}"?:[ \t]*["']?([\w.:/]+(?:, ?[\w.:/]+/\d+)*)"""
    match = re.search(pattern, re.sub(r"#.*", "", document))
    return match[1] if match and match[1] != "null" else ""
