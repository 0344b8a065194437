"""The errors of the driver."""

from __future__ import annotations

from weaveipam.errors import WeaveipamError


class CallError(WeaveipamError):
    """The driver refuses a call of dockerd. `docker` prints the message."""


class EngineError(WeaveipamError):
    """dockerd does not say which containers it has."""
