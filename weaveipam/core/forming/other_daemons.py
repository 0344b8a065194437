"""
Tracks the other daemons that belong to no cluster yet, with their bootstrap options and votes.

A daemon without a cluster sends *inquiries* to the endpoints that it knows (see `formation.py`), and this
module records the responses. A cluster is then formed either by the *seeds*, a fixed list of daemons, or by
an elected *founder*.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ring.ring import Peer
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.protocol.wording import listed

OTHERS_MAX = 20_000
"""The maximum number of daemons to track while there is no cluster. Seeds are tracked beyond this limit."""
UNANSWERED_INQUIRIES_MAX = 3
"""The number of unanswered inquiries after which an endpoint no longer delays forming a cluster."""


class Init(NamedTuple):
    """A daemon's bootstrap method, as given by `--init`."""

    seeds: tuple[str, ...] = ()
    """The names of the daemons that form the cluster together, sorted."""
    consensus: int = 0
    """The number of daemons that elect a founder, including this daemon; 0 if there is no election."""

    def is_alone(self, name: str) -> bool:
        """Returns whether the daemon with this name forms a cluster without any other daemon."""
        return self in {Init((name,)), Init(consensus=1)}

    def __str__(self) -> str:
        if self == JOIN_ONLY:
            return "observe"
        return f"consensus={self.consensus}" if self.consensus else f"seeds={','.join(self.seeds)}"


JOIN_ONLY = Init()
"""The options of a daemon that only joins a cluster (`--init observe`)."""


@dataclass(slots=True)
class OtherDaemon:
    """Another daemon that belongs to no cluster, as described by its own messages."""

    header: Header
    init: Init
    has_responded: bool = False
    """Whether the daemon has responded to an inquiry, as opposed to only sending its own."""
    responded_at: float = -math.inf
    """When the daemon last responded, in seconds on the monotonic clock."""
    earlier: Peer | None = None
    """An earlier identity of the local daemon that the other daemon knows; None if it knows none."""
    vote: Peer | None = None
    """The daemon's vote in the election of a founder; None if it has not voted."""


class OtherDaemons:
    """The other daemons by name, and the number of inquiries that were sent to each endpoint."""

    def __init__(self) -> None:
        self.others: dict[str, OtherDaemon] = {}
        self._inquiry_counts: dict[Endpoint, int] = {}

    def ask(self, endpoint: Endpoint) -> None:
        """Counts an inquiry that is sent to an endpoint."""
        self._inquiry_counts[endpoint] = self._inquiry_counts.get(endpoint, 0) + 1

    def note(self, header: Header, init: Init, *, needed: bool) -> bool:
        """
        Records a daemon and its bootstrap options.

        Returns False if `OTHERS_MAX` is reached. The limit does not apply to a daemon that is `needed`.
        """
        name = header.sender.name
        other = self.others.get(name)
        if other is not None and other.header.sender == header.sender:
            other.header, other.init = header, init
            return True
        if other is None and len(self.others) >= OTHERS_MAX and not needed:
            return False
        self.others[name] = OtherDaemon(header, init)
        return True

    def earlier_identity(self) -> str:
        """Returns a message if another daemon knows an earlier identity of this daemon, and otherwise ""."""
        for name, other in self.others.items():
            if other.earlier is not None:
                return f"{name} knows an earlier identity of this daemon ({other.earlier})"
        return ""

    def describe_pending_inquiry(self, endpoints: Iterable[Endpoint]) -> str:
        """
        Returns a message about the first endpoint that is still worth waiting for, or "" if there is none.

        Such an endpoint has not responded, and has had fewer than `UNANSWERED_INQUIRIES_MAX` inquiries.
        """
        responsive = {other.header.endpoint for other in self.others.values() if other.has_responded}
        for endpoint in endpoints:
            if (
                endpoint not in responsive
                and self._inquiry_counts.get(endpoint, 0) < UNANSWERED_INQUIRIES_MAX
            ):
                return f"{endpoint} has not yet reported whether it is in a cluster"
        return ""

    def describe_unresponsive(self, endpoints: Sequence[Endpoint]) -> str:
        """Returns a message suffix with advice on unresponsive endpoints, or "" if any daemon responded."""
        silent = [
            str(endpoint)
            for endpoint in endpoints
            if self._inquiry_counts.get(endpoint, 0) >= UNANSWERED_INQUIRIES_MAX
        ]
        if not silent or any(other.has_responded for other in self.others.values()):
            return ""
        return (
            f"; no response from {listed(silent)}: if they are running, open the port in firewalls, and "
            "behind NAT, "
            "--advertise the public address; if they are permanently gone, --join a running member"
        )

    def describe_conflicting_options(self, init: Init) -> str:
        """Returns a message suffix that lists any daemons with conflicting options, and otherwise ""."""
        descriptions = [
            f"{name} with {other.init}"
            for name, other in sorted(self.others.items())
            if other.init not in {JOIN_ONLY, init}
        ]
        return f"; started differently: {', '.join(descriptions)}" if descriptions else ""
