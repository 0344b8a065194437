"""
Errors by their cause.

Each message is a sentence for the person who can solve the problem. The HTTP API and the commands show it.
"""

from __future__ import annotations

REPORT_BUG = "open an issue in the weaveipam repository, and attach a support bundle"
"""The advice in every message that asks the user to report a bug."""


class WeaveipamError(Exception):
    """Any error with such a message."""


class ConfigError(WeaveipamError):
    """The operator's flags or configuration cannot work. The daemon does not start."""


class RequestError(ValueError):
    """A client's request is invalid. The message names the field."""


class PeerError(WeaveipamError):
    """Another daemon sent invalid bytes. They are dropped and counted."""


class StorageError(WeaveipamError):
    """The disk has failed. The daemon stops before it answers any other request."""


class DiskFullError(StorageError):
    """The disk is full. Nothing was written, and the same can be written again once there is room."""


class OtherReleaseError(StorageError):
    """Another release has written the store, and this one cannot read it."""
