"""What the main loop has applied to the kernel, which the checks compare with the host."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import NamedTuple

from weaveipam.routing.model import Prefix, View


class AppliedRouting(NamedTuple):
    """The routing view, routed prefixes and pod MTU that the main loop has last applied to the kernel."""

    view: View
    prefixes: Sequence[Prefix]
    mtu: int
    gossip_ports: Collection[int] = ()
