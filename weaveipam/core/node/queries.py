"""
Serves read-only requests, such as those for the status, the members, the pools and `check`.

This module also determines which identities a removal request refers to. An *identity* is a daemon's name
plus an incarnation number, so a daemon that has lost its disk has several. Finally, the module builds the
advice about unresponsive members that other components include in their error messages.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from ring.address import Range
from ring.ring import Peer
from weaveipam import __version__
from weaveipam.core.decisions.absences import pending_reclaims
from weaveipam.core.decisions.member import DecisionMember
from weaveipam.core.decisions.obstacles import RemovalAdvisor, is_earlier, quorum_problems, unremoved
from weaveipam.core.forming.formation import Formation
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.gossip.packet_security import PacketSecurity
from weaveipam.core.gossip.versions import Versions
from weaveipam.core.node.join import Joiner
from weaveipam.core.node.splits import Splits
from weaveipam.core.node.startup import Startup
from weaveipam.core.protocol.decisions import REMOVED_MAX, RingRanges
from weaveipam.core.protocol.findings import NOT_READY, Problem, without_symptoms
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Query, Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import GetAllocations, Lookup, LookupResult
from weaveipam.core.protocol.requests.conflicts import Check, Conflicts, GetCheck, GetConflicts
from weaveipam.core.protocol.requests.membership import (
    DecisionProgress,
    GetDecisionProgress,
    GetLeaveProgress,
    LeaveProgress,
    RemovePeers,
)
from weaveipam.core.protocol.requests.pledges import GetPledge, Pledge
from weaveipam.core.protocol.requests.pools import GetNetworks, GetPools, Networks, PoolList, PoolPage
from weaveipam.core.protocol.requests.remote import GetReplicas, GetReport, MemberReport
from weaveipam.core.protocol.requests.routing import GetRouting, RoutingView
from weaveipam.core.protocol.requests.settings import GetKeyring
from weaveipam.core.protocol.requests.status import (
    FormationStatus,
    GetFormationStatus,
    GetMembers,
    GetRing,
    GetServicePools,
    GetStatus,
    MemberList,
    MemberView,
    ServicePools,
    Status,
)
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.core.protocol.wording import did_you_mean, listed
from weaveipam.core.replication.elector import list_replicas
from weaveipam.core.requests import views
from weaveipam.core.requests.address_manager import AddressManager
from weaveipam.core.requests.allocation_list import AllocationLister
from weaveipam.core.requests.routing import Routing
from weaveipam.core.rules import RULES
from weaveipam.core.state.audit import audit, pod_problems, unreachable_owners
from weaveipam.core.state.boot import unconfirmed_problem
from weaveipam.core.state.membership_view import display_name, reachable, with_advice
from weaveipam.core.transfer.conflicts import all_conflicts, conflict_problems

CONFLICTS_MAX = 100
"""The most address conflicts that a status describes. `GetConflicts` returns all of them."""

STATE_S = 5.0
"""Seconds after which a new member suspects that a firewall keeps the cluster's state from arriving."""


class Queries:
    """
    The handler for read-only requests. It reads all components of a node, and changes none of them.

    It keeps only a little state of its own, such as the targets of the last removal request.
    """

    def __init__(  # noqa: PLR0913, PLR0917 - the parts of the node
        self,
        gossip: Gossip,
        manager: AddressManager,
        decisions: DecisionMember,
        formation: Formation,
        security: PacketSecurity,
        startup: Startup,
        joiner: Joiner,
        splits: Splits,
        versions: Versions,
        *,
        on_kubernetes: bool,
    ) -> None:
        self._splits = splits
        self._versions = versions
        self._me = gossip.members.me.peer
        self._gossip = gossip
        self._manager = manager
        self._local = manager.local
        self._decisions = decisions
        self._formation = formation
        self._security = security
        self._startup = startup
        self._joiner = joiner
        self._lister = AllocationLister(manager.local)
        self._routing = Routing(self._me.name, self._host_of)
        self._removal_targets: frozenset[Peer] = frozenset()
        """
        The identities that the last removal request referred to, except those that were already removed.
        """
        self._checked_at = 0.0
        """When a report with checks was last requested, in seconds on the monotonic clock, or 0 if never."""
        self._on_kubernetes = on_kubernetes

    @property
    def _cluster_id(self) -> bytes:
        """The ID of this node's cluster, or empty while the node belongs to none."""
        return b"" if self._joiner.genesis is None else self._joiner.cluster_id

    def respond(self, query: Query, now: float) -> Response:  # noqa: C901, PLR0912 - a case for each query
        """Returns the response to a query, based on the current state of the node."""
        self._versions.expire(now)
        match query:
            case GetKeyring():
                is_removed = self._local.trust.is_removed
                return self._security.show(
                    peer.name for peer in self._gossip.members.identities() if not is_removed(peer)
                )
            case GetStatus():
                return self._status(query, now)
            case GetFormationStatus():
                return self._forming(now)
            case GetMembers():
                return self._members(query, now)
            case GetAllocations():
                return self._lister.respond(query, now)
            case GetLeaveProgress():
                return self._leave_progress(now)
            case GetPools():
                return self._list_pools(query)
            case GetServicePools():
                labels = tuple(sorted(self._local.node_labels.items()))
                pools = (self._local.pools[name] for name in sorted(self._local.pools.for_services))
                return ServicePools(
                    tuple(pool for pool in pools if pool.services or query.with_groups),
                    labels,
                    self._decisions.acceptor.state.config.electors,
                )
            case GetNetworks():
                return self._networks(query.only)
            case GetConflicts():
                return self._conflicts()
            case GetCheck():
                return Check(self._known_problems(now)) if query.for_metrics else self._check(now)
            case GetRouting():
                return self._routes(query, now)
            case GetReport():
                self._checked_at = now if query.check else self._checked_at
                return self._report(query, now)
            case _ if not self._cluster_id:
                return Refusal(Reason.NOT_READY, self._formation.why())
            case GetDecisionProgress():
                return self._decision_view(query, now)
            case GetReplicas():
                return list_replicas(self._local, query)
            case GetPledge():
                return self._pledge(query)
            case GetRing():
                return views.ring_view(self._local, query)
            case Lookup():
                return self._lookup(query, now)

    def _lookup(self, query: Lookup, now: float) -> LookupResult | Refusal:
        result = views.lookup(self._local, self._me, query, now)
        if query.key is None or isinstance(result, LookupResult):
            return result
        is_cluster_wide = self._manager.cluster_keys.is_known(query.network, query.key)
        return replace(result, cause=Cause.CLUSTER_KEY) if is_cluster_wide else result

    def _pledge(self, query: GetPledge) -> Pledge | Refusal:
        number = self._decisions.acceptor.state.config.number
        if number < query.number:
            return Refusal(Reason.NOT_READY, f"{self._me.name} has not applied decision {query.number} yet")
        return self._local.service_guard.pledge(self._local.pools, number)

    def _list_pools(self, query: GetPools) -> PoolList:
        pools, names = self._local.pools, self._pools(query.page, query.only)
        if names is None:
            return PoolList(views.pool_uses(self._local, self._reachable()))
        selected = set(names)
        if query.containing is not None:
            family, address = query.containing
            ranges = (Range(address, address + 1),)
            spans = (RingRanges(ring, ranges) for ring in pools.rings() if ring.family is family)
            selected.update(pool.name for pool in pools.overlapping(spans))
        if query.starting_with is not None:
            selected.update(pools.starting_with(*query.starting_with))
        if query.with_managed:
            selected.update(pools.managed)
        return PoolList(views.pool_uses(self._local, self._reachable(), selected))

    def _networks(self, only: str | None) -> Networks:
        config = self._decisions.acceptor.state.config
        if only is None:
            uses = views.pool_uses(self._local, self._reachable())
            return Networks(views.networks(config.all_networks, uses))
        if not config.has_network(only):
            return Networks(())
        pools = self._pools(None, self._local.pools.names(only))
        return Networks(views.networks([only], views.pool_uses(self._local, self._reachable(), pools)))

    def not_ready(self, now: float) -> Refusal:
        """Returns the `Refusal` for a request that arrives before this daemon can serve or vote."""
        return Refusal(Reason.NOT_READY, self._state(now)[1] or self._not_voting(now).detail)

    def _not_voting(self, now: float) -> Problem:
        """Explains why a serving daemon does not take part in decisions yet, and what the operator can do."""
        rollback, members = self._manager.rollback, self._gossip.members
        names = listed([display_name(peer, members) for peer in sorted(rollback.unheard)])
        summary = (
            f"{self._me.name} takes no part in decisions for {max(0.0, rollback.doubt_until - now):.0f} s "
            f"more, because it cannot tell whether its disk has all its votes until {names} responds"
        )
        restart = f"restart {self._me.name} with --sync-wait 5 if its disk was not restored"
        if not any(is_earlier(peer, members) for peer in rollback.unheard):
            return Problem("not-voting", summary, steps=(f"Run weaveipam check on {names}, or {restart}",))
        steps = [f"An earlier identity never responds, so wait, or {restart}"]
        if advice := self.advice(rollback.unheard):
            steps.append(f"Alternatively, {advice}")
        return Problem("not-voting", summary, steps=tuple(steps))

    def advice(self, subjects: Collection[Peer]) -> str:
        """Returns advice for an operator about unresponsive members, or "" if all in `subjects` respond."""
        return self._advisor(subjects).advice(subjects) if subjects else ""

    def _advisor(self, more: Collection[Peer] = ()) -> RemovalAdvisor:
        """Returns an advisor for all unresponsive identities, including those in `more`."""
        state, members = self._decisions.acceptor.state, self._gossip.members
        silent = unremoved(
            self._admitted().union(self._decisions.proposer.attendance.absent(), more), state, members
        )
        releases = self._versions.incompatible_releases()
        incompatible = {
            peer.name: releases[peer] for peer in silent if peer in releases and not is_earlier(peer, members)
        }
        return RemovalAdvisor(frozenset(silent), state, members, self._on_kubernetes, incompatible)

    def _leave_progress(self, now: float) -> LeaveProgress:
        departure = self._manager.leaver.progress()
        if departure.state != "leaving" or not self._decisions.must_stay:
            return departure
        return replace(departure, why=with_advice(departure.why, self._decisions.why_stalled(now)))

    def identities_to_remove(self, query: RemovePeers, now: float) -> tuple[Peer, ...] | Refusal:
        """
        Resolves the names in a removal request to identities, omitting those that are already removed.

        `name#incarnation` specifies a single identity, as in the field `awaited`. If a daemon is running
        under a new identity, its plain name refers only to its earlier identities, even if those are all
        removed already. The reason is that the daemon may have returned just after the same removal was
        requested.
        """
        if not self._local.readiness.serving:
            return self.not_ready(now)
        if len(query.names) > REMOVED_MAX // 2:  # each daemon may also have an earlier identity
            detail = (
                f"the request specifies {len(query.names)} daemons. Remove at most {REMOVED_MAX // 2} at "
                "once."
            )
            return Refusal(Reason.INVALID, detail)
        identities = self._identities()
        removed = set(self._removed(query.names))
        # A daemon that owns nothing is known only to the electors, and to members that have met it.
        candidates = identities.union(removed, self._formation.known.all())
        targets: set[Peer] = set()
        for name in query.names:
            matches = sorted(peer for peer in candidates if name in (peer.name, str(peer)))
            if name in (self._me.name, str(self._me)):
                others = set(matches) - {self._me}
                if not others:
                    detail = f"{name} is this daemon. To take it out of the cluster: weaveipam leave"
                    return Refusal(Reason.INVALID, detail)
                targets |= others
                continue
            if not matches:
                suggestion = did_you_mean(name, sorted({peer.name for peer in identities} - {self._me.name}))
                detail = f"there is no member {name}.{suggestion} To list the members: weaveipam members"
                return Refusal(Reason.NOT_FOUND, detail, Cause.UNKNOWN_MEMBER, name)
            member = self._gossip.members.get(name)  # None for `name#incarnation`
            has_new_identity = member is not None and member.present and len(matches) > 1
            targets.update(matches[:-1] if has_new_identity else matches)
        self._removal_targets = frozenset(targets - removed)
        return tuple(sorted(self._removal_targets))

    def _identities(self) -> set[Peer]:
        """Returns all identities that are known to have been members, and may own addresses."""
        proposal = self._decisions.proposer.proposal
        identities = {member.peer for member in self._gossip.members.all()}
        state = self._decisions.acceptor.state
        identities.update(state.roster, state.electors, () if proposal is None else proposal.participants)
        identities.update(self._local.rings.owners, state.config.closed)
        identities.update(self._decisions.proposer.attendance.absent())
        return identities

    def _admitted(self) -> set[Peer]:
        """
        Returns all identities that may have been admitted and are not known to be removed.

        Electors have the roster of admitted members. Other members fall back on the identities that they have
        met, whether or not those were admitted.
        """
        state = self._decisions.acceptor.state
        identities = {*state.roster, *state.electors, *self._local.rings.owners}
        if self._me in state.electors:
            return identities
        members = self._gossip.members
        earlier_identities = {peer for peer in self._formation.known.all() if is_earlier(peer, members)}
        return identities.union(earlier_identities, (member.peer for member in members.all()))

    def _unheard(self) -> list[Peer]:
        """
        Returns the latest identity of each stored member that gossip does not know.

        Gossip forgets a dead member after a day, and when this daemon restarts.
        """
        state, members = self._decisions.acceptor.state, self._gossip.members
        stored = {*state.roster, *state.electors, *self._local.rings.owners}
        unknown = (peer for peer in stored if peer.name != self._me.name and members.get(peer.name) is None)
        latest = {peer.name: peer for peer in sorted(unknown)}
        return [peer for peer in latest.values() if not self._local.trust.is_removed(peer)]

    def _removed(self, names: Collection[str]) -> list[Peer]:
        removed = self._decisions.acceptor.state.config.removed
        return sorted(
            removal.peer
            for removal in removed
            if not {removal.peer.name, str(removal.peer)}.isdisjoint(names)
        )

    def _decision_view(self, query: GetDecisionProgress, now: float) -> DecisionProgress:
        """Returns the progress of the current decision, and of the removal of the daemons in the query."""
        removed = tuple(self._removed(query.names))
        view = replace(self._decisions.view(now), removed=removed)
        view = self._with_advice(view, now, is_removal=bool(query.names))
        if query.names and not view.detail:
            view = replace(view, detail=self._decisions.describe_lists())
        acceptor = self._decisions.acceptor
        view = replace(view, reclaims=pending_reclaims(view.absent, acceptor.state.config, acceptor.rings))
        running = [peer for name in query.names for peer in self._still_running(name, removed, view.fenced)]
        if not running:
            return view
        detail = (
            f"{', '.join(map(str, running))} was not removed: it is running, or has only just stopped. It "
            "will be removed once it stops responding"
        )
        awaited = {*view.awaited, *(peer.name for peer in running)}
        return replace(
            view, awaited=tuple(sorted(awaited)), detail="; ".join(filter(None, (view.detail, detail)))
        )

    def _with_advice(self, view: DecisionProgress, now: float, *, is_removal: bool) -> DecisionProgress:
        """Adds the unresponsive members, and advice about those that the decision waits for."""
        state, advisor = self._decisions.acceptor.state, self._advisor()
        awaited = set(view.awaited)
        subjects = {peer for peer in advisor.silent if display_name(peer, self._gossip.members) in awaited}
        needs_survivors = view.detail and not RULES.electors_suffice(
            state.fenced | self._removal_targets, state.electors
        )
        if is_removal and (subjects or needs_survivors):
            subjects |= self._removal_targets & advisor.silent
        stalled = self._decisions.why_stalled(now)
        absent, closed = tuple(sorted(advisor.silent)), state.config.closed
        view = replace(view, incompatible=tuple(advisor.incompatible.items()))
        return replace(view, absent=absent, closed=closed, advice=advisor.advice(subjects), stalled=stalled)

    def _still_running(self, name: str, removed: Collection[Peer], fenced: Collection[Peer]) -> list[Peer]:
        """
        Returns the current identity of a daemon that is running, if only its earlier ones were removed.

        The operator may mean the current identity, because the daemon may have stopped just a moment ago, so
        the response must not claim success. The result is empty if the last request itself removed an earlier
        identity.
        """
        earlier = {peer for peer in removed if peer.name == name}
        member = self._gossip.members.get(name)
        if not earlier or earlier & self._removal_targets or member is None or not member.present:
            return []
        return [] if member.peer in (*removed, *fenced) else [member.peer]

    def _reachable(self) -> frozenset[Peer]:
        return reachable(self._me, self._gossip.members)

    def _owners(self) -> set[Peer]:
        return {peer for peer, size in self._local.rings.sizes().items() if size}

    def _conflicts(self) -> Conflicts:
        return all_conflicts(self._local, self._manager.reclaimer)

    def _pools(self, page: PoolPage | None, only: Sequence[str] | None = None) -> Sequence[str] | None:
        """Returns the names of the pools that a query covers, or None for all pools."""
        return only if page is None else self._local.pools.page(page.after, page.limit)[0]

    def _check(self, now: float, page: PoolPage | None = None, only: Sequence[str] | None = None) -> Check:
        """Collects all problems that this daemon can detect. `page` or `only` limits the audited pools."""
        state, why = self._state(now)
        problems = [] if state == "ready" else [Problem(NOT_READY, f"{state}: {why}")]
        if state == "ready":
            problems += quorum_problems(self._decisions.proposer.attendance.quorum(), self._gossip.members)
            problems += self._advisor().problems(unreachable_owners(self._local, self._reachable()))
        if state == "ready" and not self._local.readiness.voting:
            problems.append(self._not_voting(now))
        problems += (*audit(self._local, page, only), *self._known_problems(now))
        return Check(tuple(without_symptoms(problems, problems)))

    def _known_problems(self, now: float) -> tuple[Problem, ...]:
        """Returns the problems that the components and the daemon have already detected."""
        is_unconfirmed = self._local.readiness.is_unconfirmed
        return (
            *([unconfirmed_problem(self._me.name)] if is_unconfirmed else ()),
            *self._splits.problems(now),
            *pod_problems(self._local),
            *self._manager.replicator.backlog.problems(now, is_alone=self._is_alone),
            *(Problem("foreign-cluster", text) for text in self._formation.other_clusters.conflicts(now)),
            *conflict_problems(self._conflicts()),
            *self._local.inspections.network.findings,
        )

    @property
    def _is_alone(self) -> bool:
        """Whether this daemon is the only member of its cluster."""
        state = self._decisions.acceptor.state
        return state.roster | state.electors <= {self._me}

    def _report(self, query: GetReport, now: float) -> MemberReport:
        state, why = self._state(now)
        keys = sorted(self._security.show(()).keys, key=lambda key: not key.used)
        page, only = query.page, None
        if query.pools is not None:
            page, only = None, [name for name in dict.fromkeys(query.pools) if name in self._local.pools]
        pools = self._pools(page, only)
        problems: Sequence[Problem] = ()
        if query.check:
            # Problems that concern no pool are reported only with the first page.
            is_later_page = page is not None and page.after
            problems = audit(self._local, page) if is_later_page else self._check(now, page, only).problems
        return MemberReport(
            version=__version__,
            state=state,
            why_not_ready=why,
            counts=views.pool_counts(self._local, pools, all_pools=query.all_pools),
            keys=tuple(key.id for key in keys),
            problems=tuple(problems),
            network=self._local.inspections.network_for(query.inspection),
            inspecting=self._local.inspections.is_open(query.inspection),
            last_pool=pools[-1] if page and pools and len(pools) == page.limit else "",
        )

    def _status(self, query: GetStatus, now: float) -> Status:
        only_pools = query.only_pools
        state, why = self._state(now)
        conflicts = self._conflicts() if only_pools is None else Conflicts((), (), ())
        owners = self._owners() if only_pools is None else ()
        members = self._gossip.members
        other_count = len(members.all()) + len(self._unheard()) if self._cluster_id else 0
        alive_count = len(members.alive()) if self._cluster_id else 0
        return Status(
            peer=self._me,
            ready=state == "ready",
            state=state,
            why_not_ready=why,
            cluster_id=self._cluster_id.hex(),
            members_alive=alive_count + 1,
            members_total=other_count + 1,
            pools=views.pool_uses(self._local, self._reachable(), self._pools(query.page, only_pools)),
            pending=len(self._manager.waiting),
            outgoing=len(self._manager.donor.grants),
            conflicts=(
                *[conflict_problem.detail for conflict_problem in conflict_problems(conflicts)][
                    :CONFLICTS_MAX
                ],
                *self._formation.other_clusters.conflicts(now),
            ),
            version=__version__,
            sealed=self._security.sealed,
            foreign=sum(foreign.range.size for foreign in conflicts.foreign),
            unprotected=sum(foreign.range.size for foreign in conflicts.foreign if not foreign.adopted),
            lent=sum(loan.range.size for loan in conflicts.lent),
            duplicates=sum(duplicate.range.size for duplicate in conflicts.duplicates),
            closed=tuple(sorted(filter(self._local.trust.is_closed, owners))),
            disk_confirmed=not self._local.readiness.may_be_outdated,
            is_in_minority=self._manager.rollback.is_in_minority,
        )

    def _routes(self, query: GetRouting, now: float) -> RoutingView:
        known = self._manager.serving and not self._startup.newcomer
        state, moves = self._state(now)[0], self._gossip.members.moves
        foreign_ranges = self._manager.reclaimer.foreign_in_use()
        return self._routing.respond(query, self._local, foreign_ranges, state, moves, known=known)

    def _host_of(self, name: str) -> str | None:
        member = self._gossip.members.get(name)
        return None if member is None else member.endpoint.host

    def _forming(self, now: float) -> FormationStatus:
        me = self._gossip.members.me
        alive = self._gossip.members.alive_count if self._cluster_id else 0
        unformed_peers = () if self._cluster_id else self._formation.answered()
        is_listening = not self._cluster_id and self._formation.is_listening
        return FormationStatus(
            now,
            self._me,
            me.endpoint,
            self._cluster_id.hex(),
            alive,
            unformed_peers,
            self._checked_at,
            is_listening,
            self._formation.undecrypted_from,
        )

    def _state(self, now: float) -> tuple[str, str]:
        """Returns the daemon's state as shown in its status, and the reason if it is not ready."""
        if not self._cluster_id:
            why = self._formation.why()
            if notice := self._security.last_notice:
                why += f"; {notice}. If there is a key file, fix it and run `weaveipam keyring reload`"
            return ("forming" if self._formation.may_form else "joining"), why
        if self._manager.leaver.leaving:
            departure = self._leave_progress(now)
            return departure.state, departure.why
        if self._startup.newcomer:
            return "syncing", self._why_no_state(now)
        if not self._decisions.admitted and self._manager.serving:
            return "syncing", self._decisions.admission.why(self._decisions.acceptor.state, self.advice)
        if not self._manager.serving:
            return "syncing", self._why_not_serving(now)
        return "ready", ""

    def _why_no_state(self, now: float) -> str:
        """Explains the wait of a new member, whose state arrives on an incoming TCP connection."""
        why = "waiting for a member to send the cluster's state"
        if now < self._startup.began_at + STATE_S:
            return why
        port = self._gossip.members.me.endpoint.port
        return f"{why}; if this persists, allow incoming TCP and UDP port {port} in this host's firewall"

    def _why_not_serving(self, now: float) -> str:
        """Explains why a restarted daemon is not serving yet, and when it will start at the latest."""
        if now < self._gossip.duplicates.refused_until:
            return self._gossip.duplicates.why
        left_s = max(0.0, self._startup.alone_at - now)
        return f"waiting for members to respond; if none does, this daemon starts serving in {left_s:.1f} s"

    def _members(self, query: GetMembers, now: float) -> MemberList:
        table, profiles = self._gossip.members, self._gossip.profiles
        roster = table.me, self._local.trust.revision
        names = profiles.changed_since(query.after[0]) if query.after and query.after[1] == roster else None
        sizes = self._local.rings.sizes() if names is None else {}
        listed = (table.me, *table.all()) if names is None else filter(None, map(table.get, names))
        rows = [
            MemberView(
                row.peer,
                row.endpoint,
                row.state,
                max(0.0, now - row.since),
                sizes.get(row.peer, 0),
                row.peer == self._me,
                self._local.trust.is_removed(row.peer),
                self._local.trust.is_closed(row.peer),
                profiles.of(row.peer),
            )
            for row in listed
        ]
        rows += [
            MemberView(
                peer,
                self._formation.known.endpoint_of(peer) or Endpoint("", 0),
                MemberState.DEAD,
                max(0.0, now - table.me.since),
                sizes.get(peer, 0),
                is_self=False,
                closed=self._local.trust.is_closed(peer),
                is_in_gossip=False,
            )
            for peer in (self._unheard() if names is None and self._cluster_id else ())
        ]
        return MemberList(
            tuple(sorted(rows, key=lambda row: row.peer)),
            self._decisions.acceptor.state.config.removed,
            (profiles.revision, roster),
            is_partial=names is not None,
        )
