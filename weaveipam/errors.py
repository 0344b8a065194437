"""
The exception types that weaveipam's packages share, classified by their cause.

The HTTP API and the CLI show these exceptions' messages to users, so each message must tell the reader what
is wrong in terms that they can act on.
"""

from __future__ import annotations

REPORT_BUG = "open an issue in the weaveipam repository, and attach a support bundle"
"""The advice in every message that asks the user to report a bug."""


class WeaveipamError(Exception):
    """The base class for errors whose message is meant for users."""


class ConfigError(WeaveipamError):
    """
    The flags, configuration or credentials of a weaveipam program are invalid or unusable.

    At startup, this error usually ends the program. A running program can also raise and handle it, for
    example when it reloads its configuration or reads its Kubernetes credentials.
    """


class RequestError(ValueError):
    """A client's request is invalid. The message identifies the field."""


class PeerError(WeaveipamError):
    """Another daemon sent invalid data, which is dropped and counted."""


class StorageError(WeaveipamError):
    """The disk has failed. The daemon stops without responding to any further request."""


class DiskFullError(StorageError):
    """The disk is full. Nothing was written, so the write can be retried once there is space."""


class OtherReleaseError(StorageError):
    """The store was written by another release, in a format that this release cannot read."""
