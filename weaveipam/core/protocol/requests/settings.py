"""
Requests that change the settings of a running daemon.

The daemon does not store these changes, so a client must also update the configuration to make them
permanent. The response is a `Status`, except that the key ring requests return a `Keyring`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from ring.address import Family, Range
from weaveipam.core.protocol.keyring import KeyRing
from weaveipam.core.protocol.values import Endpoint


@dataclass(frozen=True, slots=True)
class SetKeyring:
    """Replaces the daemon's encryption keys."""

    ring: KeyRing
    is_proposed: bool = False
    """Whether the keys were generated for a new cluster, so that an existing cluster would have others."""


@dataclass(frozen=True, slots=True)
class SetJoin:
    """Replaces the endpoints that the daemon contacts to join a cluster."""

    join: tuple[Endpoint, ...]


@dataclass(frozen=True, slots=True)
class SetEndpoint:
    """Changes the endpoint at which peers reach this daemon."""

    endpoint: Endpoint


@dataclass(frozen=True, slots=True)
class SetInit:
    """
    Changes how the daemon forms a cluster, like a restart with a different `--init`.

    It has no effect once the daemon belongs to a cluster.
    """

    seeds: tuple[str, ...]
    """
    The names of the daemons that form the cluster together, sorted.

    If it is empty and `consensus` is 0, the daemon only joins an existing cluster.
    """
    consensus: int = 0
    """The number of daemons that form the cluster together."""
    is_first: bool = False
    """
    Whether the caller is certain that no cluster exists yet.

    If so, the daemon ignores `seeds` and immediately forms a cluster on its own, unless it has already heard
    of one.
    """


@dataclass(frozen=True, slots=True)
class SetWaitReason:
    """Sets the reason that `Status` shows while the daemon does not belong to a cluster."""

    reason: str
    """One sentence, or empty to show the daemon's own reason."""


@dataclass(frozen=True, slots=True)
class SetPodCidrs:
    """Sets the `podCIDRs` of this daemon's Kubernetes node."""

    ranges: tuple[tuple[Family, Range], ...]


@dataclass(frozen=True, slots=True)
class SetNodeLabels:
    """Replaces the labels of this daemon's Kubernetes node."""

    labels: tuple[tuple[str, str], ...]
    """The labels, sorted. They override the labels in the configuration."""


@dataclass(frozen=True, slots=True)
class SetCordoned:
    """Sets whether this host may shut down soon. If so, the daemon transfers its free addresses to others."""

    cordoned: bool
    may_stay: bool = False
    """Whether the shutdown is still uncertain. The daemon then keeps a reserve, and can be an elector."""


@dataclass(frozen=True, slots=True)
class SetProfile:
    """Replaces the profile that this daemon publishes about its host."""

    content: bytes
    """The new `Profile.content`."""


@dataclass(frozen=True, slots=True)
class Join:
    """Rejoins the cluster after a leave. It has no effect if the daemon is a member."""


@dataclass(frozen=True, slots=True)
class ConfirmDisk:
    """Declares, in place of another member, that the disk is current. That lasts until the next boot."""

    by: str = "an operator"
    """The source of the confirmation, which is logged."""


@dataclass(frozen=True, slots=True)
class NoteResume:
    """Tells the node that its host may just have resumed from a snapshot with memory."""

    sign: str
    """What the daemon has observed, for the log."""


Setting: TypeAlias = (
    SetKeyring
    | SetJoin
    | SetEndpoint
    | SetInit
    | SetWaitReason
    | SetPodCidrs
    | SetNodeLabels
    | SetCordoned
    | SetProfile
    | Join
    | ConfirmDisk
    | NoteResume
)
"""The requests that change a setting."""


@dataclass(frozen=True, slots=True)
class GetKeyring:
    """Lists the encryption keys, and the members that still send with an older key."""


@dataclass(frozen=True, slots=True)
class KeyView:
    """An encryption key without its secret."""

    id: str
    """Six hexadecimal digits, or `plain`."""
    used: bool
    """Whether this daemon sends with the key. All keys are accepted for incoming packets."""
    members: tuple[str, ...]
    """
    The names of the members whose last packet used this key, sorted. Always empty for the sending key.

    A member that has not been heard from since the sending key changed is listed under the previous sending
    key.
    """


@dataclass(frozen=True, slots=True)
class Keyring:
    """The response to `GetKeyring` and `SetKeyring`. The sending key comes first."""

    keys: tuple[KeyView, ...]
