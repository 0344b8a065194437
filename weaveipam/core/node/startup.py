"""
Takes a member from its start to its first answer to a client.

The node asks members for news since its last stop, and whether its store is the newest (`RollbackWitness`).
It serves once both are answered. If no member answers, a node that was a member before serves alone after
`sync_wait`. While it serves, this module goes on looking for members that it lost sight of.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from random import Random

from weaveipam.core.forming.formation import Formation
from weaveipam.core.forming.rollback import WITNESSES_ASKED
from weaveipam.core.gossip.duplicates import ANY_QUERY
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.node.anti_entropy import AntiEntropy
from weaveipam.core.protocol.effects import Report, SendMessage, Step
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import (
    MemberShare,
    ReconcileMessage,
    RingShare,
    Sync,
    Synced,
    TableDigest,
)
from weaveipam.core.protocol.messages.identity import (
    PresenceQuery,
    WitnessMessage,
    WitnessReply,
    WitnessRequest,
)
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.core.requests.address_manager import AddressManager
from weaveipam.core.retry import Retry
from weaveipam.core.state.settings import AllocationSettings

SYNC_PEERS = 3
"""Members that are asked for news at a time."""
CALLED = 512
"""Members that get a small datagram at a time, while none of those that were asked for news answers."""
WITNESS_S = 10.0
"""Seconds to wait for a member that knows this node's last mark, while other members answer."""
REJOIN_S = 5.0
"""Seconds between two attempts to reach configured or former members that are not seen."""
AUDIT_S = 10.0
"""Seconds between two checks of some runs in memory. Checking 100,000 runs takes about 70 minutes."""


class Startup:
    """Decides when a node begins to serve. Does nothing before `begin` or `come_back`."""

    def __init__(
        self,
        settings: AllocationSettings,
        gossip: Gossip,
        manager: AddressManager,
        formation: Formation,
        anti_entropy: AntiEntropy,
        rng: Random,
    ) -> None:
        self._settings = settings
        self._gossip = gossip
        self._manager = manager
        self._formation = formation
        self._anti_entropy = anti_entropy
        self._rng = rng
        self.alone_at = math.inf
        """When to serve without an answer, in seconds on the monotonic clock."""
        self._has_joined = False
        """Whether this node has joined a cluster and not served since."""
        self._sync = Retry(settings.inquiry_s, REJOIN_S)
        """When to ask for news again. The pause grows, as a long answer may be on its way."""
        self._asked = False
        """Whether members were asked last time, and none was seen."""
        self._uncalled: list[Endpoint] = []
        """Members to call next. Empty: begin again with all."""
        self._synced_at = math.inf
        """When the first complete answer came."""
        self._audit_at = 0.0

    @property
    def newcomer(self) -> bool:
        """Whether this node has joined, and has not received everything from a member yet."""
        return self._has_joined and self._synced_at == math.inf

    def begin(self, now: float) -> None:
        """Schedule the first `Sync`. Call it when this node has joined or formed a cluster."""
        self._sync.at = now + self._settings.inquiry_s

    def come_back(self, now: float, *, others: bool) -> None:
        """
        Start in a cluster that this node may have belonged to before, and set when it serves alone.

        Without known others it still listens for a moment: some may have joined since its store was written.
        """
        self._sync.soon(now)
        self.alone_at = now + (self._settings.sync_wait_s if others else self._settings.listen_s)

    def ask_for_all(self, member: Endpoint) -> Sequence[Step]:
        """Send a `Sync` to a member of the cluster that this node has just joined."""
        self._has_joined = True
        return self._anti_entropy.ask(member)

    def serve(self, now: float) -> list[Step]:
        """Answer clients from now on."""
        self._has_joined = False
        self._gossip.duplicates.serving = True
        return self._manager.serve(now)

    @property
    def wake_at(self) -> float:
        """When to call `wake`, in seconds on the monotonic clock."""
        return self._sync.at if self._manager.serving else min(self._sync.at, self._serve_at)

    def wake(self, now: float) -> list[Step]:
        """Ask members for news, and serve if it is time."""
        steps = [*self._audit(now), *self._join_again(now), *self._serve_if_known(now)]
        if not self._manager.serving and self._serve_at <= now:
            steps += self._serve_alone(now)
        return steps

    def _audit(self, now: float) -> list[Step]:
        """Check some runs and members for damage in memory. It needs no timer, as the node wakes often."""
        if now < self._audit_at:
            return []
        self._audit_at = now + AUDIT_S
        if not any([self._manager.local.rings.audit(), self._gossip.audit()]):
            return []
        detail = "statements in memory are not what they were; what members know will be compared with them"
        return [Report.error("memory-damaged", detail=detail)]

    @property
    def _serve_at(self) -> float:
        return max(self.alone_at, self._gossip.duplicates.refused_until)

    def hear(self, header: Header, message: ReconcileMessage | WitnessMessage, now: float) -> Sequence[Step]:
        """Handle a message of anti-entropy, or one about the rollback mark of a daemon that starts."""
        duplicates = self._gossip.duplicates
        match message:
            case Sync() if (holder := duplicates.holder(header)) is not None:
                return duplicates.refuse(header, holder, message.asked, serves=message.serves)
            case TableDigest() | Sync() | RingShare() | MemberShare():
                return self._anti_entropy.receive(header, message, now, is_newcomer=self._has_joined)
            case Synced():
                synced = self._anti_entropy.answers(message) and not self._manager.serving
                return self._synced(header, now) if synced else ()
            case WitnessRequest():
                return self._hear_mark(header, message) if duplicates.holder(header) is None else ()
            case WitnessReply() if message.process != duplicates.process:
                return ()  # an answer to the process before a restart
            case WitnessReply():
                duplicates.note_admission(header)
                response = self._manager.rollback.receive_reply(
                    header, message, serving=self._manager.serving
                )
                return response or self._serve_if_known(now)

    def _synced(self, header: Header, now: float) -> Sequence[Step]:
        """Handle the end of a member's answer to `Sync`. After it, only the rollback mark must be checked."""
        self._gossip.duplicates.note_admission(header)
        if self._synced_at == math.inf:
            self._synced_at = now
            self.alone_at = min(self.alone_at, now + self._settings.sync_wait_s)
            self._sync.doublings, self._sync.at = 0, now + self._settings.inquiry_s
        return self._serve_if_known(now) or self._manager.rollback.ask(WITNESSES_ASKED)

    def _hear_mark(self, header: Header, mark: WitnessRequest) -> Sequence[Step]:
        later = self._formation.known.latest_other(header.sender)
        if later is None or later < header.sender:
            return self._manager.rollback.receive_mark(header, mark)
        mine = later.name == self._gossip.members.me.peer.name
        return [] if mine else [SendMessage(header.endpoint, WitnessReply(later, 0, mark.process))]

    def _serve_if_known(self, now: float) -> list[Step]:
        """Serve if all witnesses have answered, or some have and the others had enough time."""
        rollback = self._manager.rollback
        if now < self._gossip.duplicates.refused_until:
            return []
        if self._manager.serving or self._synced_at == math.inf:
            return []
        patience_s = self._settings.donor_timeout_s if rollback.confirmed else WITNESS_S
        late = self._synced_at + patience_s <= now
        known = (rollback.confirmed and rollback.known) or (late and rollback.partly_known)
        return self.serve(now) if known else []

    def _serve_alone(self, now: float) -> list[Step]:
        steps = self.serve(now)
        if self._formation.endpoints():
            who = "member" if self._synced_at == math.inf else "witness of its mark"
            detail = f"no {who} answered; serving from what this daemon owned when it stopped"
            steps.insert(0, Report.warning("serving-alone", detail=detail))
        return steps

    def _join_again(self, now: float) -> list[Step]:
        """
        Ask members for news before serving, or while this node sees none.

        A node that sees members only greets the endpoints where it sees none. After restarts on both sides of
        a partition, neither side knows a member of the other, and a daemon without its store could form a
        second cluster.
        """
        if self._sync.at > now:
            return []
        members = self._gossip.members
        self._sync.at = now + (REJOIN_S if self._manager.serving else self._sync.pause_s)
        if self._manager.serving and members.alive_count:
            seen = frozenset(
                member.endpoint for member in members.alive() if member.state is MemberState.ALIVE
            )
            return [
                SendMessage(endpoint, members.me.rumour())
                for endpoint in sorted(self._formation.endpoints_to_greet(seen))
            ]
        if (
            self._synced_at < math.inf
            and not self._manager.serving
            and now >= self._gossip.duplicates.refused_until
        ):
            return [*self._manager.rollback.ask(WITNESSES_ASKED)]
        heard = [member.endpoint for member in members.alive()]
        known = heard or self._formation.endpoints()
        tells = self._anti_entropy.ask(*self._rng.sample(known, min(len(known), SYNC_PEERS)))
        if heard:
            self._sync.slow_down()
        elif self._asked:  # most of them may be gone: call all, and ask the next time those that answer
            self._uncalled = self._uncalled or self._rng.sample(known, len(known))
            tells += [SendMessage(endpoint, PresenceQuery(ANY_QUERY)) for endpoint in self._uncalled[:CALLED]]
            del self._uncalled[:CALLED]
        self._asked = not heard
        return [*tells]
