"""
Ensures that the daemons in a Kubernetes cluster form exactly one weaveipam cluster.

This module only plans the steps, and `bootstrap` performs them. The daemons coordinate through the ConfigMap
`weaveipam-cluster`, whose data is called the *entry*. The entry starts empty and has up to four keys:

- `founder`: the identity of the daemon that may form the cluster, as `NAME#INCARNATION`.
- `cluster`: the ID of the cluster, once it has been formed.
- `ended`: the ID of the previous cluster, if `weaveipam controller` found that all its nodes were deleted.
- `lease`: the version of the controller's Lease, if it was empty when the founder was chosen. It lets the
  first controller lead immediately (see `weaveipam.controller.leader_election`).

Why there is only one cluster
-----------------------------
A daemon forms a cluster only if the entry names its identity as the founder. It may nominate itself only if
the entry has no founder and no cluster, and the API server rejects the write if the ConfigMap has changed in
the meantime, so only one daemon succeeds. An identity forms at most one cluster, because the cluster is on
the founder's disk before any other daemon hears of it, and losing the disk also loses the identity.

That is sufficient as long as the ConfigMap exists. But users may delete it, reinstall weaveipam, or restore
the API server from a backup. So only the first daemon by name nominates itself, and only when two conditions
hold: as many daemons are listed as the DaemonSet wants, and each of them has replied, after the entry was
read, that it belongs to no cluster. A daemon whose store contains a cluster never forms another one. Instead,
it writes its cluster's ID into an empty entry. Members outside Kubernetes are not listed, so the founder also
listens for them for a few seconds after its start (see `weaveipam.core.forming.formation`).

Failures
--------
- *The API server is unreachable.* No cluster is formed. Members do not need the API server: they keep
  allocating, and find each other through the addresses on their disks. Other daemons contact the most
  recently listed peers and those in the `join` setting, provided that they have the cluster's encryption key
  (see `weaveipam.kube.keys`).
- *The ConfigMap is deleted.* Members continue, and log a warning. `kubectl apply` recreates the ConfigMap,
  and a member fills it in.
- *Two daemons nominate themselves concurrently.* The API server rejects the second write, and that daemon
  reads the entry again.
- *The founder stops before it has formed the cluster.* It continues after a restart.
- *The founder loses its disk.* The entry names an identity that no longer exists, and other daemons may
  already have joined its cluster. `weaveipam status` and the log show the command that empties the entry.
- *A listed daemon does not respond*, because its host is down or its image is missing. Formation waits for
  that daemon, because its store may contain a cluster. The status names the daemon and the remedies: delete
  its Node, or specify a founder.
- *A host is down during the first installation.* Its pod never gets an address, so it is never listed.
  Formation waits for a minute, and then proceeds without it.
- *All nodes are replaced at the same time*, so that no store survives. The controller replaces `founder` and
  `cluster` with `ended`, and a new cluster is formed. This time, formation waits indefinitely for all daemons
  that the DaemonSet wants, because a host that is down may still have the previous cluster's store.

One case cannot be detected here: an unlisted host that is down and has the store of an earlier cluster. When
that host returns, `weaveipam.daemon.kubernetes.leftover` checks its store before the daemon uses it.

If an operator writes `founder: NAME` without an incarnation, the daemon with that name forms the cluster
without consulting the others.

RBAC permissions, all in the daemons' namespace
-----------------------------------------------
- `get` on the ConfigMap `weaveipam-cluster`, to see whether a cluster exists.
- `update` on that ConfigMap, to write the founder and the cluster ID. The daemons have no `create`
  permission, so a missing ConfigMap stays missing.
- `get` on the DaemonSet `weaveipam`, for the number of daemons.
- `get` on the Lease `weaveipam-controller`, for the key `lease`.
- `list` on EndpointSlices, for the addresses of the other daemons (see `weaveipam.kube.discovery`).
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from random import Random
from typing import TypeAlias

from weaveipam.core.protocol.requests.status import FormationStatus
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.retry import Retry
from weaveipam.kube.discovery import Agent, Entry

FOUNDER_READ_S = 5.0
"""
Seconds after which the would-be founder, the first daemon by name, rereads the entry.

All daemons must have replied since the latest read before it nominates itself.
"""
REPLY_POLL_S = 0.1
"""Seconds between the would-be founder's checks of whether all daemons have replied."""
PAUSE_S = 1.0
"""Seconds between two reads of the entry or the daemon list while a daemon waits, in a small cluster."""
POLLS_PER_S = 20.0
"""The limit on polling requests per second from all daemons together, which matters in a large cluster."""
MISSING_PODS_WAIT_S = 60.0
"""Seconds for which the first formation waits for DaemonSet pods that have no IP address yet."""
RETRY_S = 8.0
"""The maximum backoff after an API server error, in seconds, for a daemon that has no cluster."""
REVIEW_S = 60.0
"""
The maximum backoff for a member, in seconds. A member also polls for a missing ConfigMap at this interval.
"""
MEMBER_READ_S = 360.0
"""
Seconds between a member's checks that the entry names its cluster.

Beyond 60 members, the interval grows with their number, so that the load on the API server stays constant.
"""
CHECK_S = 10.0
"""Seconds between a member's checks of whether any other member is alive."""
ALONE_S = 10.0
"""Seconds without any other live member after which a member asks the API server for their addresses."""
ALONE_MAX_S = 600.0
"""
The maximum seconds between an isolated member's requests for the daemon list.

The member may simply be the only node. So it backs off, by waiting half as long as it has been alone.
"""
CONTACTED_MAX = 8
"""The number of randomly chosen daemons that a joining daemon contacts. The would-be founder contacts all."""


@dataclass(frozen=True, slots=True)
class ReadEntry:
    """The step that reads the entry from the ConfigMap. Pass the result to `entry_read`."""


@dataclass(frozen=True, slots=True)
class ListAgents:
    """The step that lists the daemons. Pass the result to `agents_listed`."""


@dataclass(frozen=True, slots=True)
class CountAgents:
    """The step that reads how many daemons the DaemonSet wants. Pass the result to `agents_counted`."""


@dataclass(frozen=True, slots=True)
class WriteEntry:
    """The step that writes the entry unless the ConfigMap has changed. Pass the result to `entry_written`."""

    entry: Entry


@dataclass(frozen=True, slots=True)
class FormCluster:
    """The step that makes the node immediately form a cluster on its own."""


@dataclass(frozen=True, slots=True)
class Pause:
    """The step that waits before the next one."""

    seconds: float


Step: TypeAlias = ReadEntry | ListAgents | CountAgents | WriteEntry | FormCluster | Pause


class FormationPlanner:
    """
    Plans the steps with which one daemon forms or joins the cluster, and later maintains the entry.

    Call `next_step`, perform the step, and pass its result to the method that the step's class names. If the
    step fails, call `failed` instead. All times are on the node's clock, `FormationStatus.now`.

    Args:
        rng: Chooses which daemons to contact.
        may_form: Whether this daemon may form a cluster.
    """

    def __init__(self, rng: Random, *, may_form: bool = True) -> None:
        self.entry: Entry | None = None
        """The latest entry. None if it has not been read yet, or if the ConfigMap does not exist."""
        self.missing = False
        """Whether the ConfigMap is known to be missing."""
        self.last_error = ""
        """The error of the last API request, or "" if that request succeeded."""
        self.agents: tuple[Agent, ...] = ()
        """The most recently listed daemons, sorted by name."""
        self.desired_count: int | None = None
        """The number of daemons that the DaemonSet wants, or None if it is unknown."""
        self.contacted: tuple[Agent, ...] = ()
        """The random sample of `agents` that this daemon contacts to find a cluster."""
        self.awaited: tuple[Agent, ...] = ()
        """The daemons whose reply the would-be founder is waiting for."""
        self.waiting_since = math.inf
        """When this daemon started to wait for a cluster. Infinite while it is a member."""
        self._may_form = may_form
        self._rng = rng
        self._now = -math.inf
        self._entry_at: float | None = -math.inf
        """When the entry was read. None means just now, and `next_step` then fills in the time."""
        self._agents_at = -math.inf
        self._counted_at = -math.inf
        self._retry_at = -math.inf
        self._failures = 0
        """The number of consecutive failures before the latest one."""
        self._form_at = -math.inf
        self._seen_at = math.inf
        """When this member last saw another live member."""

    def next_step(self, node: FormationStatus) -> Step:
        """Returns the next step for the node's current state."""
        self._now = node.now
        if self._entry_at is None:
            self._entry_at = node.now
        if node.now < self._retry_at:
            return Pause(self._retry_at - node.now)
        return self._plan_as_member(node) if node.cluster_id else self._plan_as_newcomer(node)

    # Results of steps

    def entry_read(self, entry: Entry | None) -> None:
        """Records the entry that was read, or None if the ConfigMap does not exist."""
        self.entry, self.missing, self.last_error = entry, entry is None, ""
        self._entry_at = None

    def entry_written(self, entry: Entry | None) -> None:
        """Records the entry after a write, or None if another client changed the ConfigMap first."""
        self.entry, self.last_error = entry, ""
        self._entry_at = None if entry is not None else -math.inf

    def agents_listed(self, agents: tuple[Agent, ...]) -> None:
        """Records the listed daemons, and picks a new random sample to contact."""
        self.agents, self.last_error = tuple(sorted(agents)), ""
        self._agents_at = self._now
        self.contacted = tuple(sorted(self._rng.sample(self.agents, min(len(self.agents), CONTACTED_MAX))))

    def agents_counted(self, desired_count: int | None) -> None:
        """Records how many daemons the DaemonSet wants, or None if that is unknown."""
        self.desired_count, self.last_error = desired_count, ""
        self._counted_at = self._now

    def failed(self, why: str) -> None:
        """Records an API server error, which delays the next step with exponential backoff and jitter."""
        self._failures = self._failures + 1 if self.last_error else 0
        self.last_error = why
        longest_s = RETRY_S if self.waiting_since < math.inf else REVIEW_S
        pause_s = Retry(self._pause_s, longest_s, min(self._failures, 10)).pause_s
        self._retry_at = self._now + pause_s * self._rng.uniform(0.5, 1)

    def endpoints(self, node: FormationStatus) -> tuple[Endpoint, ...]:
        """Returns the peers that the node should contact to find a cluster. Empty if none are listed."""
        if self.is_would_be_founder(node):
            chosen = self.agents
        else:
            founder = "" if self.entry is None else self.entry.founder.partition("#")[0]
            first = tuple(agent for agent in self.agents if agent.name == founder)
            chosen = (*self.agents[:1], *first, *self.contacted)
        return tuple(dict.fromkeys(agent.endpoint for agent in chosen if agent.endpoint != node.endpoint))

    # Daemons without a cluster

    @property
    def _pause_s(self) -> float:
        """Seconds between two polls of data that changes slowly. It grows with the number of daemons."""
        return max(PAUSE_S, len(self.agents) / POLLS_PER_S)

    def is_would_be_founder(self, node: FormationStatus) -> bool:
        """Returns whether this daemon is the would-be founder: listed first, while the entry is unclaimed."""
        if not self._may_form or self.entry is None or self.entry.founder or self.entry.cluster:
            return False
        return bool(self.agents) and is_agent(self.agents[0], node)

    def _plan_as_newcomer(self, node: FormationStatus) -> Step:
        """Returns the next step for a daemon that belongs to no cluster."""
        self.waiting_since = min(self.waiting_since, node.now)
        self._seen_at = math.inf
        # `will_nominate` means that this daemon is about to nominate itself, and `is_founder` that it has.
        will_nominate, me = self.is_would_be_founder(node), str(node.peer)
        is_founder = self.entry is not None and self.entry.founder == me
        assert self._entry_at is not None
        if will_nominate:
            read_interval_s = FOUNDER_READ_S
        elif is_founder:
            read_interval_s = PAUSE_S
        else:
            read_interval_s = self._pause_s
        if self._entry_at + read_interval_s <= node.now:
            return ReadEntry()
        if self._agents_at + (PAUSE_S if will_nominate else self._pause_s) <= node.now:
            return ListAgents()
        if self.entry is None or not self._may_form:
            return Pause(self._pause_s)
        if not self.entry.cluster and self.entry.founder in {me, node.peer.name}:
            # If an operator has specified only the name, add the incarnation before forming the cluster.
            if self.entry.founder != me:
                return WriteEntry(replace(self.entry, founder=me))
            if self._form_at + PAUSE_S <= node.now and not node.is_listening:
                self._form_at = node.now
                return FormCluster()
        return self._plan_as_founder(node, self.entry) if will_nominate else Pause(self._pause_s)

    def _plan_as_founder(self, node: FormationStatus, entry: Entry) -> Step:
        """Returns the would-be founder's next step. It nominates itself once no daemon can have a cluster."""
        assert self._entry_at is not None
        self.awaited = self.unresponsive_since(self._entry_at, node)
        if self.awaited or node.is_listening:
            return Pause(REPLY_POLL_S)
        if self._counted_at < self._agents_at:
            return CountAgents()
        if not self.are_all_listed and (entry.ended or node.now < self.waiting_since + MISSING_PODS_WAIT_S):
            return Pause(REPLY_POLL_S)
        return WriteEntry(replace(entry, founder=str(node.peer)))

    def unresponsive_since(self, at: float, node: FormationStatus) -> tuple[Agent, ...]:
        """Returns the other listed daemons that have not replied since `at` that they have no cluster."""
        recent_replies = [other for other in node.unformed_peers if other.at > at]
        names, endpoints = (
            {other.peer.name for other in recent_replies},
            {other.endpoint for other in recent_replies},
        )
        return tuple(
            agent
            for agent in self.agents
            if not (agent.name in names or agent.endpoint in endpoints or is_agent(agent, node))
        )

    @property
    def are_all_listed(self) -> bool:
        """Whether as many daemons are listed as the DaemonSet wants."""
        return self.desired_count is not None and len(self.agents) >= self.desired_count

    # Members

    def _plan_as_member(self, node: FormationStatus) -> Step:
        """Returns a member's next step: fill in an empty entry, or list the daemons if it is isolated."""
        self.waiting_since = math.inf
        assert self._entry_at is not None
        if node.others_alive or self._seen_at == math.inf:
            self._seen_at = node.now
        # Reread the entry if it is unknown or old. Fill it in if it names no cluster, unless this member's
        # cluster has ended and another daemon is founding its successor.
        if self.entry is None or self._entry_at + MEMBER_READ_S * max(1, node.others_alive / 60) <= node.now:
            if not self.missing or self._entry_at + REVIEW_S <= node.now:
                return ReadEntry()
        elif not self.entry.cluster and not (self.entry.founder and self.entry.ended == node.cluster_id):
            if self.entry.founder != str(node.peer) and self._entry_at + PAUSE_S <= node.now:
                return ReadEntry()  # the founder may have written the cluster ID in the meantime
            return WriteEntry(replace(self.entry, cluster=node.cluster_id))
        alone = self._seen_at + ALONE_S <= node.now
        pause_s = max(CHECK_S, self._pause_s, min((self._agents_at - self._seen_at) / 2, ALONE_MAX_S))
        if alone and self._agents_at + pause_s <= node.now:
            return ListAgents()
        return Pause(CHECK_S)


def is_agent(agent: Agent, node: FormationStatus) -> bool:
    """Returns whether a listed daemon is the daemon that `node` describes."""
    return agent.name == node.peer.name or agent.endpoint == node.endpoint
