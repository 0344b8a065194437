"""
Holds back answers that may be wrong only because this daemon has missed a decision.

A client can create a pool at one daemon, and use it at another one in the next moment. So before a daemon
refuses a request that may wait, it asks the electors for the number of their last decision. A majority of
them has accepted each decision that a client was told of. If the daemon is behind, it gets their
configuration and tries the request again. If too few electors answer, the refusal stands after a moment.

A change that seems to be made already waits in the same way, because a missed decision may have undone it.
It succeeds only if a majority answers.

The question is `Decided` with a number that no cluster reaches, followed by a `PresenceQuery`. Every release
answers both in one packet: the first with its own number, and the second with the number of the question.
Since wire version 4 a `ConfigSum` follows, which also tells of a decision that the elector has only accepted.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import TypeAlias

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.effects import Reply, SendMessage, Step
from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.messages.identity import PresenceQuery, PresenceReply
from weaveipam.core.protocol.messages.voting import ConfigSum, Decided
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release
from weaveipam.core.protocol.requests.pools import Change, GetPools, NetworkChanged, PoolChanged
from weaveipam.core.protocol.wording import listed
from weaveipam.core.requests.resolve import why_malformed
from weaveipam.core.rules import RULES
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView, as_identity, is_present

UNREACHED = 1 << 62
"""A number of decisions that no cluster reaches."""
PATIENCE_S = 2.0
"""Seconds to wait for a majority of the electors that seems to run, besides two round trips."""

_FINAL = frozenset((Reason.NOT_READY, Reason.OVERLOADED, Reason.IN_USE, Reason.NOT_OWNER))
"""Refusals of an allocation that do not follow from the pools."""
_BEHIND = Refusal(
    Reason.NOT_READY, "this daemon has not received the last changes of pools yet. Try again in a moment."
)

_UNCONFIRMED = (
    "not confirmed: this daemon sees nothing to change, but it may have missed a decision, and no quorum of "
    "the electors has responded{silent}. Repeat the command when a quorum is reachable"
)

RetryableRequest: TypeAlias = Allocate | Change | GetPools
"""Requests that say how long they may wait."""


@dataclass(slots=True)
class _Held:
    request: RetryableRequest
    deadline: float
    response: Response | None = None
    """The answer so far. None: the allocator is still working on the request."""
    config: ClusterConfig | None = None
    """The configuration that `answer` follows from."""
    needs_vote: bool = False
    """Whether the request is a change, and this daemon took no part in decisions yet."""
    question: int = 0
    """The number of the first question that was sent after the request came. 0: none yet."""
    patient_until: float = math.inf
    accepted: dict[Peer, int] = field(default_factory=dict)
    """The last decision that each elector had accepted when it answered."""
    decided: int = 0
    """The last decision that any of them knew to be complete."""

    @property
    def is_success(self) -> bool:
        """Whether the answer so far would tell the client that its change is made."""
        return isinstance(self.response, PoolChanged | NetworkChanged)


class CatchUp:
    """
    The requests of one node whose answers wait for news of the electors.

    Args:
        acceptor: Has the configuration.
        local: Says whether this daemon serves, and takes part in decisions.
        membership: The other members.
        process: The number of this process. Answers to an earlier one do not count.
        attempt: Handles a request as if it had just come.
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
        self._watched: dict[int, _Held] = {}
        """Allocations that wait for addresses, and changes that wait for a decision."""
        self._question = process >> 2
        """The number of the last question."""
        self._due_at = math.inf
        self._repeat_at = math.inf

    # Clients

    def answer(self, request_id: int, request: RetryableRequest, now: float) -> list[Step]:
        """Handle a request. The steps lack its reply if that has to wait."""
        steps = self._attempt(request_id, request, now)
        last = steps[-1] if steps else None
        is_allocated = (
            type(last) is Reply and last.request_id == request_id and type(last.response) is Allocated
        )
        if is_allocated or (request.wait_s <= 0 and not isinstance(request, Change)):
            return steps  # the quick way out for most requests
        return self._review(request_id, _Held(request, now + request.wait_s), steps)

    def takes(self, reply: Reply) -> bool:
        """Whether a late reply has to wait for the electors. Then no client must get it."""
        held = self._watched.pop(reply.request_id, None)
        if held is None:
            return False
        if isinstance(held.request, Change):
            # A ballot of this member has heard a quorum, but another member's decision may be outdated.
            config = self._acceptor.state.config
            is_own = config is self._acceptor.proposed and config is not held.config
            if is_own or isinstance(reply.response, Refusal):
                return False
        return self._holds(reply.request_id, held, reply.response)

    def cancel(self, request_id: int) -> None:
        """Forget a request, as its client has gone."""
        self._held.pop(request_id, None)
        self._watched.pop(request_id, None)

    def release(self, release: Release) -> list[Reply]:
        """End the wait of all requests for a key that is being released: they must allocate nothing later."""
        found = [
            request_id
            for request_id, held in (*self._held.items(), *self._watched.items())
            if isinstance(held.request, Allocate)
            and (held.request.network, held.request.key) == (release.network, release.key)
        ]
        return self._end(found)

    def end(self) -> list[Reply]:
        """Give all clients their answers so far, as this node stops."""
        return self._end([*self._held, *self._watched])

    def _end(self, request_ids: Sequence[int]) -> list[Reply]:
        steps: list[Reply] = []
        for request_id in request_ids:
            held = self._held.get(request_id)
            if held is not None and held.response is not None:
                is_current = held.config is self._acceptor.state.config and self._is_current(held)
                is_unconfirmed = held.is_success and not is_current
                steps.append(Reply(request_id, self._unconfirmed(held) if is_unconfirmed else held.response))
            self.cancel(request_id)
        return steps

    def _unconfirmed(self, held: _Held) -> Refusal:
        silent = [peer.name for peer in self._acceptor.state.config.electors if peer not in held.accepted]
        detail = _UNCONFIRMED.format(silent=f" (no response from {listed(silent)})" if silent else "")
        return Refusal(Reason.NOT_READY, detail)

    def _review(self, request_id: int, held: _Held, steps: list[Step]) -> list[Step]:
        """The steps of an attempt, without its reply if that has to wait."""
        for step in steps:
            if isinstance(step, Reply) and step.request_id == request_id:
                is_held = self._holds(request_id, held, step.response)
                return [other for other in steps if other is not step] if is_held else steps
        if not isinstance(held.request, GetPools):
            held.response, held.config = None, self._acceptor.state.config
            self._watched[request_id] = held
        return steps

    def _holds(self, request_id: int, held: _Held, response: Response) -> bool:
        """Keep an answer until the electors have answered, if a decision can change it."""
        readiness = self._local.readiness
        if isinstance(held.request, Allocate) and (
            not isinstance(response, Refusal) or response.reason in _FINAL or why_malformed(held.request)
        ):
            return False
        held.needs_vote = isinstance(held.request, Change) and not readiness.voting
        held.response, held.config = response, self._acceptor.state.config
        is_full = len(self._held) >= self._local.settings.pending_max
        may_wait = readiness.serving and not is_full and held.request.wait_s > 0
        if not (may_wait or held.is_success) or self._is_current(held):
            return False
        self._held[request_id], self._due_at = held, -math.inf
        return True

    def _is_current(self, held: _Held) -> bool:
        """Whether this daemon knows all decisions that a client can have known when it sent a request."""
        state = self._acceptor.state
        own = held.accepted.setdefault(state.me, state.accepted_number)
        if held.needs_vote or max(own, held.decided) > state.config.number:
            return False
        return RULES.is_majority(
            state.electors, [peer for peer, number in held.accepted.items() if number <= state.config.number]
        )

    # Electors

    def hear(self, sender: Peer, messages: Sequence[Message]) -> None:
        """Look for an answer in a packet. Call it for each packet of a member, after it was handled."""
        if not self._held:
            return
        questions = [message.query for message in messages if isinstance(message, PresenceReply)]
        question = max((number for number in questions if number <= self._question), default=0)
        numbers = (message.number for message in messages if isinstance(message, Decided))
        decided = max((number for number in numbers if number < UNREACHED), default=0)
        sums = (message.number + message.voted for message in messages if isinstance(message, ConfigSum))
        accepted = max((decided, *sums))
        config = self._acceptor.state.config
        for held in self._held.values():
            if 0 < held.question <= question and sender not in held.accepted:
                held.accepted[sender], held.decided = accepted, max(held.decided, decided)
            elif held.config is config and not (held.needs_vote and self._local.readiness.voting):
                continue
            self._due_at = -math.inf

    @property
    def wake_at(self) -> float:
        """Seconds on the monotonic clock: when `wake` has something to do."""
        return self._due_at

    def wake(self, now: float, round_trip_s: float) -> list[Step]:
        """Try requests again, give the answers that need not wait any longer, and ask the electors."""
        if now < self._due_at:
            return []
        steps: list[Step] = []
        for request_id, held in list(self._held.items()):
            steps += self._advance(request_id, held, now)
        new = [held for held in self._held.values() if not held.question]
        if new or (self._held and self._repeat_at <= now):
            self._question += 1
            self._repeat_at = now + self._local.settings.repeat_s + round_trip_s
            patient_until = now + self._patience_s() + 2 * round_trip_s
            for held in new:
                held.question, held.patient_until = self._question, patient_until
            steps += self._ask()
        self._due_at = (
            min(self._repeat_at, *map(self._until, self._held.values())) if self._held else math.inf
        )
        return steps

    def _advance(self, request_id: int, held: _Held, now: float) -> Sequence[Step]:
        config = self._acceptor.state.config
        if held.config is not config or (held.needs_vote and self._local.readiness.voting):
            del self._held[request_id]
            request = replace(held.request, wait_s=max(0.0, held.deadline - now))
            return self._review(request_id, held, self._attempt(request_id, request, now))
        if now < self._until(held) and not self._is_current(held):
            return []
        if held.decided > config.number:
            held.response = _BEHIND
        return self._end([request_id])

    def _until(self, held: _Held) -> float:
        """When a request ends its wait. It uses all its time only if that is sure to help."""
        if held.is_success:
            return max(held.deadline, held.patient_until)
        helps = held.needs_vote or held.decided > self._acceptor.state.config.number
        return held.deadline if helps else min(held.deadline, held.patient_until)

    def _patience_s(self) -> float:
        state, settings = self._acceptor.state, self._local.settings
        present = [peer for peer in state.electors if peer == state.me or is_present(peer, self._membership)]
        is_expected = RULES.is_majority(state.electors, present)
        return max(PATIENCE_S, settings.donor_timeout_s) if is_expected else settings.donor_timeout_s

    def _ask(self) -> list[Step]:
        """Ask the electors that have not answered, or are ahead. Their number makes this member catch up."""
        config, steps = self._acceptor.state.config, list[Step]()
        for elector in (peer for peer in config.electors if peer != self._local.me):
            member = as_identity(elector, self._membership)
            known = [held.accepted.get(elector, UNREACHED) for held in self._held.values()]
            if member is not None and max(known) > config.number:
                steps.append(SendMessage(member.endpoint, Decided(UNREACHED)))
                steps.append(SendMessage(member.endpoint, PresenceQuery(self._question)))
        return steps
