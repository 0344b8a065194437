"""
Detects and resolves a *split* (split brain), in which members have different results for one decision.

A split can only happen if an elector has forgotten a vote because its disk was rolled back. To detect it,
members compare digests of their configurations. The configuration with the higher decision number wins, and
if the numbers are equal, the higher digest wins. `docs/design/safety.md` describes the complete procedure.
"""

from __future__ import annotations

import math
from dataclasses import replace

from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.node.split_repair import SplitRepair, pools_in_use
from weaveipam.core.protocol.config_digest import PoolDigestSum, config_digest
from weaveipam.core.protocol.decisions import ClusterConfig, differences
from weaveipam.core.protocol.effects import Report, SendMessage, Step
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.voting import (
    AdmissionVote,
    ConfigShare,
    ConfigSummary,
    DecisionDigest,
    DecisionMessage,
    Prepare,
)
from weaveipam.core.protocol.name_pools import is_automatic_name
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.membership_view import MembershipView

HISTORY_MAX = 32
"""How many recent configuration digests a member keeps in memory, and sends with its configuration."""
REPORT_DURATION_S = 3600.0
"""Seconds for which `check` reports a split."""


class Splits:
    """The filter that checks consensus messages for splits before they reach `DecisionMember`."""

    def __init__(self, decisions: DecisionMember, local: LocalState, membership: MembershipView) -> None:
        self._decisions = decisions
        self._acceptor = decisions.acceptor
        self._local = local
        self.repair = SplitRepair(decisions, local, membership)
        self._hashed: ClusterConfig | None = None
        """The configuration whose digest was most recently added to `_history`."""
        self._pools = PoolDigestSum()
        self._history: dict[int, int] = {}
        """The digests of this member's recent configurations, by decision number in ascending order."""
        self._compare_at = -math.inf
        self._reported: tuple[int, int] | None = None
        """The decision number and digest of the losing configuration in the last reported split."""
        self._findings: list[Problem] = []
        """The finding about the last split, which `check` reports until `_report_until`."""
        self._report_until = -math.inf

    @property
    def digest(self) -> int:
        """The digest of this member's configuration. It is computed only once per configuration."""
        config = self._acceptor.state.config
        if config is not self._hashed:
            self._hashed, self._pools = config, self._pools.of(config.pools)
            self._history[config.number] = config_digest(config, self._pools)
            self._history = dict(sorted(self._history.items())[-HISTORY_MAX:])
        return self._history[config.number]

    def problems(self, now: float) -> list[Problem]:
        """Returns the last split as a problem, for `REPORT_DURATION_S` seconds after it was detected."""
        return [*self._findings] if now < self._report_until else []

    # Sending

    def stamp(self, message: Message) -> Message:
        """Adds this member's digests to an outgoing message, if it is a `Prepare` or a `ConfigShare`."""
        if type(message) is not Prepare and type(message) is not ConfigShare:
            return message
        own = DecisionDigest(self._decisions.number, self.digest)
        if isinstance(message, Prepare):
            return replace(message, follows=self._history.get(message.number - 1, 0))
        if message.config.number != own.number:
            return message
        return replace(message, history=tuple(map(DecisionDigest._make, self._history.items())))

    def summary(self, header: Header) -> list[SendMessage]:
        """Returns the `ConfigSummary` for a member."""
        state = self._acceptor.state
        return [
            SendMessage(
                header.endpoint, ConfigSummary(state.config.number, self.digest, state.vote is not None)
            )
        ]

    def compare(self, header: Header, now: float) -> list[SendMessage]:
        """Returns the `summary` to send with the ack to a ping: periodically, and always after a split."""
        if self._report_until <= now < self._compare_at:
            return []
        self._compare_at = now + self._local.settings.member_check_s / 2
        return self.summary(header)

    # Receiving

    def receive(self, header: Header, message: DecisionMessage | ConfigSummary, now: float) -> list[Step]:
        """Handles a consensus message. A proposer with a conflicting configuration gets no promise."""
        match message:
            case ConfigSummary():
                differs = self._differs(message.number, message.digest)
                return self._handle_conflict(header, message.digest, now) if differs else []
            case Prepare() if self._differs(message.number - 1, message.follows):
                return self._handle_conflict(header, message.follows, now)
            case ConfigShare() if self._decisions.learns_from(header.sender):
                return self._receive_config(header, message, now)
            case AdmissionVote():
                self.repair.admitted_by(header.sender, message)
            case _:
                pass
        return self._decisions.receive(header, message, now)

    def _differs(self, number: int, digest: int) -> bool:
        """Returns whether a digest conflicts with this member's for the same decision. 0 means unknown."""
        return 0 < number == self._decisions.number and digest not in {0, self.digest}

    def _handle_conflict(self, header: Header, digest: int, now: float) -> list[Step]:
        """
        Reacts to a conflicting digest.

        A member with a lower digest is sent this configuration. A member with a higher digest is sent the
        `summary`, so that it detects the split and sends its own configuration.
        """
        if not self._decisions.learns_from(header.sender):
            return []
        if digest > self.digest:
            return [*self.summary(header)]
        config = self._acceptor.state.config
        reports = self._report(
            header, (config.number, digest), "That daemon will adopt this daemon's result", now
        )
        return [*reports, SendMessage(header.endpoint, ConfigShare(config), stream=True)]

    def _receive_config(self, header: Header, message: ConfigShare, now: float) -> list[Step]:
        """Handles another member's configuration, and starts a repair if it replaces a conflicting one."""
        before, digest, config = self._acceptor.state.config, self.digest, message.config
        sender_digest = dict(message.history).get(before.number, 0)
        is_split = self._differs(before.number, sender_digest)
        if config.number > before.number:
            # Without a digest to compare, an address in use that drops out of the pools reveals a split,
            # because no decision removes such an address.
            if not sender_digest:
                is_split = bool(pools_in_use(self._local, before.pools, config.pools, only_own=True))
            steps = self._decisions.receive(header, message, now)
        elif config.number == before.number and is_split and config_digest(config, self._pools) > digest:
            steps = self._decisions.replace_config(header, config, now)
        else:
            return []
        if self._acceptor.state.config is before:
            return steps
        # Copy the sender's older digests. After a split, discard this member's own digests, because they
        # describe the abandoned configurations.
        older_digests = {number: digest for number, digest in message.history if number < config.number}
        self._history = older_digests if is_split else older_digests | self._history
        if not is_split:
            return steps
        self.repair.begin(before.pools, now)
        return [
            *steps,
            *self._report(header, (before.number, digest), _describe_outcome(before, config), now),
        ]

    def _report(self, header: Header, loser: tuple[int, int], outcome: str, now: float) -> list[Report]:
        """Reports a split once per `loser`, which is the number and digest of the abandoned configuration."""
        if loser == self._reported:
            return []
        self._reported, self._report_until = loser, now + REPORT_DURATION_S
        problem = Problem(
            "decisions-split",
            (
                f"{header.sender.name} and {self._local.me.name} had different results of decision "
                f"{loser[0]}, because the disk of an elector was restored."
            ),
            steps=(
                f"{outcome}.",
                "Review the output of weaveipam pools, and repeat the changes that are missing.",
                "Then run weaveipam check --all",
            ),
        )
        self._findings = [problem]
        return [
            Report.error("decisions-split", number=loser[0], peer=str(header.sender), detail=problem.detail)
        ]


def _describe_outcome(before: ClusterConfig, after: ClusterConfig) -> str:
    names = [name for name, _, _ in differences(before.pools, after.pools) if not is_automatic_name(name)]
    summary_text = "This daemon has adopted the other result"
    return f"{summary_text}, which differs in these pools: {listed(names)}" if names else summary_text
