"""Runs the exec credential plugin of a kubeconfig user, with the same protocol as kubectl."""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import os
import subprocess
import time
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from weaveipam.errors import ConfigError

KEYS = ("apiVersion", "command", "args", "env", "installHint", "provideClusterInfo", "interactiveMode")
"""The supported keys in a user's `exec` settings."""
VERSIONS = ("client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1")
MODES = ("Never", "IfAvailable", "Always")
"""The values of `interactiveMode`, which controls whether the plugin gets the terminal as its stdin."""


class Credentials(NamedTuple):
    """The credentials from a plugin: a token, a PEM certificate with its key, or both."""

    token: str | None
    certificate: str | None
    key: str | None
    expires_s: float
    """The expiry as a Unix time in seconds, or `math.inf` if the credentials do not expire."""


class Login:
    """
    An exec credential plugin, with a cache of its latest credentials.

    Args:
        settings: The user's `exec` settings.
        folder: The kubeconfig's directory. A relative command that contains a slash is resolved against it.
        cluster: The cluster information to pass to the plugin if `provideClusterInfo` is set.

    Raises:
        ConfigError: the settings are invalid.
    """

    def __init__(self, settings: Mapping[str, Any], folder: Path, cluster: Mapping[str, Any]) -> None:
        command = str(settings.get("command") or "")
        self._version = settings.get("apiVersion")
        self._mode = settings.get("interactiveMode") or "IfAvailable"
        if not command:
            raise ConfigError("exec has no command")
        if self._version not in VERSIONS:
            raise ConfigError(f"apiVersion in exec must be {' or '.join(VERSIONS)}")
        if self._mode not in MODES:
            raise ConfigError(f"interactiveMode in exec must be {' or '.join(MODES)}")
        self._program = str(folder.absolute() / command) if "/" in command else command
        try:
            self._arguments = [str(word) for word in settings.get("args") or ()]
            self._variables = {str(entry["name"]): str(entry["value"]) for entry in settings.get("env") or ()}
        except (TypeError, KeyError):
            raise ConfigError("exec needs a list in args, and a list of name and value in env") from None
        self._hint = str(settings.get("installHint") or "").strip()
        self._spec = {"cluster": cluster} if settings.get("provideClusterInfo") is True else {}
        self._credentials: Credentials | None = None
        self._lock = asyncio.Lock()

    async def credentials(self) -> Credentials:
        """
        Returns the cached credentials if they are still valid, and otherwise runs the plugin.

        This can take a long time, because the plugin may wait for the user to log in.

        Raises:
            ConfigError: the plugin failed.
        """
        async with self._lock:
            if self._credentials is None or self._credentials.expires_s <= time.time():
                self._credentials = self._parse_output(await self._run())
            return self._credentials

    def forget(self) -> None:
        """Discards the cached credentials. Call this when the API server has rejected them."""
        self._credentials = None

    async def _run(self) -> bytes:
        """Runs the plugin and returns its stdout. The plugin inherits this process's stderr."""
        is_interactive = self._mode != "Never" and os.isatty(0)
        if self._mode == "Always" and not is_interactive:
            raise ConfigError(f"the login program {self._program} needs a terminal as standard input")
        spec = {**self._spec, "interactive": is_interactive}
        request = json.dumps({"apiVersion": self._version, "kind": "ExecCredential", "spec": spec})
        try:
            process = await asyncio.create_subprocess_exec(
                self._program,
                *self._arguments,
                stdin=None if is_interactive else subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                env={**os.environ, **self._variables, "KUBERNETES_EXEC_INFO": request},
            )
        except (OSError, ValueError) as error:
            hint = f". {self._hint}" if self._hint else ""
            raise ConfigError(f"the login program {self._program} cannot be started: {error}{hint}") from None
        try:
            output, _ = await process.communicate()
        except asyncio.CancelledError:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            raise
        if process.returncode:
            raise ConfigError(
                f"the login program {self._program} has failed with status {process.returncode}"
            )
        return output

    def _parse_output(self, output: bytes) -> Credentials:
        """Parses the plugin's ExecCredential. Errors never quote the output, which may contain secrets."""
        problem = f"the login program {self._program} has printed no"
        try:
            response = json.loads(output)
            version, status = response["apiVersion"], response["status"]
            texts = [status.get(key) or None for key in ("token", "clientCertificateData", "clientKeyData")]
            expiry = status.get("expirationTimestamp")
            expires_s = datetime.fromisoformat(expiry).timestamp() if expiry else math.inf
        except (ValueError, TypeError, KeyError, AttributeError):
            raise ConfigError(f"{problem} valid ExecCredential as JSON") from None
        if version != self._version:
            raise ConfigError(f"{problem} {self._version}, which the kubeconfig asks for")
        token, certificate, key = (text if isinstance(text, str) else None for text in texts)
        if bool(certificate) != bool(key) or not (token or certificate):
            raise ConfigError(f"{problem} token, and no certificate with its key")
        return Credentials(token, certificate, key, expires_s)
