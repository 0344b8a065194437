"""
Decides which daemons to remove because their Kubernetes Nodes were deleted, or now run a new daemon.

Removing a daemon lets other daemons reuse its addresses, which is only safe if its pods are gone. To know
that, the controller stores a *binding* for each daemon identity (`NAME#INCARNATION`): the UID of the Node on
which it runs. A daemon is removed only if all of the following hold:

- Its bound Node is deleted or tainted as out of service. If a new Node has the same name, it may be the same
  host that has registered again, so the removal waits until a daemon runs on it.
- The daemon has been unreachable for the whole grace period.
- The API server can be trusted. A running daemon without a Node object is a *stray*. If there are several
  strays, or only strays, this may be the wrong API server or one that was restored from a backup. A
  stray whose Node was seen to be leaving counts as one of several only after a grace period.

A Node can also run a new identity, because its host has lost the daemon's disk. A host runs only one daemon,
so the earlier identity is permanently gone. Its pods may still be running, though, so the caller removes it
only when no pod uses its addresses.

The members then decide on the removal, as if an operator had run `weaveipam peer remove`. If the remaining
electors do not form a quorum, the members also need the list of remaining daemons that `survivors` builds.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import NamedTuple

from ring.ring import Peer
from weaveipam.core.protocol.wording import listed
from weaveipam.core.rules import RULES
from weaveipam.kube.events import Event

GRACE_S = 60.0
"""The grace period: seconds for a deleted Node's pods to terminate, or for its kubelet to register again."""

SETTLED_S = 120.0
"""
The age in seconds at which a Node object is assumed to belong to the running daemon of the same name.

A younger object may represent a new host, while the daemon was running on the old host until a moment ago.
"""

CLOCK_SKEW_S = 5.0
"""The tolerated clock skew between a node and the API server, in seconds. More only delays a binding."""

STRAYS_MAX = 1
"""The maximum number of running daemons without a Node object before the API server is distrusted."""

_INCARNATION_RANDOM_BITS = 20
"""The number of random bits in an incarnation. The bits above them are a Unix time in milliseconds."""


class NodeInfo(NamedTuple):
    """The parts of a Node object that removals depend on."""

    name: str
    uid: str
    created_s: float
    """The creation time, as a Unix timestamp."""
    is_leaving: bool = False
    """
    Whether the Node is being deleted, or an autoscaler has tainted it for deletion.

    A cordon alone does not count, because it can last for weeks.
    """
    is_out_of_service: bool = False
    """Whether the Node has the out-of-service taint, by which an operator confirms that it is powered off."""
    is_reporting: bool = True
    """Whether the Ready condition is anything but Unknown, so that the pods' addresses are up to date."""
    is_running: bool = False
    """Whether the kubelet has reported recently, which proves that the host is running."""


class MemberInfo(NamedTuple):
    """One member in a daemon's membership view."""

    name: str
    incarnation: str
    """Sixteen hexadecimal digits."""
    state: str
    """`alive`, `suspect`, `dead` or `left`."""
    is_removed: bool = False
    in_state_s: float = 0.0
    """Seconds since the member entered this state."""

    @property
    def identity(self) -> str:
        """The identity as `NAME#INCARNATION`, the form that `weaveipam peer remove` accepts."""
        return f"{self.name}#{self.incarnation}"

    @property
    def is_reachable(self) -> bool:
        """Whether the member has responded recently."""
        return self.state in {"alive", "suspect"}

    @property
    def created_at_s(self) -> float:
        """When the identity was created, as a Unix timestamp from its host's clock."""
        return (int(self.incarnation, 16) >> _INCARNATION_RANDOM_BITS) / 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class DecisionInfo:
    """The parts of a daemon's decision progress that removals depend on."""

    absent: Collection[str] = ()
    """The unreachable identities. The membership view can lack some, because it has one for each name."""
    electors: Collection[str] = ()
    """The identities of the electors (voting members)."""
    awaited: Mapping[str, Collection[str]] = field(default_factory=dict)
    """
    For each identity whose removal is decided, the identities that its addresses wait for.

    Any other removal is assumed to wait for all unreachable identities.
    """


Bindings = Mapping[str, str]
"""The UID of the Node object on which each daemon runs, by identity."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovalPlan:
    """
    The controller's next steps, and a classification of the unreachable daemons.

    The caller applies the fields from `bindings` to `events`, in that order. Most of the others determine the
    advice for operators.
    """

    bindings: Bindings
    """The updated bindings, which must be stored before the other steps."""
    remove: tuple[str, ...] = ()
    """The sorted identities to remove, all in one decision."""
    earlier: tuple[str, ...] = ()
    """The sorted identities whose Node runs a new identity. Remove each once no pod uses its addresses."""
    leaving: tuple[str, ...] = ()
    """The sorted names of Nodes that are about to be deleted, whose daemons should not be electors."""
    events: tuple[Event, ...] = ()
    unreachable: tuple[str, ...] = ()
    """
    All unreachable identities.

    `on_unresponsive_nodes`, `unknown` and `outside` classify those that are still unreachable after the grace
    period, but cannot be removed automatically.
    """
    on_unresponsive_nodes: tuple[str, ...] = ()
    """The unreachable identities whose name is that of an existing Node on which no daemon responds."""
    running: frozenset[str] = frozenset()
    """The names of the Nodes whose hosts are known to be running."""
    unknown: tuple[str, ...] = ()
    """The unreachable identities that have no binding, and cannot be matched to a Node by name either."""
    outside: tuple[str, ...] = ()
    """The unreachable identities that are declared to run outside this Kubernetes cluster."""
    is_steady: bool = False
    """Whether nothing needs to be done until a member or a Node changes, however much time passes."""


@dataclass(slots=True)
class RemovalPlanner:
    """Plans removals. Between plans, it remembers grace periods, announced deletions and rejections."""

    grace_s: float = GRACE_S
    outside: Sequence[str] = ()
    """Glob patterns for the names of daemons on hosts outside this Kubernetes cluster."""
    rejected: set[str] = field(default_factory=set)
    """
    The identities whose removal the local daemon has rejected as unknown. The caller adds and skips them.

    A daemon that has just joined can learn of them later, and other removals may then wait for them, so an
    identity stays only until the daemon lists it.
    """
    _gone_since: dict[str, float] = field(default_factory=dict)
    """The start of the grace period for each unreachable identity whose Node is gone."""
    _replaced_since: dict[str, float] = field(default_factory=dict)
    """For each earlier identity, when a new identity was first seen on its Node."""
    _down_since: dict[str, float] = field(default_factory=dict)
    """When each unreachable identity was first found to be unreachable."""
    _stray_since: dict[str, float] = field(default_factory=dict)
    """When each running daemon was first seen without a Node object, by identity."""
    _announced: set[str] = field(default_factory=set)
    """The UIDs of the Nodes that are leaving, or that were leaving before their daemons became strays."""
    _is_first: bool = True

    def plan(
        self,
        members: Collection[MemberInfo],
        nodes: Collection[NodeInfo],
        bindings: Bindings,
        now: float,
        wall_s: float,
        decisions: DecisionInfo | None = None,
    ) -> RemovalPlan:
        """
        Returns the next steps for the current members and Nodes.

        Args:
            members: The local daemon's membership view, including that daemon itself.
            nodes: All Nodes, listed after `members`.
            bindings: The stored bindings. They must come from the API server that has the Node objects, so
                that both are lost or restored together.
            now: The monotonic time, in seconds.
            wall_s: The current time, as a Unix timestamp.
            decisions: What the local daemon reports about decisions, if it was asked.
        """
        decisions = decisions or DecisionInfo()
        self.rejected.difference_update(decisions.absent, (member.identity for member in members))
        by_uid = {node.uid: node for node in nodes}
        inside = [member for member in members if not self._is_outside(member.name)]
        reachable = {member.identity for member in inside if member.is_reachable}
        bound = _update_bindings(inside, by_uid, bindings, wall_s)
        bound_unreachable = [
            identity for identity in sorted(bound.keys() - reachable) if not self._is_outside(identity)
        ]
        gone = [identity for identity in bound_unreachable if _is_gone(bound[identity], by_uid)]
        if self._is_first and not electors_suffice(gone, decisions.electors):
            self._gone_since = self._backdated_start_times(members, now)
        self._gone_since, self._is_first = _start_times(self._gone_since, gone, now), False
        earlier = _replaced_identities(bound_unreachable, reachable, by_uid, bound)
        self._replaced_since = _start_times(self._replaced_since, earlier, now)
        unreachable = _unreachable_identities(members, {*decisions.absent, *bound_unreachable})
        self._down_since = _start_times(self._down_since, unreachable, now)
        # Check that this API server has the Nodes of the running daemons.
        strays = _strays(inside, by_uid, bound)
        if (refusal := self._distrust(strays, reachable, nodes, bound, now)) is not None:
            return refusal
        removable = _without_returning_hosts(gone, nodes, bound)
        removed = [member.identity for member in members if member.is_removed and member.identity in bindings]
        stuck = sorted({*self._overdue(self._down_since, now)}.difference(removable, earlier))
        no_daemon = {node.name for node in nodes}.difference(map(name_of, reachable))
        leaving = tuple(sorted(node.name for node in nodes if node.is_leaving))
        stuck_inside = [identity for identity in stuck if not self._is_outside(identity)]
        return RemovalPlan(
            bindings=bound,
            remove=self._due_for_removal(removable, unreachable, decisions, now),
            earlier=self._overdue(self._replaced_since, now),
            leaving=leaving,
            events=removed_events(removed),
            unreachable=tuple(unreachable),
            on_unresponsive_nodes=tuple(it for it in stuck_inside if name_of(it) in no_daemon),
            running=frozenset(node.name for node in nodes if node.is_running),
            unknown=tuple(it for it in stuck_inside if name_of(it) not in no_daemon and it not in bound),
            outside=tuple(filter(self._is_outside, stuck)),
            is_steady=not (unreachable or strays or leaving or removed) and reachable <= bound.keys(),
        )

    def _distrust(
        self,
        strays: Collection[MemberInfo],
        reachable: Collection[str],
        nodes: Collection[NodeInfo],
        bound: Bindings,
        now: float,
    ) -> RemovalPlan | None:
        """Returns a plan that removes nothing if the strays discredit the API server, and otherwise None."""
        self._stray_since = _start_times(self._stray_since, [stray.identity for stray in strays], now)
        self._announced.intersection_update(bound.get(stray.identity) for stray in strays)
        self._announced.update(node.uid for node in nodes if node.is_leaving)
        lasting = {stray for stray in strays if now >= self._stray_since[stray.identity] + self.grace_s}
        if _too_many_strays(lasting, reachable):
            self._gone_since.clear()
            return RemovalPlan(bindings=bound, events=(_strays_event(sorted(it.name for it in lasting)),))
        # The hosts of new strays may just have been powered off, so there is no event yet. Under a busy
        # autoscaler there are always some, so those whose deletion was announced do not count.
        unexpected = lasting.union(it for it in strays if bound.get(it.identity) not in self._announced)
        if len(unexpected) > STRAYS_MAX or 0 < len(strays) == len(reachable):
            return RemovalPlan(bindings=bound)
        return None

    def _backdated_start_times(self, members: Collection[MemberInfo], now: float) -> dict[str, float]:
        """
        Returns start times for the grace periods that include how long each member has already been dead.

        This is used if the quorum was lost before this leader started. The other controller replicas were
        probably lost together with the electors, and Kubernetes needs about a minute to start this one. No
        new node can join in the meantime, so waiting for another full grace period would prolong the outage.
        """
        dead = (member for member in members if member.state == "dead")
        return {member.identity: now - min(member.in_state_s, self.grace_s) for member in dead}

    def _due_for_removal(
        self,
        removable: Sequence[str],
        unreachable: Collection[str],
        decisions: DecisionInfo,
        now: float,
    ) -> tuple[str, ...]:
        """
        Returns the identities whose grace period is over, or all of them once one has waited twice as long.

        A removal waits for the unreachable daemons that it does not include, except those that were marked as
        absent early enough. In a large cluster, Nodes may be deleted so often that some grace period is
        always running, which would block removals forever.

        A removal that also waits for a daemon that will not be removed does not count, because shortening the
        grace periods would not help it.
        """
        staying = set(unreachable).difference(removable)
        known = set(removable).difference(self.rejected)
        unblocked = (it for it in known if staying.isdisjoint(decisions.awaited.get(it, unreachable)))
        longest_s = now - min((self._gone_since[identity] for identity in unblocked), default=now)
        required_s = 0.0 if longest_s >= 2 * self.grace_s else self.grace_s
        return tuple(identity for identity in removable if now >= self._gone_since[identity] + required_s)

    def _overdue(self, since: Mapping[str, float], now: float) -> tuple[str, ...]:
        """Returns the identities in `since` whose grace period is over."""
        return tuple(identity for identity, at in since.items() if now >= at + self.grace_s)

    def _is_outside(self, identity: str) -> bool:
        return any(fnmatchcase(name_of(identity), pattern) for pattern in self.outside)


def name_of(identity: str) -> str:
    """Returns the daemon name in an identity, which is also the name of the daemon's Node."""
    return identity.partition("#")[0]


def electors_suffice(gone: Collection[str], electors: Collection[str]) -> bool:
    """
    Returns whether the remaining electors can remove these identities without a list of survivors.

    The result is True if the electors are unknown.
    """
    return not electors or RULES.electors_suffice([*map(_peer, gone)], [*map(_peer, electors)])


def _peer(identity: str) -> Peer:
    name, _, incarnation = identity.partition("#")
    return Peer(name, int(incarnation, 16))


def _is_gone(uid: str, by_uid: Mapping[str, NodeInfo]) -> bool:
    return uid not in by_uid or by_uid[uid].is_out_of_service


def _unreachable_identities(members: Collection[MemberInfo], others: Collection[str]) -> list[str]:
    """Returns the sorted identities that are unreachable, and have neither left nor been removed."""
    dead = {member.identity for member in members if member.state == "dead"}
    accounted_for = (member.identity for member in members if member.state != "dead" or member.is_removed)
    return sorted(dead.union(others).difference(accounted_for))


def _replaced_identities(
    bound_unreachable: Sequence[str],
    reachable: Collection[str],
    by_uid: Mapping[str, NodeInfo],
    bound: Bindings,
) -> list[str]:
    """Returns the unreachable identities whose Node runs another identity and still reports its pods."""
    used = {bound[identity] for identity in reachable if identity in bound}
    return [
        identity
        for identity in bound_unreachable
        if (uid := bound[identity]) in used and not _is_gone(uid, by_uid) and by_uid[uid].is_reporting
    ]


def _start_times(before: Mapping[str, float], identities: Collection[str], now: float) -> dict[str, float]:
    """Returns a start time for each of `identities`: its time in `before`, or `now` if it is new."""
    return {identity: before.get(identity, now) for identity in identities}


def _too_many_strays(strays: Collection[MemberInfo], reachable: Collection[str]) -> bool:
    """Returns whether so many running daemons lack a Node object that the API server cannot be trusted."""
    return len(strays) > STRAYS_MAX or (bool(strays) and len(strays) == len(reachable))


def _strays(
    members: Collection[MemberInfo], by_uid: Mapping[str, NodeInfo], bound: Bindings
) -> list[MemberInfo]:
    """Returns the reachable members whose Node is missing. An unbound member's Node is found by name."""
    names = {node.name for node in by_uid.values()}

    def has_node(member: MemberInfo) -> bool:
        uid = bound.get(member.identity)
        return uid in by_uid if uid else member.name in names

    return [member for member in members if member.is_reachable and not has_node(member)]


def _without_returning_hosts(gone: Sequence[str], nodes: Collection[NodeInfo], bound: Bindings) -> list[str]:
    """
    Omits the identities whose host may have registered again, and be running pods without a daemon.

    That is possible as long as there is a Node of the same name on which no daemon has been seen.
    """
    used = set(bound.values())
    unseen = {node.name for node in nodes if node.uid not in used and not node.is_out_of_service}
    return [identity for identity in gone if name_of(identity) not in unseen]


def _update_bindings(
    members: Collection[MemberInfo], by_uid: Mapping[str, NodeInfo], bindings: Bindings, wall_s: float
) -> dict[str, str]:
    """Returns the bindings with running daemons added, and without members that left or were removed."""
    departed = {member.identity for member in members if member.state == "left" or member.is_removed}
    bound = {identity: uid for identity, uid in bindings.items() if identity not in departed}
    by_name = {node.name: node for node in by_uid.values()}
    for member in members:
        node = by_name.get(member.name)
        if member.state != "alive" or node is None or bound.get(member.identity) in by_uid:
            continue
        # A daemon that was created after the Node object must run on that Node. See SETTLED_S for older
        # daemons.
        is_younger = member.created_at_s >= node.created_s - CLOCK_SKEW_S
        if is_younger or wall_s >= node.created_s + SETTLED_S:
            bound[member.identity] = node.uid
    return bound


def _strays_event(strays: Sequence[str]) -> Event:
    return Event(
        "NodesMissing",
        f"no daemon is removed, because running daemons have no Node object: {listed(strays)}. If the API "
        "server was restored from a backup, restart the kubelets there: they register their nodes again. If "
        "these hosts are not nodes of this cluster, list them in --outside",
    )


def removed_events(identities: Sequence[str]) -> tuple[Event, ...]:
    """Returns the event that reports removed daemons, or an empty tuple if there are none."""
    if not identities:
        return ()
    if len(identities) == 1:
        verb, whose, nodes = "was", "its", "its Node is deleted, is out of service, or runs a new daemon"
    else:
        verb, whose, nodes = "were", "their", "their Nodes are deleted, out of service, or run new daemons"
    message = (
        f"{listed(identities)} {verb} removed, because {nodes}. Other daemons took over {whose} addresses"
    )
    return (Event("NodeRemoved", message, is_warning=False),)
