"""
Holds back responses that may be wrong only because this daemon has missed a decision.

A client can create a pool through one daemon, and immediately use it through another daemon that has not
heard of the pool yet. Pool changes are numbered *decisions* of the electors (voting members). So before a
daemon rejects a request that is allowed to wait, it asks the electors for the number of their last decision.
This is sufficient because a quorum has accepted every decision that was reported to a client. If the daemon
is behind, it fetches the electors' configuration and retries the request. If too few electors reply, the
rejection is sent after a short wait.

A success can be wrong too. If a client asks to create a pool that seems to exist already, a missed decision
may have deleted that pool. Such a request therefore succeeds only if a quorum replies.

The *question* to the electors reuses two existing messages, so that every release understands it:

- A `Decided` with a number that no cluster ever reaches. The elector replies with its own decision number.
- A `PresenceQuery` with the question's number. The elector echoes that number in the same packet, which
  identifies the question that the packet responds to.

The reply also contains a `ConfigSummary`, which reveals a proposal that the elector has accepted but does not
know to be decided.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import NamedTuple, TypeAlias

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import Acceptor, AcceptorState
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.effects import Reply, SendMessage, Step
from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.messages.identity import PresenceQuery, PresenceReply
from weaveipam.core.protocol.messages.voting import ConfigSummary, Decided
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release
from weaveipam.core.protocol.requests.pools import Change, GetPools, NetworkChanged, PoolChanged
from weaveipam.core.protocol.wording import listed
from weaveipam.core.requests.resolve import why_malformed
from weaveipam.core.rules import RULES
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity, is_present

MAX_DECISION = 1 << 62
"""A decision number that no cluster ever reaches."""
QUORUM_TIMEOUT_S = 2.0
"""Seconds to wait for a quorum that appears to be reachable, in addition to two round trips."""

_FINAL_REASONS = frozenset((Reason.NOT_READY, Reason.OVERLOADED, Reason.IN_USE, Reason.NOT_OWNER))
"""The reasons for rejecting an allocation that do not depend on the pool configuration."""
_BEHIND = Refusal(
    Reason.NOT_READY, "this daemon has not received the latest pool changes yet. Try again in a moment."
)

_UNCONFIRMED = (
    "not confirmed: this daemon sees nothing to change, but it may have missed a decision, and no quorum of "
    "the electors has responded{silent}. Repeat the command when a quorum is reachable"
)

RetryableRequest: TypeAlias = Allocate | Change | GetPools
"""The requests that specify how long they may wait, and whose outcome a missed decision can change."""


class _State(Enum):
    """Whether a delayed response can be sent yet."""

    ASKING = auto()
    """Too few electors have replied to tell whether it has missed a decision."""
    BEHIND = auto()
    """An elector knows a later decision."""
    CANNOT_VOTE = auto()
    """The request is a change, and this daemon does not take part in decisions yet."""
    OUTDATED = auto()
    """The daemon has received a decision since, or can vote now, so the request must be tried again."""
    CONFIRMED = auto()
    """The daemon knew every decision that the client may have known, so the response can be sent."""


@dataclass(slots=True)
class _Poll:
    """What the electors have replied since a request arrived."""

    question: int = 0
    """The number of the first question sent after the request arrived, or 0 if none has been sent yet."""
    timeout_at: float = math.inf
    """When to stop waiting for replies to that question, in seconds on the monotonic clock."""
    accepted: dict[Peer, int] = field(default_factory=dict)
    """The number of the last decision that each elector had accepted when it replied."""
    decided: int = 0
    """The number of the last decision that any of these electors knew to be complete."""


class _Call(NamedTuple):
    """A client's request, through all its attempts."""

    request: RetryableRequest
    deadline: float
    state_at_arrival: AcceptorState
    poll: _Poll


class _Unanswered(NamedTuple):
    """A request that is waiting for addresses or for a decision, and so has no response yet."""

    call: _Call
    config: ClusterConfig
    """The configuration of its last attempt."""


class _Held(NamedTuple):
    """A request with a provisional response. `CatchUp._state_of` returns its `_State`."""

    call: _Call
    config: ClusterConfig
    """The configuration on which `response` is based."""
    response: Response
    needs_vote: bool
    """Whether the request is a change that was tried before this daemon could take part in decisions."""

    @property
    def is_success(self) -> bool:
        """Whether the provisional response would tell the client that its change has been made."""
        return isinstance(self.response, PoolChanged | NetworkChanged)


class CatchUp:
    """
    The requests on one node whose responses are waiting for the electors' decision numbers.

    Args:
        acceptor: Provides the current configuration.
        local: Indicates whether this daemon is serving, and whether it takes part in decisions.
        membership: The view of the other members.
        process: The number of this process. It seeds the question numbers, so that replies to an earlier
            process do not count.
        attempt: Handles a request as if it had just arrived.
    """

    def __init__(
        self,
        acceptor: Acceptor,
        local: LocalState,
        membership: MembershipView,
        process: int,
        attempt: Callable[[int, RetryableRequest, float], list[Step]],
    ) -> None:
        self._acceptor = acceptor
        self._local = local
        self._membership = membership
        self._attempt = attempt
        self._held: dict[int, _Held] = {}
        """The requests whose response is being held back, by request ID."""
        self._unanswered: dict[int, _Unanswered] = {}
        """The requests whose response `hold_reply` checks when it is ready, by request ID."""
        self._question = process >> 2
        """The number of the last question. The shift leaves room to count up within 64 bits."""
        self._due_at = math.inf
        self._repeat_at = math.inf
        """When to repeat the question to the electors that have not replied."""

    # Clients

    def handle(self, request_id: int, request: RetryableRequest, now: float) -> list[Step]:
        """Handles a request. The returned steps omit its `Reply` if that has to wait."""
        state = self._acceptor.state
        steps = self._attempt(request_id, request, now)
        last = steps[-1] if steps else None
        is_allocated = (
            type(last) is Reply and last.request_id == request_id and type(last.response) is Allocated
        )
        if is_allocated or (request.wait_s <= 0 and not isinstance(request, Change)):
            return steps  # the fast path, which most requests take
        return self._filter_reply(request_id, _Call(request, now + request.wait_s, state, _Poll()), steps)

    def hold_reply(self, reply: Reply) -> bool:
        """Returns whether a delayed `Reply` must wait for the electors. If so, do not send it."""
        if reply.request_id not in self._unanswered:
            return False
        call, config_at_attempt = self._unanswered.pop(reply.request_id)
        if isinstance(call.request, Change):
            # If this member has just made the decision itself, it has heard from a quorum and is up to date.
            # A decision that it learned from another member may already be outdated, unless this member has
            # led a ballot for that decision too.
            config = self._acceptor.state.config
            is_own = config is self._acceptor.proposed and config is not config_at_attempt
            if is_own or self._has_led_ballot_since(call) or isinstance(reply.response, Refusal):
                return False
        return self._hold_back(reply.request_id, call, reply.response)

    def _has_led_ballot_since(self, call: _Call) -> bool:
        """
        Returns whether a quorum has promised this member a ballot that began after a request had arrived.

        The ballot's decision must be complete. No later decision existed when the quorum promised, so this
        member then knows every decision that the client may have known.
        """
        before, (number, ballot_round) = call.state_at_arrival, self._acceptor.led_ballot
        promised_round = 0 if before.promised is None else before.promised.round
        began_later = (number, ballot_round) > (before.config.number + 1, promised_round)
        return began_later and number <= self._acceptor.state.config.number

    def cancel(self, request_id: int) -> None:
        """Forgets a request whose client has disconnected."""
        self._held.pop(request_id, None)
        self._unanswered.pop(request_id, None)

    def release(self, release: Release) -> list[Reply]:
        """Stops holding the requests for a key that is being released, so that no retry allocates it."""
        requests = {
            request_id: it.call.request
            for table in (self._held, self._unanswered)
            for request_id, it in table.items()
        }
        return self._end(
            [
                request_id
                for request_id, request in requests.items()
                if isinstance(request, Allocate)
                and (request.network, request.key) == (release.network, release.key)
            ]
        )

    def end(self) -> list[Reply]:
        """Returns the provisional responses of all held requests, because this node is stopping."""
        return self._end([*self._held, *self._unanswered])

    def _end(self, request_ids: Sequence[int]) -> list[Reply]:
        """Forgets the requests, and returns their held responses. An unconfirmed success becomes an error."""
        steps: list[Reply] = []
        for request_id in request_ids:
            if (held := self._held.get(request_id)) is not None:
                is_current = self._state_of(held) is _State.CONFIRMED
                is_unconfirmed = held.is_success and not is_current
                steps.append(
                    Reply(request_id, self._unconfirmed(held.call.poll) if is_unconfirmed else held.response)
                )
            self.cancel(request_id)
        return steps

    def _unconfirmed(self, poll: _Poll) -> Refusal:
        silent = [peer.name for peer in self._acceptor.state.config.electors if peer not in poll.accepted]
        detail = _UNCONFIRMED.format(silent=f" (no response from {listed(silent)})" if silent else "")
        return Refusal(Reason.NOT_READY, detail)

    def _filter_reply(self, request_id: int, call: _Call, steps: list[Step]) -> list[Step]:
        """Returns the steps of an attempt, without the request's `Reply` if that has to wait."""
        for step in steps:
            if isinstance(step, Reply) and step.request_id == request_id:
                is_held = self._hold_back(request_id, call, step.response)
                return [other for other in steps if other is not step] if is_held else steps
        if not isinstance(call.request, GetPools):
            self._unanswered[request_id] = _Unanswered(call, self._acceptor.state.config)
        return steps

    def _hold_back(self, request_id: int, call: _Call, response: Response) -> bool:
        """Holds a response back if a missed decision could change it, and returns whether it was held."""
        readiness, state, request = self._local.readiness, self._acceptor.state, call.request
        if isinstance(request, Allocate) and (
            not isinstance(response, Refusal) or response.reason in _FINAL_REASONS or why_malformed(request)
        ):
            return False
        held = _Held(call, state.config, response, isinstance(request, Change) and not readiness.voting)
        is_full = len(self._held) >= self._local.settings.pending_max
        may_wait = readiness.serving and not is_full and request.wait_s > 0
        if not (may_wait or held.is_success):
            return False
        call.poll.accepted.setdefault(state.me, state.accepted_number)
        if self._state_of(held) is _State.CONFIRMED:
            return False
        self._held[request_id], self._due_at = held, -math.inf
        return True

    def _state_of(self, held: _Held) -> _State:
        state, poll = self._acceptor.state, held.call.poll
        if held.config is not state.config or (held.needs_vote and self._local.readiness.voting):
            return _State.OUTDATED
        if poll.decided > state.config.number:
            return _State.BEHIND
        if held.needs_vote:
            return _State.CANNOT_VOTE
        agreeing = [peer for peer, number in poll.accepted.items() if number <= state.config.number]
        has_quorum = state.me in agreeing and RULES.is_majority(state.electors, agreeing)
        return _State.CONFIRMED if has_quorum else _State.ASKING

    # Electors

    def hear(self, sender: Peer, messages: Sequence[Message]) -> None:
        """Looks for an elector's reply in a packet. Call it after handling each packet from a member."""
        if not self._held:
            return
        # Extract the question's number, the elector's last decision, and the last decision that it has
        # accepted.
        questions = [message.query for message in messages if isinstance(message, PresenceReply)]
        question = max((number for number in questions if number <= self._question), default=0)
        numbers = (message.number for message in messages if isinstance(message, Decided))
        decided = max((number for number in numbers if number < MAX_DECISION), default=0)
        sums = (message.number + message.voted for message in messages if isinstance(message, ConfigSummary))
        accepted = max((decided, *sums))
        for held in self._held.values():
            poll = held.call.poll
            if 0 < poll.question <= question and sender not in poll.accepted:
                poll.accepted[sender], poll.decided = accepted, max(poll.decided, decided)
            elif self._state_of(held) is not _State.OUTDATED:
                continue
            self._due_at = -math.inf

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock."""
        return self._due_at

    def wake(self, now: float, round_trip_s: float) -> list[Step]:
        """Retries requests, returns the responses that need not wait any longer, and queries the electors."""
        if now < self._due_at:
            return []
        steps: list[Step] = []
        for request_id, held in list(self._held.items()):
            steps += self._advance(request_id, held, now)
        unasked = [held.call.poll for held in self._held.values() if not held.call.poll.question]
        if unasked or (self._held and self._repeat_at <= now):
            self._question += 1
            self._repeat_at = now + self._local.settings.repeat_s + round_trip_s
            timeout_at = now + self._quorum_timeout_s() + 2 * round_trip_s
            for poll in unasked:
                poll.question, poll.timeout_at = self._question, timeout_at
            steps += self._query_electors()
        self._due_at = (
            min(self._repeat_at, *map(self._wait_ends_at, self._held.values())) if self._held else math.inf
        )
        return steps

    def _advance(self, request_id: int, held: _Held, now: float) -> Sequence[Step]:
        """Retries a held request if its response is outdated, or responds once its wait is over."""
        call, state = held.call, self._state_of(held)
        if state is _State.OUTDATED:
            del self._held[request_id]
            request = replace(call.request, wait_s=max(0.0, call.deadline - now))
            return self._filter_reply(request_id, call, self._attempt(request_id, request, now))
        if state is not _State.CONFIRMED and now < self._wait_ends_at(held):
            return []
        if state is _State.BEHIND:
            self._held[request_id] = held._replace(response=_BEHIND)
        return self._end([request_id])

    def _wait_ends_at(self, held: _Held) -> float:
        """Returns when a request stops waiting for the electors."""
        deadline, timeout_at = held.call.deadline, held.call.poll.timeout_at
        if held.is_success:
            return max(deadline, timeout_at)
        is_worth_waiting = self._state_of(held) in {_State.BEHIND, _State.CANNOT_VOTE}
        return deadline if is_worth_waiting else min(deadline, timeout_at)

    def _quorum_timeout_s(self) -> float:
        """Returns how many seconds to wait for the electors, which is longer if a quorum seems reachable."""
        state, settings = self._acceptor.state, self._local.settings
        present = [peer for peer in state.electors if peer == state.me or is_present(peer, self._membership)]
        is_expected = RULES.is_majority(state.electors, present)
        return max(QUORUM_TIMEOUT_S, settings.donor_timeout_s) if is_expected else settings.donor_timeout_s

    def _query_electors(self) -> list[Step]:
        """Queries the electors that are ahead or have not replied. Replies make this member catch up."""
        config, steps = self._acceptor.state.config, list[Step]()
        for elector in (peer for peer in config.electors if peer != self._local.me):
            member = as_identity(elector, self._membership)
            accepted_numbers = [
                it.call.poll.accepted.get(elector, MAX_DECISION) for it in self._held.values()
            ]
            if member is not None and max(accepted_numbers) > config.number:
                steps.append(SendMessage(member.endpoint, Decided(MAX_DECISION)))
                steps.append(SendMessage(member.endpoint, PresenceQuery(self._question)))
        return steps
