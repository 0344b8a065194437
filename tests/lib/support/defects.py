"""
Deliberate defects in the production code, which the simulator must find.

Each defect is one small mistake of the kind that people make, with a seed that finds it. If the code changes,
other seeds may find it. This command tries seeds on all cores:

    PYTHONPATH=tests/lib .venv/bin/python -m support.defects cooldown-ignored 1-100
"""

from __future__ import annotations

import argparse
from collections.abc import Generator, Iterable
from dataclasses import dataclass
from functools import cache, partial
from types import ModuleType

import simulations.simulator.run
from ring.changes import _lifted
from ring.merge import _wins
from ring.space import Space
from simulations.simulator.faults.catalog import FAULTS
from simulations.simulator.outcome import Outcome
from simulations.simulator.parallel import cores, run_all
from simulations.simulator.plan import SWARM, Plan
from simulations.simulator.run import OLD_DISK, REVERT, run
from simulations.simulator.workloads import cluster_keys, policies
from support.mutation import Mutation
from weaveipam.core.access import _why_restricted
from weaveipam.core.decisions import electors
from weaveipam.core.decisions.acceptor import Acceptor
from weaveipam.core.decisions.ballot import Proposal
from weaveipam.core.decisions.electors import _choose
from weaveipam.core.decisions.housekeeping import Housekeeping
from weaveipam.core.decisions.inheritance import former_holders
from weaveipam.core.decisions.names import orphaned_allocations
from weaveipam.core.decisions.proposer import Proposer
from weaveipam.core.forming.formation import Formation
from weaveipam.core.forming.rollback import RollbackWitness
from weaveipam.core.forming.seeds import Seeds
from weaveipam.core.gossip.members import Members
from weaveipam.core.node.anti_entropy import AntiEntropy
from weaveipam.core.node.catch_up import CatchUp
from weaveipam.core.protocol.kept_out import kept_out
from weaveipam.core.replication.comparison import Comparison
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.replication.nameless_records import NamelessRecords
from weaveipam.core.replication.recall import Recall
from weaveipam.core.replication.reconciliation import Reconciliation
from weaveipam.core.replication.replica_set import ReplicaSet
from weaveipam.core.requests.allocator import Allocator
from weaveipam.core.requests.cluster_keys import ClusterKeys
from weaveipam.core.requests.pool_choice import _implied_by_ranges
from weaveipam.core.requests.routing import Routing
from weaveipam.core.state.audit import audit
from weaveipam.core.state.boot import BootCheck
from weaveipam.core.state.coalescer import Coalescer
from weaveipam.core.state.expiry import Expirations
from weaveipam.core.state.gateways import GatewayReservations
from weaveipam.core.state.grants import Grants
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import NameStore
from weaveipam.core.state.newest_record import apply_newest
from weaveipam.core.state.pools import Pools
from weaveipam.core.state.rings import Rings
from weaveipam.core.state.service_guard import ServiceGuard
from weaveipam.core.state.sticky_names import grantable_allocation
from weaveipam.core.transfer.defragment import _DelayQueue
from weaveipam.core.transfer.donor import Donor
from weaveipam.core.transfer.grant_contents import take_contents
from weaveipam.core.transfer.headroom import Headroom
from weaveipam.core.transfer.peer_requests import PeerRequests
from weaveipam.core.transfer.search import Searches
from weaveipam.core.transfer.sequential_search import SequentialSearches
from weaveipam.core.transfer.waiting_clients import WaitingClients


@dataclass(frozen=True, slots=True, kw_only=True)
class Defect:
    """A defect, and the run in which the simulator finds it."""

    name: str
    breaks: str
    """What the program does wrong with this defect."""
    changes: tuple[Mutation, ...]
    caught_by: frozenset[str]
    """The checkers that can find it. One of them is enough."""
    seed: int
    """The first seed to try."""
    scenario: str = SWARM
    nodes: int = 4
    minutes: float = 0.3
    faults: tuple[str, ...] | None = None
    """The exact faults of the run, or None if the seed selects them at random."""
    tuned: tuple[tuple[ModuleType, str, object], ...] = ()
    """Constants of the simulator with other values, which make a rare situation frequent."""

    def plan(self, seed: int) -> Plan:
        """The run that looks for the defect with this seed."""
        return Plan(
            seed=seed, scenario=self.scenario, nodes=self.nodes, minutes=self.minutes, faults=self.faults
        )

    def is_in(self, outcome: Outcome) -> bool:
        """Whether one of the expected checkers found the defect."""
        return not self.caught_by.isdisjoint(violation.checker for violation in outcome.violations)


def defect(  # noqa: PLR0913 - one argument for each field
    name: str,
    breaks: str,
    *changes: Mutation,
    caught_by: str,
    seed: int,
    scenario: str = SWARM,
    nodes: int = 4,
    minutes: float = 0.3,
    faults: tuple[str, ...] | None = None,
    tuned: tuple[tuple[ModuleType, str, object], ...] = (),
) -> Defect:
    """A defect. `caught_by` has names of checkers, separated by spaces."""
    return Defect(
        name=name,
        breaks=breaks,
        changes=changes,
        caught_by=frozenset(caught_by.split()),
        seed=seed,
        scenario=scenario,
        nodes=nodes,
        minutes=minutes,
        faults=faults,
        tuned=tuned,
    )


NO_RECONCILIATION = Mutation(Reconciliation._differences, "dict.fromkeys((*expected, *records))", "()")
"""Disables the comparison with the electors, which repairs several other defects."""

DEFECTS = (
    defect(
        "coalescing-forgotten",
        "Ranges that come together again are never joined.",
        Mutation(Coalescer.expect, "self._due.setdefault(..., ...)", "None"),
        caught_by="bounded",
        seed=3,
    ),
    defect(
        "released-names-stay",
        "Defragmentation handles only a few ranges in each pause, so it falls behind the clients.",
        Mutation(_DelayQueue.take_batch, "BATCH_MAX", "1"),
        caught_by="bounded",
        seed=1,
        scenario="name-churn",
        minutes=0.5,
    ),
    defect(
        "departed-owner-stays",
        "A member that has left is removed only if it owns no addresses.",
        Mutation(
            Housekeeping.left,
            "filter(self._has_left, members)",
            "filter(self._has_left, set(members) - self._attendance.owners())",
        ),
        caught_by="coverage",
        seed=1,
        nodes=5,
        scenario="leave-amid-removal",
    ),
    defect(
        "cooldown-ignored",
        "A released address cools only until the daemon next looks at the clock.",
        Mutation(Space.release, "now + self._cooldown_s", "now"),
        caught_by="cooldown",
        seed=3,
    ),
    defect(
        "early-allocation-frees-again",
        "An address that is allocated before its cooldown ends becomes free when the cooldown ends.",
        Mutation(Space.allocate_cooling, "self._take_cooling(...)", "None"),
        caught_by="uniqueness local node",
        seed=2,
    ),
    defect(
        "epoch-not-raised",
        "A grant keeps the epoch that the addresses had: one token, two owners.",
        Mutation(_lifted, "highest[...] + 1", "highest[...]"),
        caught_by="ownership coverage local node",
        seed=1,
    ),
    defect(
        "every-seed-decides",
        "Each seed forms a cluster at once, and alone.",
        Mutation(Seeds.decide, "self._me.name != names[0]", "False"),
        Mutation(Seeds.decide, "self._missing(...)", "False"),
        Mutation(Seeds.decide, "names[1:]", "()"),
        caught_by="ownership uniqueness convergence",
        seed=1,
    ),
    defect(
        "seeds-do-not-listen",
        "Reinstalled seeds form a cluster as soon as they have met, before a member can contact them.",
        Mutation(Formation.decide, "self.is_listening", "False"),
        caught_by="ownership uniqueness convergence",
        seed=1,
        scenario="records-reinstalled-seeds",
        nodes=7,
    ),
    defect(
        "first-donor-only",
        "A search asks one owner only, and fails if that one has nothing free.",
        Mutation(Searches._continue, "self._donors.donors(search)", "self._donors.donors(search)[:1]"),
        caught_by="claim",
        seed=1,
        scenario="exact-exhaustion",
    ),
    defect(
        "grant-not-repeated",
        "A grant is sent once, whether it is acknowledged or not.",
        Mutation(Grants.add, "self._track(record, request).start(now)", "self._track(record, request)"),
        caught_by="convergence",
        seed=10,
    ),
    defect(
        "grant-not-stored",
        "A grant is sent, and not stored: a donor that restarts is an owner again.",
        Mutation(Donor._send, "combine(..., ...)", "Persist((), (), Durability.PROCESS)"),
        caught_by="ownership uniqueness",
        seed=1,
    ),
    defect(
        "last-block-kept-back",
        "A daemon with exactly as many free addresses as are requested asks others first.",
        Mutation(
            Pools.take,
            "pool_space.space.allocate_block(..., ..., packed=packed, first=first, avoid=avoid)",
            "pool_space.space.allocate_block(size, within, packed=packed, first=first, avoid=avoid)"
            " if cooling or pool_space.space.free_count > size else None",
        ),
        caught_by="local",
        seed=1,
    ),
    defect(
        "pods-wait-for-electors",
        "A daemon that has replaced an earlier identity keeps pods waiting for the electors.",
        Mutation(
            Recall._needs_records,
            "request.durable and is_plain and self.is_pending()",
            "is_plain and self._receipts.has_recalled and not request.durable",
        ),
        caught_by="local",
        seed=1,
        scenario="restored-snapshot",
    ),
    defect(
        "durable-keys-wait-after-recall",
        "A daemon with a new identity keeps durable requests waiting after it has fetched its records.",
        Mutation(
            Recall._needs_records, "self.is_pending()", "self._receipts.has_recalled or self.is_pending()"
        ),
        caught_by="local",
        seed=86,
        faults=("disk-loss",),
    ),
    defect(
        "late-answer-for-later-client",
        "An answer about a cluster-wide key counts for all clients that wait, also those that came later.",
        Mutation(WaitingClients.of_response, "(owner, request) in waiting.asked", "True"),
        caught_by="keys",
        seed=12,
        nodes=3,
        minutes=0.1,
        faults=("late",),
        tuned=(
            (simulations.simulator.run, "CLUSTER_KEYS_CHANCE", 1.0),
            (cluster_keys, "KEYS_COUNT", 1),
            (cluster_keys, "ACTIONS_PER_S", 60.0),
            (cluster_keys, "RETIRE_CHANCE", 0.0),
            (cluster_keys, "DURABLE_CHANCE", 0.0),
        ),
    ),
    defect(
        "key-not-confirmed",
        "A daemon answers for a cluster-wide key with an address that it has lost.",
        Mutation(ClusterKeys.handle_request, "self._confirmation.of(...)", "Verdict.CONFIRMED"),
        caught_by="keys",
        seed=1,
        nodes=3,
        minutes=1.0,
        scenario="remove-key-holder",
    ),
    defect(
        "durable-not-replicated",
        "A durable allocation without a name stays on one disk.",
        Mutation(NamelessRecords._store, "self._outbox.begin(NameAction.STORE, record)", "None"),
        caught_by="replicas",
        seed=1,
        faults=("remove",),
    ),
    defect(
        "release-not-replicated",
        "The electors never learn that a durable allocation without a name was released.",
        Mutation(NamelessRecords.replicate, "self._outbox.begin(NameAction.END, ...)", "None"),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-plain-loss",
    ),
    defect(
        "renewal-claims-block",
        "An heir without a block claims the inherited one when it renews its tokens, and so keeps its keys.",
        Mutation(LocalState.coalesce, "unclaimed_ranges(..., ..., ..., ..., ...)", "()"),
        caught_by="records",
        seed=1,
        nodes=4,
        scenario="records-heir-renews",
    ),
    defect(
        "cluster-key-only-at-holder",
        "A daemon rejects a cluster-wide key whose allocation is at another daemon.",
        Mutation(ClusterKeys.receive_from_holder, "request.cluster_wide and has_key", "False"),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-removed-reinstalled",
    ),
    defect(
        "disk-beats-release",
        "A restored daemon keeps an allocation whose record has ended at the electors.",
        Mutation(Comparison._survives, "is_known and self._would_have_record(receipt)", "False"),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-restored",
    ),
    defect(
        "records-not-recalled",
        "A daemon with an empty disk does not adopt the records of its earlier identity.",
        Mutation(Comparison.apply, "self._compare(record, kept)", "[]"),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-replaced-disk",
    ),
    defect(
        "heir-not-asked",
        "A reinstalled daemon ignores its records if another member has inherited them.",
        Mutation(Comparison._compare, "record.origin == me.name", "False"),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-removed-reinstalled",
    ),
    defect(
        "stale-records-stay",
        "A daemon never looks for the records whose end a member has missed.",
        NO_RECONCILIATION,
        caught_by="records",
        seed=1,
        nodes=2,
        scenario="records-standby-reboots",
    ),
    defect(
        "tombstone-lost-with-address",
        "No tombstone is sent for a released key whose address moves immediately.",
        Mutation(
            NamelessRecords.replicate, "ended is not None", "ended and self._local.has_received(*place)"
        ),
        NO_RECONCILIATION,
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-released-and-moved",
    ),
    defect(
        "name-of-earlier-identity-stays",
        "The release of a name that an earlier identity owns succeeds, but has no effect.",
        Mutation(NameClaims.release, "local.is_earlier(self._holder(place))", "False"),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-salvaged-name",
    ),
    defect(
        "leftover-replicas-overlooked",
        "A salvaged elector allocates a key again, although the removal will preserve its old record.",
        Mutation(Recall._leftover_records, "tuple(records)", "()"),
        caught_by="records claim",
        seed=1,
        nodes=3,
        scenario="records-salvaged-replica",
    ),
    defect(
        "disk-beats-newer-ttl",
        "A restored daemon keeps the TTL on its disk, although the record has a later one.",
        Mutation(apply_newest, "_state_order(replica) <= _state_order(stored)", "True"),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-restored-ttl",
    ),
    defect(
        "disk-beats-newer-name",
        "A key on a restored disk keeps an address that a sticky name has received since.",
        Mutation(
            apply_newest,
            "_precedes(local, each, replica)",
            "not replica.name and _precedes(local, each, replica)",
        ),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-restored-over-name",
    ),
    defect(
        "durable-key-not-replicated",
        "A cluster-wide key is reported as durable, although the electors never get its addresses.",
        Mutation(NameClaims.may_make_durable, "not config.by_majority", "True"),
        Mutation(NameClaims._store_if_changed, "self._outbox.begin(NameAction.STORE, record)", "None"),
        caught_by="replicas",
        seed=1,
        faults=("remove",),
    ),
    defect(
        "only-elector-without-standby",
        "In a cluster of two, the names of the only elector stay on its own disk.",
        Mutation(ReplicaSet.replace_standby, "self._membership.alive()", "()"),
        caught_by="names",
        seed=3,
        nodes=2,
        faults=("remove",),
    ),
    defect(
        "unreachable-electors-stay",
        "Electors that are down stay, although the others then tolerate fewer failures.",
        Mutation(electors._choose, "len(chosen) | 1", "len(remaining)"),
        caught_by="resilience",
        seed=4,
        nodes=5,
        faults=("off",),
    ),
    defect(
        "stale-change-confirmed",
        "An isolated daemon confirms a change that its own outdated pools already have.",
        Mutation(CatchUp._end, "held.is_success and not is_current", "False"),
        caught_by="pools",
        seed=1,
        faults=("pools",),
    ),
    defect(
        "moving-name-not-protected",
        "The address of a sticky name is free at its receiver, although its grant is still under way.",
        Mutation(
            take_contents,
            "any(each.name or not belongs_to_node(each) for each in allocations.values())",
            "False",
        ),
        caught_by="names",
        seed=3,
        nodes=3,
        minutes=0.6,
        faults=("one-link",),
    ),
    defect(
        "leases-overtaken",
        "Addresses of a leaving daemon are free as soon as gossip tells of them, before their leases arrive.",
        Mutation(LocalState.merge, "subtract(change.gained, ...)", "change.gained"),
        caught_by="uniqueness durability node",
        seed=1,
        faults=("leave", "loss"),
    ),
    defect(
        "merge-believes-owner-of-old",
        "A statement of the present owner counts whatever its token: an old packet takes a change back.",
        Mutation(
            _wins, "new.statement > old.statement", "new.statement > old.statement or new.author == old.owner"
        ),
        caught_by="ownership convergence uniqueness",
        seed=17,
    ),
    defect(
        "merge-prefers-older",
        "Of two statements on an address the one with the lower token wins.",
        Mutation(_wins, "new.statement > old.statement", "new.statement < old.statement"),
        caught_by="ownership coverage convergence node",
        seed=1,
    ),
    defect(
        "name-kept-for-durable-only",
        "A sticky name keeps its address only if the allocation was durable.",
        Mutation(
            LocalState.release_allocations,
            "allocation.name and not (...)",
            "allocation.durable and not allocation.is_idle",
        ),
        caught_by="names",
        seed=3,
    ),
    defect(
        "own-lowest-given",
        "A daemon does not ask whether others have lower addresses of a sequential pool.",
        Mutation(SequentialSearches.is_lowest, "self._donors.donors_below(..., ...)", "False"),
        caught_by="sequential",
        seed=32,
    ),
    defect(
        "ownership-not-stored",
        "A change of ownership is told to others, and not stored.",
        Mutation(
            Rings.merge,
            "_write(ring, merged.removed, merged.added, ...)",
            "Persist((), _write(ring, merged.removed, merged.added, None).delete, Durability.HOST)",
        ),
        caught_by="ownership convergence durability fenced",
        seed=1,
    ),
    defect(
        "range-end-refused",
        "Off by one: what a peer says of the last address of a pool is ignored.",
        Mutation(Pools.covers, "stop <= ...", "stop < ..."),
        Mutation(
            Pools.clip, "self.whole(ring)", "[Range(one.start, one.stop - 1) for one in self.whole(ring)]"
        ),
        caught_by="convergence coverage",
        seed=1,
    ),
    defect(
        "refutation-forgotten",
        "A member that is said to be dead does not contradict.",
        Mutation(Members._apply_own_rumour, "rumour.refutation + 1", "rumour.refutation"),
        caught_by="convergence",
        seed=7,
    ),
    defect(
        "released-lease-kept-on-disk",
        "A released allocation stays on disk, and is back after the next restart.",
        Mutation(LocalState.release_allocations, "tuple(ended)", "()"),
        caught_by="durability liveness node",
        seed=3,
    ),
    defect(
        "repair-ignores-rings",
        "A daemon that serves does not learn who owns what by anti-entropy.",
        Mutation(AntiEntropy.receive, "message.runs", "() if self._manager.serving else message.runs"),
        caught_by="convergence",
        seed=10,
    ),
    defect(
        "repeat-answered-anew",
        "A key that has an address, and asks again with the same words, gets a second one.",
        Mutation(
            Allocator._attempt,
            "return self._repeats.respond(..., ..., ...)",
            "if not request.wants: return self._repeats.respond(..., ..., ...)",
        ),
        caught_by="idempotence",
        seed=4,
    ),
    defect(
        "allocation-not-stored",
        "A client gets its address, and the allocation is not stored.",
        Mutation(
            Allocator._attempt,
            "self._local.add_allocation(..., ...)",
            "replace(self._local.add_allocation(..., ...), put=())",
        ),
        caught_by="durability uniqueness local node",
        seed=1,
    ),
    defect(
        "reserved-for-anybody",
        "Reserved addresses are given to requests that do not name them.",
        Mutation(kept_out, "part.reserved", "()"),
        caught_by="policies",
        seed=1,
    ),
    defect(
        "restriction-ignored",
        "A pod that requests a restricted pool is served although the pool does not select it.",
        Mutation(_why_restricted, "pool.restricted", "False"),
        caught_by="policies",
        seed=1,
        tuned=((policies, "POLICIES_CHANCE", 1.0), (policies, "RESTRICTED_CHANCE", 1.0)),
    ),
    defect(
        "range-spans-no-pools",
        "A derived pool serves only ranges that lie entirely inside it.",
        Mutation(_implied_by_ranges, "pool.is_derived", "False"),
        caught_by="policies",
        seed=4,
        tuned=((policies, "POLICIES_CHANCE", 1.0), (policies, "DERIVED_CHANCE", 1.0)),
    ),
    defect(
        "routes-keep-lost-ranges",
        "A daemon keeps routing a range to the member that has transferred it.",
        Mutation(Routing._update_members, "lost.get(name, ())", "()"),
        caught_by="routes",
        seed=1,
        faults=(),
    ),
    defect(
        "gateway-not-claimed",
        "A daemon reserves a client's gateway only if it already owns that address.",
        Mutation(GatewayReservations._reserve, "not pool.per_node", "False"),
        caught_by="claim",
        seed=2,
        faults=(),
        tuned=((simulations.simulator.run, "GATEWAY_RUN_CHANCE", 1.0),),
    ),
    defect(
        "cooling-forgotten",
        "A restarted daemon allocates addresses at once that were cooling when it stopped.",
        Mutation(LocalState.restore, "self.start_cooldown(..., ..., ...)", "None"),
        caught_by="cooldown",
        seed=4,
    ),
    defect(
        "restored-lease-left-free",
        "A restarted daemon takes its allocated addresses for free ones.",
        Mutation(Pools.mark_used, "pool_space.space.remove(...)", "None"),
        caught_by="uniqueness node cooldown",
        seed=1,
    ),
    defect(
        "silent-donor-awaited",
        "A search waits for ever for a donor whose answer was lost.",
        Mutation(PeerRequests.ask, "now + self._timeout_s(message)", "float('inf')"),
        caught_by="liveness bounded convergence",
        seed=8,
    ),
    defect(
        "taken-back-is-lost",
        "Addresses taken for a request that then could not be served in full are never free again.",
        Mutation(Pools.put_back, "pool_space.space.add(...)", "None"),
        Mutation(Pools.put_back, "pool_space.space.resume_cooldown(..., ...)", "None"),
        caught_by="fenced work liveness bounded",
        seed=14,
    ),
    defect(
        "time-begins-half-over",
        "An allocation for a time ends when half of it is over.",
        Mutation(Expirations.begin, "now + ttl_s", "now + ttl_s / 2"),
        caught_by="terms idempotence uniqueness",
        seed=1,
    ),
    defect(
        "all-must-promise",
        "A change of pools waits for members that are away.",
        Mutation(Proposal.needs_all, "self._needs_survivors(rules)", "self.request.changes_pools"),
        caught_by="majority",
        seed=1,
        faults=("off",),
    ),
    defect(
        "uses-not-told",
        "A member that is asked to give addresses up does not say that they are in use.",
        Mutation(Acceptor.build_promise, "self._local.uses(...)", "()"),
        caught_by="pools",
        seed=1,
        faults=("pools",),
    ),
    defect(
        "missed-owners-ignored",
        "A member that catches up still owns the unused names and the addresses that decisions took from it.",
        Mutation(Acceptor.adopt, "RULES.missed_statements(config.statements)", "()"),
        caught_by="ownership",
        seed=8,
        faults=("pools", "partition", "crash"),
    ),
    defect(
        "restored-elector-votes",
        "A restarted elector votes before the others have confirmed its disk.",
        Mutation(RollbackWitness.restore, "now + self._settings.sync_wait_s", "-math.inf"),
        caught_by="configuration",
        seed=66,
        nodes=3,
        faults=("restore",),
    ),
    defect(
        "revert-unreported",
        "A daemon that was reverted with its memory does not report what it allocated before it noticed.",
        Mutation(RollbackWitness.end_outdated_identity, "counter >= since", "False"),
        caught_by="claim",
        seed=3,
        nodes=3,
        faults=(REVERT,),
    ),
    defect(
        "migration-ends-identity",
        "A daemon that was only live-migrated mistakes its own counter for that of a lost history.",
        Mutation(RollbackWitness._renew_inquiries, "self._counter", "self._initial_counter"),
        caught_by="claim",
        seed=1,
        nodes=3,
        faults=(REVERT,),
    ),
    defect(
        "restored-hosts-vouch",
        "Hosts that were restored together confirm each other, although they are a minority.",
        Mutation(RollbackWitness._reply, "not self._readiness.can_vouch", "False"),
        caught_by="claim",
        seed=1,
        scenario="records-restored-together",
        nodes=5,
    ),
    defect(
        "old-disk-trusted",
        "A daemon whose host has booted serves from its whole disk without a peer.",
        Mutation(BootCheck.restore, "self._stored.boot != self._boot", "False"),
        caught_by="uniqueness records",
        seed=1,
        nodes=3,
        faults=(OLD_DISK,),
    ),
    defect(
        "inherited-addresses-not-quarantined",
        "Heirs use the addresses of a removed node like any others.",
        Mutation(LocalState.quarantine, "needs_quarantine(self.pools, pool_slice)", "False"),
        caught_by="uniqueness records",
        seed=3,
        nodes=3,
        faults=(OLD_DISK,),
    ),
    defect(
        "refusal-before-catching-up",
        "A daemon denies a pool that another one has just created.",
        Mutation(CatchUp.handle, "request.wait_s <= 0", "True"),
        caught_by="progress",
        seed=1,
        faults=("new-pools",),
    ),
    defect(
        "preempted-proposer-never-pauses",
        "A proposer that loses its ballot immediately preempts the winner.",
        Mutation(Proposer._back_off_and_retry, "self._backoff.next_pause_s()", "0.001"),
        caught_by="progress",
        seed=6,  # has tiny pages of name records, and so the longer time limit
        faults=("far",),
    ),
    defect(
        "electors-never-shrink",
        "Members whose hosts will be gone soon stay electors.",
        Mutation(_choose, "responding <= leaving", "True"),
        caught_by="progress",
        seed=1,
        faults=("scale-down",),
    ),
    defect(
        "end-of-name-not-stored",
        "Electors only delete the record of a released name, so the one that was away brings it back.",
        Mutation(NameStore.add_tombstones, "self._rules.stores_ends()", "False"),
        NO_RECONCILIATION,
        caught_by="names",
        seed=21,
        nodes=3,
        faults=("away",),
    ),
    defect(
        "repeat-unanswered",
        "A repeated request gets no answer. Pauses of daemons must not hide that.",
        Mutation(Allocator._attempt, "self._repeats.respond(waiting, existing, now)", "[]"),
        caught_by="liveness",
        seed=1,
        minutes=0.6,
        faults=("pause",),
    ),
    defect(
        "pledge-hides-clients",
        "A daemon pledges a Service pool in which another client already has an address.",
        Mutation(ServiceGuard.pledge, "self._has_other_clients(pool)", "False"),
        caught_by="claim",
        seed=4,
        scenario="service-pledges",
    ),
    defect(
        "service-pool-unguarded",
        "A daemon serves another client from a pledged pool without marking it as shared.",
        Mutation(ServiceGuard.admit, "pool in self._open", "True"),
        caught_by="claim",
        seed=2,
        scenario="service-pledges",
    ),
    defect(
        "second-heir-forgets-origin",
        "The removal of an heir labels its inherited keys as the heir's own.",
        Mutation(orphaned_allocations, "as_inherited(allocation, record.origin)", "allocation"),
        caught_by="records",
        seed=1,
        scenario="records-heir-removed",
    ),
    defect(
        "heir-guesses-origin",
        "An heir that has missed several removals takes a key's node from its outdated ring.",
        Mutation(former_holders, "by_decision.get(taken.token.generation, removed)", "removed"),
        Mutation(orphaned_allocations, "len({peer.name for peer in removed}) > 1", "False"),
        caught_by="records",
        seed=1,
        scenario="records-heir-rolled-back",
        nodes=5,
    ),
    defect(
        "recalled-key-has-no-receipt",
        "A released key returns and is reported, although the electors could have proved its release.",
        Mutation(Recall._issue_receipts, "self._replica_set.issue_receipt(..., ...)", "None"),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-restored-reinstalled",
    ),
    defect(
        "returned-key-not-reported",
        "A key whose release no quorum can prove returns, and `check` is quiet.",
        Mutation(audit, "_unconfirmed_problems(local)", "()"),
        caught_by="records",
        seed=1,
        nodes=3,
        scenario="records-restored-reinstalled",
    ),
    defect(
        "idle-name-never-moves",
        "A daemon refuses to transfer an idle sticky name, although no other key has its address.",
        Mutation(grantable_allocation, "not allocation.is_idle", "True"),
        caught_by="records",
        seed=1,
        nodes=3,
        faults=("records",),
    ),
    defect(
        "poor-daemon-stays-poor",
        "A daemon that joined late refills only when it runs low, so it cannot fill its node on its own.",
        Mutation(Headroom.is_lacking, "self.applies_to(pool_slice)", "False"),
        caught_by="headroom",
        seed=1,
        scenario="grown-cluster",
        nodes=12,
    ),
)


def look_for(planted: Defect, seeds: Iterable[int], jobs: int = 1) -> Generator[Outcome]:
    """Run each seed with a defect, in separate processes. Yields each outcome as soon as it is ready."""
    plans = [planted.plan(seed) for seed in seeds]
    return run_all(plans, partial(run_with, name=planted.name), jobs)


def run_with(plan: Plan, name: str) -> Outcome:
    """Run a plan with a defect. The defect stays in this process."""
    _plant(name)
    return run(plan)


@cache
def _plant(name: str) -> None:
    assert not _plant.cache_info().currsize, "a process has one defect"
    (planted,) = [defect for defect in DEFECTS if defect.name == name]
    for change in planted.changes:
        change.apply()
    # Few seeds draw all that a defect needs, and any change of the program makes these miss it.
    for fault in FAULTS.keys() & set(planted.faults or ()):
        FAULTS[fault] = FAULTS[fault]._replace(chance=1.0)
    # These runs lack most of the faults that defects need.
    simulations.simulator.run.RECORD_RUN_CHANCE = simulations.simulator.run.OLD_DISK_RUN_CHANCE = 0.0
    if planted.caught_by <= {"keys", "names"}:
        simulations.simulator.run.STICKY_RUN_CHANCE = 1.0
    for module, constant, value in planted.tuned:
        assert hasattr(module, constant), constant
        setattr(module, constant, value)


def main() -> None:
    """Say which seeds find a defect, and how long a run takes."""
    parser = argparse.ArgumentParser(prog="python -m support.defects", description=main.__doc__)
    parser.add_argument("name", choices=["all", *(defect.name for defect in DEFECTS)])
    parser.add_argument("seeds", help="the first and the last, as in 1-100")
    chosen = parser.parse_args()
    first, last = map(int, chosen.seeds.split("-"))
    for planted in DEFECTS:
        if chosen.name in {"all", planted.name}:
            outcomes = list(look_for(planted, range(first, last + 1), cores()))
            found = " ".join(str(outcome.seed) for outcome in outcomes if planted.is_in(outcome))
            seconds = sum(outcome.wall_seconds for outcome in outcomes) / len(outcomes)
            print(  # noqa: T201 - a program
                f"{planted.name}: found by seeds {found or '(none)'}; {seconds:.1f} s a run", flush=True
            )


if __name__ == "__main__":
    main()
