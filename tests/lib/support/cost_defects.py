"""
For each test of cost, a defect that keeps all results but needs more work, and that the test must find.

As a pytest plugin, the module plants the defect of the test that the environment variable `VARIABLE` names.
"""

from __future__ import annotations

import os

from ring.ring import Ring
from ring.space import Space
from support.mutation import Mutation
from weaveipam.config.pools import parse_pools
from weaveipam.controller.free_list import FreeList
from weaveipam.controller.pools.reservations import overlaps
from weaveipam.core.gossip.member_digest import MemberDigest
from weaveipam.core.node.packets import Packets
from weaveipam.core.requests import resolve
from weaveipam.core.state import audit
from weaveipam.core.state.allocation_table import AllocationTable
from weaveipam.core.state.pools import Pools
from weaveipam.core.state.rings import RingTable
from weaveipam.core.transfer.defragment import Defragmenter
from weaveipam.daemon.transport.advertise import AdvertisedEndpoint
from weaveipam.kube.informer import Informer
from weaveipam.routing.check import diagnosis
from weaveipam.routing.kernel.routes import encode_route
from weaveipam.routing.pods.plan import Plan

VARIABLE = "PLANTED_COST_DEFECT"

_ALL = "Range(0, 1 << 128)"
_ALL_HOLDERS = Mutation(FreeList.release, "self._holders if self._unaligned_count else ()", "self._holders")
_ALL_AREAS = Mutation(
    Pools.areas_in,
    "(...).within(addresses)",
    f"((area, both) for area, part in (...).within({_ALL}) if (both := part.meet(addresses)))",
)

DEFECTS = {
    "config/test_cost.py::test_the_cost_grows_with_the_ranges[read many]": Mutation(
        parse_pools,
        "clashes(tuple(pools.values()))",
        "[it for a in pools for b in pools if a < b for it in clashes((pools[a], pools[b]))]",
    ),
    "controller/machine_claims/test_pools.py::test_the_cost_of_a_claim_does_not_grow": _ALL_HOLDERS,
    "controller/pools/test_reservations.py::test_the_cost_grows_with_the_number": Mutation(
        overlaps, "other[2].stop > addresses.start", "True"
    ),
    "controller/test_free_list.py::test_the_cost_does_not_grow": _ALL_HOLDERS,
    "core/gossip/test_member_digest.py::test_the_cost_of_a_part_depends_on_its_members": Mutation(
        MemberDigest._members_in,
        "self._names[low:high]",
        "[[name for at, names in enumerate(self._names) for name in names if low <= at < high]]",
    ),
    "core/gossip/test_reconcile.py::test_a_fine_digest_is_answered_quickly": Mutation(
        RingTable.count,
        "self.ring.rank(high) - self.ring.rank(low)",
        "len([run for run in self.ring if low <= run.start < high])",
    ),
    "core/node/test_cost.py::test_the_cost_of_a_pool_is_linear": _ALL_AREAS,
    "core/node/test_cost.py::test_the_cost_of_a_check_is_linear": Mutation(
        audit._check_counters,
        "local.allocations.allocated_ranges_in(pool_slice.ring, assignable_range)",
        f"filter(assignable_range.meet, local.allocations.allocated_ranges_in(pool_slice.ring, {_ALL}))",
    ),
    "core/node/test_cost.py::test_deleting_a_pool_does_not_search_other_allocations": Mutation(
        AllocationTable.uses, "self.within(span.ring, addresses)", f"self.within(span.ring, {_ALL})"
    ),
    "core/node/test_cost.py::test_deleting_a_pool_does_not_search_its_cooldowns": Mutation(
        Space.cooling_within,
        "self._cooling_in(span)",
        "[it for it in self._cooling.values() if it.addresses.meet(span)]",
    ),
    "core/node/test_cost.py::test_the_cost_of_an_idle_cluster_is_linear": Mutation(
        Defragmenter._queue_all,
        "(...).ranges_of(local.me)",
        "[it for it in (...).ranges_of(local.me) if sum(it == r.range for r in local.rings[ring])]",
    ),
    "core/node/test_cost.py::test_the_cost_of_an_allocation_is_constant": Mutation(
        resolve._resolve_cached, "cached(..., ..., compute)", "compute()"
    ),
    "core/node/test_packets.py::test_a_proposal_is_encoded_once_for_all_members": Mutation(
        Packets._encode, "type(message) not in {Prepare, Accept, NameRequest}", "True"
    ),
    "daemon/transport/test_advertise.py::test_a_look_does_not_read_all_interfaces_for_each_pod": Mutation(
        AdvertisedEndpoint._best_candidate, "pod_network is None", "True"
    ),
    "kube/test_informer.py::test_the_cost_of_a_change_does_not_grow": Mutation(
        Informer.take, "key in self.objects", "[known for known in self.objects if known == key]"
    ),
    "ring/test_ring.py::test_learning_a_large_ring_costs_little_more_than_making_it": Mutation(
        Ring.overlaid, "len(runs) > self._chunk_runs_max", "False"
    ),
    "ring/test_space.py::test_the_cost_of_cutting_a_cooling_range_does_not_grow": Mutation(
        Space._take_cooling,
        "self._cooling_in(span)",
        "[it for it in self._cooling.values() if it.addresses.meet(span)]",
    ),
    "routing/check/test_diagnosis.py::test_a_finding_costs_no_more_in_a_large_cluster": Mutation(
        diagnosis._client_packets,
        "facts.announced.items()",
        "{*(it for it in facts.announced.items() for _ in facts.nodes)}",
    ),
    "routing/pods/test_following.py::test_cost_follows_the_change": Mutation(
        Plan.update, "self._outdated_blocks(root, piece)", "[root]"
    ),
    "routing/pods/test_plan.py::test_a_plan_costs_as_the_ring": Mutation(
        Plan.__init__,
        "sum(map(len, self._cells.values()))",
        "len([a for routes in self._cells.values() for a in routes for b in before or [a] if a is b])",
    ),
    "routing/pods/test_route_table.py::test_a_route_is_cheap_to_set": Mutation(
        encode_route, "prefix.network_address", "type(prefix)(str(prefix)).network_address"
    ),
}
"""The defect of each test, by the test's path below `tests`."""


def pytest_sessionstart() -> None:
    """Plants the defect."""
    DEFECTS[os.environ[VARIABLE]].apply()
