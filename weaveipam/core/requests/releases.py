"""
Releases allocations, either at a client's request or when their TTL expires.

Releasing a container with a sticky name leaves the name *idle*: its addresses stay allocated to an internal
key for the next container. Releasing that key deletes the name (see `name_releases.py`).
"""

from __future__ import annotations

from ring.address import Range
from weaveipam.core.protocol.effects import Reply, Report, Step
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Collect, Release, Released
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.replication.recall import Recall
from weaveipam.core.requests import shared_allocations
from weaveipam.core.requests.confirmation import Confirmation
from weaveipam.core.requests.explain import format_allocation
from weaveipam.core.requests.replies import Replies
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.name_store import Place
from weaveipam.core.state.sticky_names import released_name_place
from weaveipam.core.transfer.waiting_clients import WaitingClients


class Releases:
    """Releases the allocations of one node."""

    def __init__(
        self,
        local: LocalState,
        waiting: WaitingClients,
        replies: Replies,
        names: NameClaims,
        recall: Recall,
        confirmation: Confirmation,
    ) -> None:
        self._local = local
        self._waiting = waiting
        self._replies = replies
        self._names = names
        self._recall = recall
        self._confirmation = confirmation

    def release(self, request_id: int, request: Release, now: float) -> list[Step]:
        """Releases the allocation of a key or of an address, and rejects the key's waiting requests."""
        steps: list[Step] = []
        if request.key is not None:
            for waiting in self._waiting.of_key(request.network, request.key):
                refusal = Refusal(Reason.CONFLICT, "the key was released while the request was waiting")
                steps += self._replies.refuse(waiting, refusal)
        if (why := self._recall.delay_release(request, self._confirmation.has_no_copy)) is not None:
            return [*steps, Reply(request_id, Refusal(Reason.NOT_READY, why))]
        existing = None
        if request.key is not None:
            existing = self._local.allocations.get(request.network, request.key)
            if existing is not None:
                detached = shared_allocations.detach(self._local.allocations, existing, [request.key])
                if detached is not None:  # other containers still share the allocation
                    return [*steps, detached, Reply(request_id, Released(()))]
        elif request.address is not None:
            family, address = request.address
            ring = RingId(request.network, family)
            existing = self._local.allocations.at(ring, address)
            other_node = self._why_elsewhere(ring, address) if existing is None else ""
            if other_node:
                detail = f"{other_node}. If it is no longer used, release it there."
                return [Reply(request_id, Refusal(Reason.NOT_OWNER, detail))]
        released = () if existing is None else (existing,)
        name = released_name_place(request, released)
        if name is not None and existing is None and self._is_moving(name):
            detail = f"{request.key} is being transferred between two daemons. Try again."
            return [*steps, Reply(request_id, Refusal(Reason.NOT_READY, detail))]
        return [*steps, *self._release(request_id, released, now, Ending.RELEASED, name)]

    def _is_moving(self, name: Place) -> bool:
        """Returns whether a name is in transit to or from this daemon, and so cannot be released."""
        local = self._local
        is_awaited = local.rings.owns(*name) and not local.has_received(*name)
        return is_awaited or any(
            allocation.name and allocation.name_place == name for allocation in local.grants.allocations()
        )

    def _why_elsewhere(self, ring: RingId, address: int) -> str:
        """Describes which other node uses or owns an address. Returns "" if no other node does."""
        for lent in self._local.loans.meeting(ring, Range(address, address + 1)):
            return f"key {lent.loan.key} has this address at {lent.holder.name}"
        run = self._local.rings[ring].at(address)
        return "" if run is None or run.owner == self._local.me else f"{run.owner.name} owns this address"

    def collect(self, request_id: int, request: Collect, now: float) -> list[Step]:
        """
        Garbage-collects the keys that start with the request's prefix, except those that it lists in `keep`.

        If the request specifies a boot ID, only allocations from before the host's last reboot are released.
        Idle sticky names are not affected.
        """
        if request.boot:
            unused, steps = self._local.allocations.find_from_earlier_boots(request)
        else:
            unused, steps = shared_allocations.collect(self._local.allocations, request)
        ending = Ending.REBOOTED if request.boot else Ending.COLLECTED
        return [*steps, *self._release(request_id, unused, now, ending)]

    def _release(
        self,
        request_id: int,
        allocations: tuple[Allocation, ...],
        now: float,
        ending: Ending,
        name: Place | None = None,
    ) -> list[Step]:
        steps = self._local.release_allocations(allocations, now, ending)
        steps.append(Reply(request_id, Released(allocations)))
        if name is not None:
            steps += self._names.release(name, was_here=bool(allocations))
        return steps

    @property
    def wake_at(self) -> float:
        """When the next TTL expires, in seconds on the monotonic clock."""
        return self._local.allocations.expirations.wake_at

    def wake(self, now: float) -> list[Step]:
        """Releases expired allocations, and idle sticky names whose addresses another node now owns."""
        expired = self._local.allocations.take_expired(now)
        lost = self._local.foreign.idle_names()
        if not expired and not lost:
            return []
        steps = self._local.release_allocations((*expired, *lost), now, Ending.EXPIRED)
        for allocation in expired:
            key, network, text = allocation.key, allocation.network, format_allocation(allocation)
            steps.append(Report.info("lease-expired", key=key, network=network, addresses=text))
        return steps
