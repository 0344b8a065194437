"""
Builds the messages that tell operators why a decision is blocked, and which command helps.

A decision needs a quorum of the electors (voting members), and addresses can be reclaimed only with a
response from every *identity* (incarnation of a daemon) that may own them. An identity that is permanently
gone never responds, so an operator must remove it. But a node behind a network partition looks the same, and
its pods are still running. The advice therefore starts with a harmless check, and mentions the removal last.

An identity is *closed* if its removal is decided, but its addresses have not been reclaimed yet. If a removal
would destroy the quorum, the operator must list the *survivors*, which are all remaining members.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field

from ring.ring import Peer
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.findings import LEFT_OVER, OWNER_AWAY, Problem
from weaveipam.core.protocol.messages.voting import Declined, Objection
from weaveipam.core.protocol.name_pools import describe_address_range
from weaveipam.core.protocol.requests.membership import Quorum
from weaveipam.core.protocol.values import MemberState
from weaveipam.core.protocol.wording import (
    REMOVAL_RISK,
    UPGRADE_ADVICE,
    describe_incompatible,
    listed,
    short_count,
    unreachable_causes,
)
from weaveipam.core.rules import RULES
from weaveipam.core.state.membership_view import MembershipView, display_name, is_present

LISTED_IDENTITIES_MAX = 20
"""
The maximum number of identities in a suggested command. More failures probably mean a network partition.
"""


def objection(member: Peer, declined: Declined) -> str:
    """Explains why a member has declined to take part in a ballot."""
    names = ", ".join(peer.name for peer in declined.fenced)
    match declined.why:
        case Objection.HEARD:
            return still_running(declined.fenced)
        case Objection.CLOSED:
            return f"{member.name} knows that {names} is to be removed too"
        case Objection.BALLOT:
            return f"{member.name} is taking part in another ballot"
        case Objection.ROSTER_GREW:
            return f"{member.name} has just admitted a new member"
        case Objection.DECIDED | Objection.UNKNOWN:
            return f"{member.name} is not at the same decision as this daemon"


def still_running(daemons: Collection[Peer]) -> str:
    """Explains that a removal is delayed because some member has recently heard from these daemons."""
    names = ", ".join(peer.name for peer in daemons)
    if len(daemons) == 1:
        return f"{names} is still running, or has only just stopped. Stop it before you remove it"
    return f"{names} are still running, or have only just stopped. Stop them before you remove them"


def describe_unreachable_owners(
    owners: Mapping[Peer, Iterable[RingRanges]], membership: MembershipView
) -> str:
    """Lists each unreachable owner with the addresses that a change waits for; empty if there is none."""
    sentences = []
    for owner in sorted(owners):
        ranges = [
            describe_address_range(span.ring.family, part) for span in owners[owner] for part in span.ranges
        ]
        sentences.append(
            f"{display_name(owner, membership)} is not responding, and may be using {listed(ranges)}"
        )
    return "; ".join(sentences)


def quorum_problems(quorum: Quorum, membership: MembershipView) -> list[Problem]:
    """Returns the problem `no-quorum` if the quorum is lost. `RemovalAdvisor` adds the removal advice."""
    if not quorum.is_lost:
        return []
    total = len(quorum.reachable) + len(quorum.unreachable)
    names = listed([display_name(peer, membership) for peer in quorum.unreachable])
    summary = (
        f"The quorum is lost ({len(quorum.reachable)} of {total} electors reachable), so pools cannot be "
        "changed and new nodes cannot join."
    )
    steps = (
        f"Bring the unreachable electors back online: {names}.",
        "If that is impossible, follow the advice about the unresponsive members",
    )
    return [Problem("no-quorum", summary, steps=steps)]


def ask_for_survivors(known: Collection[str]) -> str:
    """Returns a message that asks the operator to pass `--survivors`, and suggests the `known` names."""
    ask = "you are removing half or more of the electors, so list all remaining daemons with --survivors"
    return f"{ask}; this one knows {','.join(sorted(known)) or 'none'}"


def wrong_survivors(names: Collection[str]) -> str:
    """Returns a message about wrong or missing names in `--survivors`; empty if there are none."""
    check = ", ".join(sorted(names))
    return f"--survivors must name all remaining daemons, and no others; check {check}" if names else ""


def removal_command(gone: Collection[Peer], state: AcceptorState, membership: MembershipView) -> str:
    """
    Returns the shell command that removes the given identities, with `--survivors` if that is required.

    Args:
        gone: At least one identity. The removal waits for any unresponsive identity that is not included.
        state: This daemon's acceptor state.
        membership: The members that this daemon knows.
    """
    command = f"weaveipam peer remove {' '.join(_quote_identity(peer, membership) for peer in sorted(gone))}"
    # Members that have left are automatically added to a removal that waits for them.
    left = (elector for elector in state.electors if membership.state_of(elector) is MemberState.LEFT)
    fenced = state.fenced.union(gone, left)
    if RULES.electors_suffice(fenced, state.electors):
        return command
    survivors = reachable_names(state, membership, besides=fenced)
    return f"{command} --survivors {shlex.quote(','.join(sorted(survivors)))}"


def reachable_names(
    state: AcceptorState, membership: MembershipView, *, besides: Collection[Peer]
) -> set[str]:
    """Returns the names to suggest as survivors: this daemon, and the members that gossip considers alive."""
    alive = (member.peer for member in membership.alive())
    peers = {state.me, *(peer for peer in alive if membership.state_of(peer) is MemberState.ALIVE)}
    return {peer.name for peer in peers.difference(besides, state.config.former_peers)}


def _quote_identity(identity: Peer, membership: MembershipView) -> str:
    """
    Returns an identity as a shell argument, in the form `name` or `name#incarnation`.

    Only the name is quoted, because `#` starts a comment only at the beginning of a word.
    """
    return shlex.quote(identity.name) + display_name(identity, membership).removeprefix(identity.name)


def is_earlier(identity: Peer, membership: MembershipView) -> bool:
    """Returns whether the same daemon has a later identity, so that this one will never respond again."""
    latest = membership.get(identity.name)
    return latest is not None and latest.peer > identity


def unremoved(identities: Collection[Peer], state: AcceptorState, membership: MembershipView) -> list[Peer]:
    """
    Returns the identities that do not respond, and are neither closed nor removed, sorted.

    Identities that have left the cluster are omitted, because the members remove them automatically.
    """
    candidates = sorted(set(identities) - state.config.former_peers - {state.me})
    return [identity for identity in candidates if not _is_reachable_or_left(identity, membership)]


@dataclass(frozen=True, slots=True)
class RemovalAdvisor:
    """Advises an operator on the identities that are unresponsive at one point in time."""

    silent: frozenset[Peer]
    """
    The unresponsive identities. A removal waits for all of them, so the suggested command lists them all.
    """
    state: AcceptorState
    membership: MembershipView
    on_kubernetes: bool = False
    """Whether the controller removes daemons. If so, the advice refers to Nodes and to `weaveipam check`."""
    incompatible: Mapping[str, str] = field(default_factory=dict)
    """
    The release of each silent member that is running an incompatible one, by name.

    While there are any, the advice is to upgrade, because a removal would have to include running members.
    """

    def advice(self, identities: Collection[Peer]) -> str:
        """
        Describes the operator's options for the identities in `identities`; empty if they all respond.

        The text starts in lower case, and ends with the command that removes the identities.
        """
        closed = set(self.state.config.closed).intersection(identities)
        gone = self.silent.intersection(identities)
        if closed and not gone:
            return self._advice_for_closed(closed)
        if not gone:
            return ""
        if len(gone) == len(self.silent) or len(self.silent) > LISTED_IDENTITIES_MAX:
            return self._describe_options()
        others = self._format_names(self.silent - gone)
        return f"a removal also needs a response from {others}; {self._describe_options()}"

    def problems(self, owned: Mapping[Peer, int]) -> list[Problem]:
        """
        Returns a single problem for all unresponsive identities, or none if all identities respond.

        They share one problem because one command removes them all. Its text states the problem, continues
        with a harmless step, and ends with that command.

        Args:
            owned: Each unreachable owner, with the number of its addresses that no client can get.
        """
        if not self.silent and not owned:
            return []
        closed = set(self.state.config.closed).intersection(owned)
        earlier = {peer for peer in self.silent if is_earlier(peer, self.membership)}
        down = self.silent - earlier
        transferring = owned.keys() - self.silent - closed
        closed_names = self._format_names(closed)
        facts = [
            (down, f"there is no response from {self._format_names(down)}"),
            (earlier, f"an earlier identity was never removed: {self._format_names(earlier)}"),
            (closed, f"the removal of {closed_names} is decided, and has not freed the addresses yet"),
            (transferring, f"the addresses of {self._format_names(transferring)} are not transferred yet"),
        ]
        cause = "; ".join(text for peers, text in facts if peers)
        if any(owned.values()):
            effect = f"No node can allocate {short_count(sum(owned.values()))} addresses"
        else:
            effect = "Removals may be blocked" if self.state.config.by_majority else "Decisions are blocked"
        sentences = [cause, f"{effect} meanwhile", *self._list_steps(down, earlier)]
        summary, *steps = (text[0].upper() + text[1:] for text in sentences)
        return [Problem(OWNER_AWAY if owned else LEFT_OVER, summary, steps=tuple(steps))]

    def _list_steps(self, down: Collection[Peer], earlier: Collection[Peer]) -> list[str]:
        """Returns the sentences of a problem that say what to do."""
        if self.incompatible:
            return [describe_incompatible(self.incompatible), UPGRADE_ADVICE]
        sentences = [self._first_step(down, earlier)]
        if down and not self.on_kubernetes:
            sentences += self._describe_causes(down)
        if down:
            sentences.append(REMOVAL_RISK)
        if self.silent:
            sentences.append(self._removal_advice())
        return sentences

    def _first_step(self, down: Collection[Peer], earlier: Collection[Peer]) -> str:
        """Returns the harmless first step that the operator should take."""
        if len(self.silent) > LISTED_IDENTITIES_MAX:
            return "check the network, and the unresponsive daemons"
        if not down:
            if not earlier:
                return "wait a moment"
            return f"restart any pods that still have addresses from {self._format_names(earlier)}"
        if self.on_kubernetes:
            return f"run weaveipam check on this node for advice about {self._format_names(down)}"
        return f"run weaveipam check on {self._format_names(down)}"

    def _describe_causes(self, down: Collection[Peer]) -> list[str]:
        """Returns sentences about the likely reasons why the `down` daemons do not respond."""
        members = filter(None, (self.membership.get(peer.name) for peer in down))
        ports = sorted({str(member.endpoint.port) for member in members})
        causes = unreachable_causes(listed(ports)) if ports else unreachable_causes()
        return [
            f"if the daemon is running there, look for {causes}",
            "if it is not running, start it",
        ]

    def _advice_for_closed(self, closed: Collection[Peer]) -> str:
        what = f"the removal of {self._format_names(closed)} is decided, and frees the addresses"
        if not self.silent:
            return f"{what} in a moment"
        return f"{what} after a response from {self._format_names(self.silent)}: {self._describe_options()}"

    def _describe_options(self) -> str:
        """Returns what the operator can do: first check the unresponsive daemons, and then remove them."""
        if self.incompatible:
            return f"{describe_incompatible(self.incompatible)}; {UPGRADE_ADVICE}"
        down = [peer for peer in self.silent if not is_earlier(peer, self.membership)]
        if len(self.silent) > LISTED_IDENTITIES_MAX:
            many = f"{len(self.silent)} members are not responding"
            return f"{many}, so check the network, and run weaveipam check; {self._removal_advice()}"
        if not down:
            return self._removal_advice()
        names = self._format_names(down)
        if self.on_kubernetes:
            return f"bring {names} back online (see kubectl weaveipam check); {self._removal_advice()}"
        return f"run weaveipam check on {names}, which may be down or unreachable; {self._removal_advice()}"

    def _removal_advice(self) -> str:
        """Returns the condition under which the unresponsive identities may be removed, and the command."""
        if len(self.silent) > LISTED_IDENTITIES_MAX:
            action = "delete only the Nodes" if self.on_kubernetes else "remove only those"
            return f"{action} whose hosts are permanently down. To list them: weaveipam members"
        earlier = {peer for peer in self.silent if is_earlier(peer, self.membership)}
        down = {peer.name for peer in self.silent - earlier}
        hosts = listed(sorted({peer.name for peer in earlier}))
        drain_condition = f"no pod on {hosts} has an address from an earlier identity"
        hosts_are = "all their hosts are" if len(down) > 1 else f"the host of {min(down, default='')} is"
        if self.on_kubernetes:
            steps = (
                [f"the controller removes {self._format_names(earlier)} once {drain_condition}"]
                if earlier
                else []
            )
            if down:
                command = shlex.join(["kubectl", "delete", "node", *sorted(down)])
                steps.append(f"only if {hosts_are} permanently gone and powered off, run {command}")
            return "; ".join(steps)
        command = removal_command(self.silent, self.state, self.membership)
        if not down:
            return f"once {drain_condition}, run {command}"
        also_drained = f" and {drain_condition}" if earlier else ""
        return f"only if {hosts_are} permanently down{also_drained}, run {command}"

    def _format_names(self, identities: Collection[Peer]) -> str:
        if len(identities) > LISTED_IDENTITIES_MAX:
            return f"{len(identities)} members"
        return listed([display_name(peer, self.membership) for peer in sorted(identities)])


def _is_reachable_or_left(identity: Peer, membership: MembershipView) -> bool:
    return is_present(identity, membership) or membership.state_of(identity) is MemberState.LEFT
