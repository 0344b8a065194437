"""Tracks the members for the Service election, and decides which are alive. This module performs no I/O."""

from __future__ import annotations

import math

from weaveipam.core.protocol.node_profile import NodeProfile, decode_profile
from weaveipam.core.protocol.requests.status import MemberList, MemberView
from weaveipam.core.protocol.values import MemberState

SUSPECT_S = 3.0
"""
Seconds after which a suspected member loses its addresses. A running member refutes suspicion much sooner.
"""
ABANDON_S = 60.0
"""
Seconds after a member's death at which the other nodes stop waiting for it to give up its addresses.

By then, the addresses have expired in its kernel, unless the member is still running behind a partition.
"""


class Members:
    """
    The members in gossip that have neither left nor been removed. The mappings are keyed and sorted by name.

    A member that a restarted daemon has not heard of yet may be alive, and is left to the discovery period.
    """

    def __init__(self) -> None:
        self.hosts: dict[str, str] = {}
        """The address or host name that each member advertises."""
        self.contents: dict[str, bytes] = {}
        """The encoded profile of each member, which is empty if the member has none."""
        self.profiles: dict[str, NodeProfile | None] = {}
        self.live: frozenset[str] = frozenset()
        """The members that can announce addresses: those alive, or suspected only briefly."""
        self.stalled: frozenset[str] = frozenset()
        """The members that have been suspected for longer, but are not dead."""
        self.abandoned: frozenset[str] = frozenset()
        """
        The members that have been dead for so long that no node waits for them any more.

        This limit is needed because a partitioned node renews its addresses indefinitely, although it may be
        unable to reach the pods on other nodes. The set is empty unless a majority is alive, because this
        daemon may otherwise be the partitioned one.
        """
        self.due_at = math.inf
        """When `live` or `abandoned` may change even if gossip reports nothing."""
        self._me = ""
        self._suspects: dict[str, float] = {}
        """When each suspected member stops being live."""
        self._dead: dict[str, float] = {}
        """When each dead member is abandoned."""

    def update(self, listing: MemberList, now: float) -> list[str]:
        """Applies a response to `GetMembers` and the timeouts. Returns the members whose profile differs."""
        views = {
            view.peer.name: view
            for view in listing.members
            if view.is_in_gossip and not view.removed and view.state is not MemberState.LEFT
        }
        listed = {view.peer.name for view in listing.members} if listing.is_partial else {*self.hosts, *views}
        hosts = {name: view.endpoint.host for name, view in views.items()}
        has_changed = any(self.hosts.get(name) != hosts.get(name) for name in listed)
        if has_changed:
            kept = ((name, host) for name, host in self.hosts.items() if name not in listed)
            self.hosts = dict(sorted((*kept, *hosts.items())))
            self.contents = {name: self.contents.get(name, b"") for name in self.hosts}
            self.profiles = {name: self.profiles.get(name) for name in self.hosts}
        for name in listed:
            has_changed |= self._note_state(name, views.get(name), now)
        if has_changed or now >= self.due_at:
            self._apply_timeouts(now)
        self._me = next((name for name, view in views.items() if view.is_self), self._me)
        changed = [name for name, view in views.items() if view.profile != self.contents[name]]
        for name in changed:
            self._note_profile(name, views[name].profile)
        return changed

    @property
    def published(self) -> bytes | None:
        """This daemon's encoded profile, or None if this daemon is not a member."""
        return self.contents.get(self._me)

    def _note_state(self, name: str, view: MemberView | None, now: float) -> bool:
        """Records when a member's timeout expires. Returns whether the member has or had a timeout."""
        had_timeout = name in self._suspects or name in self._dead
        self._suspects.pop(name, None)
        self._dead.pop(name, None)
        if view is None or view.state is MemberState.ALIVE:
            return had_timeout
        if view.state is MemberState.SUSPECT:
            self._suspects[name] = now + SUSPECT_S - view.seconds_in_state
        else:
            self._dead[name] = now + ABANDON_S - view.seconds_in_state
        return True

    def _note_profile(self, name: str, content: bytes) -> None:
        before, profile = self.profiles[name], decode_profile(content)
        if before and profile and (before.links, before.gateways) == (profile.links, profile.gateways):
            # Keep the same objects, which `layouts_of` compares much faster than equal ones.
            profile = profile._replace(links=before.links, gateways=before.gateways)
        if before and profile and not profile.knows_homes:
            # COMPAT(0.13.0, running): that release does not say whether it still has connections.
            dropped = {*before.drain_ranks, *(before.terms or ())}.difference(profile.terms or ())
            profile = profile._replace(drain_ranks=dict.fromkeys(dropped, 0))
        self.contents[name], self.profiles[name] = content, profile

    def _apply_timeouts(self, now: float) -> None:
        self.stalled = frozenset(name for name, at in self._suspects.items() if now >= at)
        self.live = frozenset(self.hosts).difference(self._dead, self.stalled)
        has_majority = 2 * len(self.live) > len(self.hosts)
        self.abandoned = frozenset(name for name, at in self._dead.items() if now >= at and has_majority)
        deadlines = (*self._suspects.values(), *self._dead.values())
        self.due_at = min((at for at in deadlines if at > now), default=math.inf)
