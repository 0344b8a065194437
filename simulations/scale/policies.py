"""
The gossip variants, or *policies*, that the nodes of a measured cluster can use.

- `ours` is weaveipam's unmodified gossip.
- `memberlist` mimics HashiCorp's memberlist, for comparison.
- `selective` can withhold ownership changes from one member, to measure how fast that member catches up.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from simulations.scale.memberlist import MemberlistGossip, MemberlistNode
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.gossip.members import Member
from weaveipam.core.gossip.push import Push
from weaveipam.core.node.node import MakeGossip, Node
from weaveipam.core.protocol.effects import SendMessage
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.values import Endpoint


class _SelectivePush(Push):
    """A `Push` that never sends ownership changes to one particular member."""

    skipped: Endpoint | None = None

    def burst(self, members: Sequence[Member], now: float) -> list[SendMessage]:
        """Returns the next burst like `Push`, but omits the skipped member."""
        return super().burst([member for member in members if member.endpoint != self.skipped], now)

    def offered(self) -> list[tuple[Ownership, int]]:
        """Returns nothing, because a piggybacked change could reach the skipped member."""
        return []


class SelectiveGossip(Gossip):
    """
    weaveipam's gossip, except that it can skip one member and never piggybacks ownership changes.

    The skipped member can then learn about a change only through anti-entropy.
    """

    _PUSH = _SelectivePush

    def skip_member(self, endpoint: Endpoint) -> None:
        """Stops pushing ownership changes to the member at this endpoint."""
        assert isinstance(self._push, _SelectivePush)
        self._push.skipped = endpoint


@dataclass(frozen=True, slots=True)
class Policy:
    """The gossip factory and the node class that implement one variant."""

    gossip: MakeGossip
    node: type[Node] = Node


POLICIES: Mapping[str, Policy] = {
    "ours": Policy(Gossip),
    "memberlist": Policy(MemberlistGossip, MemberlistNode),
    "selective": Policy(SelectiveGossip),
}
