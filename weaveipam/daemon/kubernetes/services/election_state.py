"""
Holds the state that the Service election needs between runs, and applies its timeouts.

`election` decides which node announces each Service address, but knows nothing about time. This module
decides when a node counts as down, and prepares the election's input. It performs no I/O and reads no clock,
so the same inputs at the same times give the same outcomes.

Each step takes the Services, the members and the latest report, and returns the result of the election and
this node's profile.

- A *report* comes from the local `weaveipam routes` process, which adds the addresses to the host. It
  describes the node's interfaces, its probe results and the addresses that it holds.
- A *profile* is a report as the daemon publishes it to the other members, through gossip.
- A *term* is a counter that decides which of two nodes keeps an address (see `terms`).
- A node is *deaf* if it has stopped receiving IP packets (see `presence`).
"""

from __future__ import annotations

import hashlib
import json
import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import lru_cache, partial
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.core.protocol.messages.profiles import CONTENT_BYTES_MAX
from weaveipam.core.protocol.node_profile import Address, NodeProfile, decode_profile, encode_profile
from weaveipam.core.protocol.requests.status import MemberView, ServicePools
from weaveipam.core.protocol.values import MemberState
from weaveipam.daemon.http.announcements import EncodedResponse, encoded_response
from weaveipam.daemon.kubernetes.services.cache import Snapshot
from weaveipam.daemon.kubernetes.services.candidates import PoolRules
from weaveipam.daemon.kubernetes.services.election import NodeElection
from weaveipam.daemon.kubernetes.services.presence import (
    ClusterView,
    DaemonPod,
    has_lost_majority,
    with_relevant_conflicts,
)
from weaveipam.daemon.kubernetes.services.terms import BASE, advance_terms

SUSPECT_S = 3.0
"""
Seconds after which a suspected member loses its addresses. A running member refutes suspicion much sooner.
"""
DISCOVERY_S = 5.0
"""Seconds for which a newly started daemon assumes that the nodes it has not heard from are alive."""
DISCOVERY_ALONE_S = 60.0
"""
Replaces `DISCOVERY_S` if the daemon has heard from no other node at all.

Its network link may then not be forwarding packets yet, as can happen just after a reboot.
"""
FIRST_REPORT_TIMEOUT_S = 3.0
"""
Seconds that a newly started daemon waits for a report before it publishes that `weaveipam routes` is down.
"""
REPORT_DELAY_MAX_S = 7.0
"""Seconds that `weaveipam routes` has to report after the election result changes, or it counts as down."""
REPORT_TIMEOUT_S = 40.0
"""
Seconds without any report after which `weaveipam routes` counts as down.

That process reports at least every 30 seconds, and the addresses that it adds have a longer lifetime.
"""
UNREADY_GRACE_S = 60.0
"""Seconds for which a node keeps its addresses while its pod is not ready, as during an upgrade."""
ABANDON_S = 60.0
"""
Seconds after a member's death at which the other nodes stop waiting for it to give up its addresses.

By then, the addresses have expired in its kernel, unless the member is still running behind a partition.
"""
_LIMITS_S = {MemberState.SUSPECT: SUSPECT_S, MemberState.DEAD: ABANDON_S}


class Inputs(NamedTuple):
    """Everything that the election depends on, apart from the time."""

    snapshot: Snapshot | None
    """The Services and their endpoints. None until they have been read."""
    members: Sequence[MemberView] | None
    """The members that have neither left nor been removed. None if this daemon belongs to no cluster."""
    pools: ServicePools = ServicePools((), ())
    report: NodeProfile | None = None
    """The latest report from `weaveipam routes`, or None if there has been none."""
    reported_at: float = -math.inf
    is_ready: bool = True
    """Whether this daemon's pod is ready."""
    node_addresses: Sequence[str] = ()
    """The addresses that the kubelet reports for this node."""
    is_enabled: bool = True
    """False if the daemon lacks permission to read Services, and has none cached."""
    last_error: str = ""
    """Why the daemon cannot read Services, or "" if it can."""
    is_cordoned: bool = False


class Outcome(NamedTuple):
    """The result of one step."""

    response: EncodedResponse
    profile: bytes | None
    """The profile that the daemon must publish, or None to keep the current one."""
    wake_at: float
    """When the outcome may change even if the inputs do not."""


class _TimedInputs(NamedTuple):
    """The election's time-dependent inputs. If they and the other inputs are unchanged, so is the result."""

    own: NodeProfile | None
    """This node's profile. None if it is not known yet, or if Services are disabled."""
    live: frozenset[str]
    abandoned: frozenset[str]
    """The members that have been dead for so long that no node waits for them."""
    unknown_hosts: Mapping[str, str]
    """The address of each node whose profile has not arrived since this daemon started, by name."""
    members: Sequence[tuple[str, str, bytes]] | None
    """The name, address and encoded profile of each member. None if this daemon belongs to no cluster."""


def live_names(members: Iterable[MemberView]) -> frozenset[str]:
    """Returns the members that can announce addresses: those alive, or suspected only briefly."""
    return frozenset(
        member.peer.name
        for member in members
        if member.state is MemberState.ALIVE
        or (member.state is MemberState.SUSPECT and member.seconds_in_state < SUSPECT_S)
    )


def abandoned_names(members: Collection[MemberView]) -> frozenset[str]:
    """
    Returns the members that have been dead for so long that no node waits for them any more.

    This limit is needed because a partitioned node renews its addresses indefinitely, although it may be
    unable to reach the pods on other nodes. The result is empty unless a majority is alive, because this
    daemon may otherwise be the partitioned one.
    """
    if 2 * len(live_names(members)) <= len(members):
        return frozenset()
    dead = (member for member in members if member.state is MemberState.DEAD)
    return frozenset(member.peer.name for member in dead if member.seconds_in_state >= ABANDON_S)


class ElectionState:
    """
    The election state of one daemon.

    Args:
        name: The name of the daemon.
        hosts: The address of each member with a profile, from the stored `Snapshot`.
        now: The time at which the daemon starts.
    """

    def __init__(self, name: str, hosts: Mapping[str, str], now: float) -> None:
        self._name = name
        self.hosts = hosts
        """The address of each member with a profile. The stored value stays until the members are known."""
        self._started_at = now
        self._discovery_until = self._unready_at = math.inf
        self._profiles_when_deaf: Mapping[str, bytes] | None = None
        """
        The other members' profiles at the time when this node's pings stopped getting responses.

        It is None while pings work, and empty once any profile has changed, which proves that gossip still
        arrives.
        """
        self._reported: tuple[float, str] = -math.inf, ""
        """The time of the latest report, and the version of the response to it."""
        self._changed_at = math.inf
        """When the response started to differ from the one in `_reported`. Otherwise infinite."""
        self._cached_result: tuple[object, EncodedResponse, bytes] | None = None
        """The arguments and the results of the latest call to `_choose`."""
        self._election: tuple[object, NodeElection] | None = None
        """The cached election and its inputs. It is reused while only Services and their endpoints change."""
        self._previous_nodes: dict[str, str | None] = {}
        """The last node other than this one that announced each address."""
        self._terms: Mapping[str, int] | None = None
        """The term of each address that this node holds. None until `weaveipam routes` has reported."""
        self._decoded: dict[bytes, NodeProfile | None] = {}
        """The members' current profiles, by their encoded form."""

    def step(self, inputs: Inputs, now: float) -> Outcome:
        """Runs the election. Call it when the inputs change, and at the `wake_at` of the last outcome."""
        members, is_reported = inputs.members or (), inputs.reported_at != self._reported[0]
        # The discovery period starts with the first step that knows the members, and never grows.
        until = min(self._discovery_until, now + (DISCOVERY_S if len(members) > 1 else DISCOVERY_ALONE_S))
        # Members publish their profiles only once they may watch Services, so the wait for profiles starts
        # then.
        self._discovery_until = until if members and inputs.is_enabled else math.inf
        self._unready_at = math.inf if inputs.is_ready else min(self._unready_at, now)
        self._changed_at = math.inf if is_reported else self._changed_at
        published = next((member.profile for member in members if member.is_self), None)
        timed = self._evaluate_timeouts(inputs, decode_profile(published or b""), now)
        arguments = inputs._replace(members=None, reported_at=0), timed
        if self._cached_result is None or self._cached_result[0] != arguments:
            self._cached_result = arguments, *self._choose(*arguments)
        _, response, profile = self._cached_result
        if is_reported:
            self._reported = inputs.reported_at, response.version
        self._changed_at = math.inf if response.version == self._reported[1] else min(self._changed_at, now)
        if timed.own is None and inputs.is_enabled:
            profile = _interim_profile(published or b"", is_ready=inputs.is_ready)
        return Outcome(
            response, None if published in (None, profile) else profile, self._wake_at(inputs, now)
        )

    def _wake_at(self, inputs: Inputs, now: float) -> float:
        lost = (member for member in inputs.members or () if member.state in _LIMITS_S)
        deadlines = (
            *(now + _LIMITS_S[member.state] - member.seconds_in_state for member in lost),
            self._started_at + FIRST_REPORT_TIMEOUT_S,
            self._discovery_until,
            self._unready_at + UNREADY_GRACE_S,
            self._routes_down_at(inputs),
        )
        return min((at for at in deadlines if at > now), default=math.inf)

    def _routes_down_at(self, inputs: Inputs) -> float:
        """Returns when `weaveipam routes` will count as down unless it reports again."""
        return min(inputs.reported_at + REPORT_TIMEOUT_S, self._changed_at + REPORT_DELAY_MAX_S)

    def _evaluate_timeouts(self, inputs: Inputs, published: NodeProfile | None, now: float) -> _TimedInputs:
        """Applies all timeouts to the inputs. `published` is this node's current profile in gossip."""
        members = inputs.members or ()
        views = [(view.peer.name, view.endpoint.host, view.profile) for view in members]
        live, unknown_hosts = live_names(members), {}
        if now < self._discovery_until:
            # Nodes without a profile count as alive and ready, because this daemon would otherwise take their
            # addresses.
            gossiped = {name: host for name, host, _ in views}
            with_profile = {name for name, _, profile in views if profile} | {self._name}
            unknown_hosts = {
                name: host for name, host in {**self.hosts, **gossiped}.items() if name not in with_profile
            }
            live |= self.hosts.keys() - gossiped.keys()
        elif inputs.snapshot is not None:
            self.hosts = {name: host for name, host, profile in views if profile}
        own = self._own_profile(inputs, published, now) if inputs.is_enabled else None
        is_isolated = own is not None and (own.probe_results.is_deaf or own.probe_results.isolated)
        abandoned = frozenset() if is_isolated else abandoned_names(members)
        return _TimedInputs(own, live, abandoned, unknown_hosts, None if inputs.members is None else views)

    def _own_profile(self, inputs: Inputs, published: NodeProfile | None, now: float) -> NodeProfile | None:
        """Returns this node's profile. None just after a start, while the previous profile still applies."""
        report = inputs.report
        if report is not None and inputs.snapshot is not None:
            return report._replace(
                is_running=now < self._routes_down_at(inputs),
                is_ready=inputs.is_ready,
                probe_results=report.probe_results._replace(
                    is_deaf=self._is_deaf(report, inputs.members or ())
                ),
                is_holding=report.is_holding and now < self._unready_at + UNREADY_GRACE_S,
                is_cordoned=report.is_holding and inputs.is_cordoned,
            )
        if now < self._started_at + FIRST_REPORT_TIMEOUT_S:
            return None
        # Keep the links, because other nodes use them to recognize this node when it responds for an address.
        last = report or NodeProfile(published.links if published else ())
        return last._replace(is_running=False, is_ready=inputs.is_ready)

    def _is_deaf(self, report: NodeProfile, members: Iterable[MemberView]) -> bool:
        """
        Returns whether this node has stopped receiving IP packets.

        Failed pings suggest this. But if a member's profile has changed since then, gossip still works, and a
        firewall is dropping only the pings.
        """
        if not report.probe_results.is_deaf:
            self._profiles_when_deaf = None
            return False
        profiles = {member.peer.name: member.profile for member in members if not member.is_self}
        self._profiles_when_deaf = profiles if self._profiles_when_deaf in (None, profiles) else {}
        return bool(self._profiles_when_deaf)

    def _choose(self, inputs: Inputs, timed: _TimedInputs) -> tuple[EncodedResponse, bytes]:
        """Runs the election for all Services, and returns the response and this daemon's encoded profile."""
        snapshot, why = inputs.snapshot, inputs.last_error
        election, profile = self._prepare(inputs, timed)
        encode = partial(encoded_response, self._name, in_use=election.in_use())
        if snapshot is None:
            return encode(why=why or "the daemon is reading the Services"), profile
        if timed.members is None and snapshot.services:
            return encode(why="this daemon is not part of a cluster"), profile
        if snapshot.services and not (timed.own and timed.own.is_running):
            why = "weaveipam routes does not run on this node"
        choices, last = election.choices(snapshot.services), self._previous_nodes
        self._previous_nodes = {
            choice.address: last.get(choice.address) if choice.here else choice.node for choice in choices
        }
        choices = [election.with_previous(choice, last.get(choice.address)) for choice in choices]
        digest = hashlib.sha256(
            json.dumps(election.reachability_summary() if choices else []).encode()
        ).hexdigest()
        watched = [link.document() for link in election.watched(choices)]
        documents = [choice.document() for choice in choices]
        return encode(documents, digest[:16], why, watched=watched, calico=snapshot.calico), profile

    def _prepare(self, inputs: Inputs, timed: _TimedInputs) -> tuple[NodeElection, bytes]:
        """Returns the election for the current view of the cluster, and this daemon's encoded profile."""
        snapshot, members, pools = inputs.snapshot or Snapshot(()), timed.members or (), inputs.pools
        decoded = {
            content: self._decoded.get(content) or decode_profile(content) for _, _, content in members
        }
        self._decoded = decoded
        cluster = ClusterView(
            nodes={},
            live=timed.live,
            profiles={
                name: member_profile for name, _, content in members if (member_profile := decoded[content])
            },
            hosts={name: address for name, host, _ in members if (address := _parse_address(host))},
            servers=[ip_address(text) for text in snapshot.servers],
            reported=tuple(filter(None, map(_parse_address, inputs.node_addresses))),
            gateways=inputs.report.gateways if inputs.report else (),
            abandoned=timed.abandoned,
        )
        others = {entry for service in snapshot.services for entry in service.announcers}
        rules, profile = PoolRules(pools.pools, others), b""
        if timed.own is not None:
            own = rules.apply_to_profile(with_relevant_conflicts(timed.own, cluster), dict(pools.labels))
            terms = self._update_terms(own, cluster, has_report=inputs.report is not None)
            profile = encode_profile(own._replace(terms=terms), CONTENT_BYTES_MAX)
            published = decode_profile(profile) or own
            # Use the profile as the other daemons see it, so that all choose the same node. A node that still
            # holds addresses counts as ready, because the others wait for it.
            own = own._replace(
                links=published.links, terms=published.terms, is_ready=own.is_ready or own.is_holding
            )
            cluster = cluster._replace(profiles={**cluster.profiles, self._name: own})
        cluster = cluster._replace(nodes=_nodes_of(cluster, timed.unknown_hosts))
        if self._election is None or self._election[0] != (cluster, pools, others):
            self._election = (cluster, pools, others), NodeElection(self._name, cluster, rules)
        return self._election[1], profile

    def _update_terms(self, own: NodeProfile, cluster: ClusterView, *, has_report: bool) -> Mapping[str, int]:
        """Returns the terms to publish. After a restart, they continue from the previous profile."""
        others = dict(cluster.profiles)
        published = others.pop(self._name, NodeProfile()).terms or {}
        if not has_report:
            return published
        held = [str(address) for address in own.held]
        if self._terms is None:
            self._terms = {address: published.get(address, BASE) for address in held}
        is_isolated = own.probe_results.has_lost_gateway or has_lost_majority(cluster)
        self._terms = advance_terms(self._terms, held, others.values(), is_isolated=is_isolated)
        return self._terms


def _interim_profile(published: bytes, *, is_ready: bool) -> bytes:
    """Returns the previous process's profile, marked as not ready if the new pod is not ready."""
    last = decode_profile(published)
    if last is None or is_ready or not last.is_ready:
        return published
    return encode_profile(last._replace(is_ready=False), CONTENT_BYTES_MAX)


def _nodes_of(cluster: ClusterView, unknown_hosts: Mapping[str, str]) -> dict[str, DaemonPod]:
    """
    Returns each node's daemon pod as gossip describes it, by node name.

    A pod's addresses are those of the interface that has the daemon's advertised address.
    """
    nodes = {name: DaemonPod([host] if _parse_address(host) else []) for name, host in unknown_hosts.items()}
    for name, profile in cluster.profiles.items():
        host = cluster.hosts.get(name)
        links = ([own.ip for own in link.addresses] for link in profile.links)
        addresses = next((own for own in links if host in own), [host] if host else [])
        nodes[name] = DaemonPod([*map(str, addresses)], profile.is_ready, profile.is_excluded)
    return nodes


@lru_cache(maxsize=1 << 13)
def _parse_address(text: str) -> Address | None:
    """Parses an IP address. Returns None for a host name."""
    try:
        return ip_address(text)
    except ValueError:
        return None
