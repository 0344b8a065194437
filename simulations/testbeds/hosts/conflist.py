"""
A small CNI runtime that runs the plugins of a network configuration list in order, as libcni does.

It follows sections 2 to 4 of the CNI specification 1.1.0, and caches the result of each attachment.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from simulations.testbeds.hosts.place import within

DEBIAN_PLUGINS = Path("/usr/lib/cni")
"""The directory where Debian's `containernetworking-plugins` installs the standard plugins."""

PLUGIN_TIMEOUT_S = 30.0
"""
The timeout for one plugin call. weaveipam's plugin waits at most 10 s, and the others do not wait at all.
"""


class PluginError(Exception):
    """A plugin failed. `code` is its CNI error code (section 5), or 999 if it gave no valid response."""

    def __init__(self, plugin: str, verb: str, code: int, message: str) -> None:
        super().__init__(f"{plugin} {verb}: code {code}: {message}")
        self.code = code


@dataclass(frozen=True, slots=True)
class Attachment:
    """The attachment of one container interface to a network."""

    container_id: str
    netns: str
    """The path of the container's network namespace. May be empty for a DEL."""
    ifname: str = "eth0"
    args: str = ""
    """The value of `CNI_ARGS`, in the form `K=V;K=V`."""
    capabilities: Mapping[str, Any] = field(default_factory=dict, hash=False)
    """Capability arguments such as `portMappings`, which are passed to the plugins that declare them."""


def call_plugin(
    program: Path, verb: str, attachment: Attachment | None, config: Mapping[str, Any], paths: Sequence[Path]
) -> dict[str, Any]:
    """
    Executes one plugin, and returns its decoded response, which is empty if the plugin prints nothing.

    Raises:
        PluginError: the plugin reported an error, or its response violates the specification.
    """
    environ = {"PATH": os.environ.get("PATH", os.defpath), "CNI_COMMAND": verb}
    environ["CNI_PATH"] = ":".join(map(str, paths))
    if attachment is not None:
        environ |= {
            "CNI_CONTAINERID": attachment.container_id,
            "CNI_NETNS": attachment.netns,
            "CNI_IFNAME": attachment.ifname,
            "CNI_ARGS": attachment.args,
        }
    process = subprocess.run(  # the exit status is checked below
        [program],
        check=False,
        env=environ,
        input=json.dumps(config).encode(),
        capture_output=True,
        timeout=PLUGIN_TIMEOUT_S,
    )
    try:
        reply = json.loads(process.stdout) if process.stdout.strip() else {}
    except ValueError:
        reply = {"code": 999, "msg": f"no JSON: {process.stdout[:200]!r}"}
    if process.returncode != 0 or "code" in reply:
        text = "; ".join(str(reply[key]) for key in ("msg", "details") if reply.get(key))
        stderr = process.stderr.decode(errors="replace").strip()
        raise PluginError(program.name, verb, int(reply.get("code", 999)), text or stderr)
    return dict(reply)


class ConflistRunner:
    """Runs one configuration list on one host, and caches the result of each attachment."""

    def __init__(self, conflist: Path, paths: Sequence[Path], namespace: str | None = None) -> None:
        """
        Reads the configuration list.

        Args:
            conflist: The path of a `.conflist` file, like those in `/etc/cni/net.d`.
            paths: The directories to search for plugins, in order.
            namespace: The network namespace in which the plugins run, or None for the current one.

        Raises:
            OSError, ValueError, KeyError: the file cannot be read, or is not a configuration list.
        """
        document: dict[str, Any] = json.loads(conflist.read_text())
        self.name: str = document["name"]
        self.version: str = document["cniVersion"]
        self._plugins: list[dict[str, Any]] = document["plugins"]
        self._paths = tuple(paths)
        self._namespace = namespace
        self._results: dict[tuple[str, str], dict[str, Any]] = {}

    def add(self, attachment: Attachment) -> dict[str, Any]:
        """
        Runs ADD through the plugin chain, passing each result to the next plugin, and returns the last.

        Raises:
            PluginError: a plugin failed. The attachment has been deleted, as the specification requires.
        """
        result: dict[str, Any] = {}
        try:
            for plugin in self._plugins:
                result = self._call("ADD", plugin, attachment, result)
        except PluginError:
            with suppress(PluginError):  # report the first error
                self.delete(attachment)
            raise
        self._results[attachment.container_id, attachment.ifname] = result
        return result

    def check(self, attachment: Attachment) -> None:
        """
        Runs CHECK on each plugin, to verify that the attachment has not changed since its ADD.

        Raises:
            PluginError: the error from the first plugin that detects a difference.
        """
        result = self._results[attachment.container_id, attachment.ifname]
        for plugin in self._plugins:
            self._call("CHECK", plugin, attachment, result)

    def delete(self, attachment: Attachment) -> None:
        """
        Runs DEL on each plugin, in reverse order.

        Raises:
            PluginError: a plugin failed. The plugins that precede it in the list were not called.
        """
        name = attachment.container_id, attachment.ifname
        for plugin in reversed(self._plugins):
            self._call("DEL", plugin, attachment, self._results.get(name, {}))
        self._results.pop(name, None)

    def _call(
        self, verb: str, plugin: dict[str, Any], attachment: Attachment, result: dict[str, Any]
    ) -> dict[str, Any]:
        config = {**plugin, "name": self.name, "cniVersion": self.version}
        declared = config.pop("capabilities", {})
        runtime_config = {
            name: value for name, value in attachment.capabilities.items() if declared.get(name)
        }
        if runtime_config:
            config["runtimeConfig"] = runtime_config
        if result:
            config["prevResult"] = result
        program = find_plugin(plugin["type"], self._paths)
        return within(self._namespace, lambda: call_plugin(program, verb, attachment, config, self._paths))


class MissingPluginError(PluginError):
    """A plugin's binary is not installed."""


def find_plugin(kind: str, paths: Sequence[Path]) -> Path:
    """
    Returns the path of the binary for a plugin type.

    Raises:
        MissingPluginError: none of the directories contains the binary.
    """
    for directory in paths:
        if (directory / kind).is_file():
            return directory / kind
    raise MissingPluginError(kind, "", 999, f"not in {', '.join(map(str, paths))}")


def addresses_of(result: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns the addresses in an ADD result (CNI 0.3.0 or later), without their prefix lengths."""
    return tuple(str(ip["address"]).partition("/")[0] for ip in result.get("ips", ()))
