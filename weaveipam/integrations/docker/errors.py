"""The exceptions of the Docker IPAM driver."""

from __future__ import annotations

from weaveipam.errors import WeaveipamError

NO_DAEMON = "weaveipam: no address without the daemon"
"""
The prefix of error messages for calls that failed only because the daemon was not ready.

dockerd stores the message with the container, so the reconciler can find that container and start it later.
"""


class CallError(WeaveipamError):
    """The driver rejects a call from dockerd. The `docker` command prints the message."""


class NoDaemonError(CallError):
    """The driver rejects a call because queued address releases are still waiting for the daemon."""


class EngineError(WeaveipamError):
    """dockerd is unreachable, or its API returned an error or an unexpected response."""
