"""
Serves cluster-wide keys, for which every daemon returns the same allocation.

A cluster-wide key is implemented as a name (see `state.sticky_names`). Each name hashes to a hidden *name
address*, and only the daemon that owns this address holds the key's allocation. While that owner is
unreachable, requests for the key are rejected, because the key may be in use there. Ordinary keys are local
to one daemon, so looking them up never involves another daemon.
"""

from __future__ import annotations

from collections import OrderedDict

from ring.address import Family
from ring.ring import Peer
from weaveipam.core.protocol.effects import Reply, Step
from weaveipam.core.protocol.keys import cluster_name
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.transfer import RefusalReason, SpaceRequest
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.requests.history import Ending
from weaveipam.core.protocol.values import Allocation, RingId
from weaveipam.core.protocol.wording import OTHER_KEY_ADVICE
from weaveipam.core.replication.name_claims import NameClaims
from weaveipam.core.requests.confirmation import Confirmation, Verdict
from weaveipam.core.requests.resolve import repeated, resolve, satisfies
from weaveipam.core.requests.shared_allocations import join
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.state.pools import Pools
from weaveipam.core.state.sticky_names import (
    is_provisional,
    name_address,
    requested_allocation,
    sticky_name_of,
)
from weaveipam.core.transfer.donor import Donor, refuse
from weaveipam.core.transfer.waiting_clients import WaitingClients

REMEMBERED_KEYS_MAX = 65_536
"""How many keys a daemon remembers after it has returned them from other members."""


class ClusterKeys:
    """Handles the messages between daemons that concern name addresses and cluster-wide keys."""

    def __init__(
        self,
        local: LocalState,
        waiting: WaitingClients,
        donor: Donor,
        confirmation: Confirmation,
        names: NameClaims,
    ) -> None:
        self._names = names
        self._local = local
        self._waiting = waiting
        self._donor = donor
        self._confirmation = confirmation
        self._returned: OrderedDict[tuple[str, str], None] = OrderedDict()
        """The network and key of the allocations that were returned from other members, oldest first."""

    def is_known(self, network: str, key: str) -> bool:
        """Returns whether this daemon has returned a key from another member, or stores its record."""
        place = RingId(network, Family.V6), name_address(cluster_name(key))
        return (network, key) in self._returned or self._local.names.get(place) is not None

    def _remember(self, allocation: Allocation) -> None:
        self._returned[allocation.network, allocation.key] = None
        self._returned.move_to_end((allocation.network, allocation.key))
        if len(self._returned) > REMEMBERED_KEYS_MAX:
            self._returned.popitem(last=False)

    def handle_request(self, header: Header, request: SpaceRequest, now: float) -> list[Step]:
        """
        Replies to a member that requests a name address.

        If the name belongs to a cluster-wide key that is allocated here, the reply contains that allocation,
        provided that the key may keep its addresses (see `Confirmation`). If another key has meanwhile been
        assigned one of them, the allocation is released instead, and the member later creates a new one.
        """
        allocation = requested_allocation(self._local, request)
        not_ready = refuse(header, request, RefusalReason.NOT_READY)
        if (allocation is None or is_provisional(allocation)) and self._is_allocating(request):
            return not_ready
        if allocation is None or not allocation.cluster_wide:
            return self._donor.handle_request(header, request, now)
        if not self._local.readiness.trusts_disk:
            return not_ready
        match self._confirmation.of(allocation):
            case Verdict.CONFIRMED:
                return self._reply_with_allocation(header, request, allocation, now)
            case Verdict.LOST:
                return [*self._local.release_allocations([allocation], now, Ending.CONFLICT), *not_ready]
            case _:
                self._confirmation.ask(now)
                return not_ready

    def _is_allocating(self, request: SpaceRequest) -> bool:
        """
        Returns whether a local client has obtained the name, and still waits for addresses or the electors.

        The name is not transferred in the meantime, because two daemons could otherwise take it from each
        other indefinitely.
        """
        (address,) = request.within
        names = (
            sticky_name_of(client.request)
            for client in self._waiting
            if client.request.network == request.ring.network
        )
        is_awaited = any(name and name_address(name) == address for name in names)
        return is_awaited and self._local.has_received(request.ring, address)

    def _reply_with_allocation(
        self, header: Header, request: SpaceRequest, allocation: Allocation, now: float
    ) -> list[Step]:
        """Replies with the allocation of a cluster-wide key, first making it durable if requested."""
        steps: list[Step] = []
        if request.durable:
            if not self._names.may_make_durable(allocation, now):
                return refuse(header, request, RefusalReason.NOT_READY)
            allocation, persist = self._local.renew_allocation(allocation, now, durable=True, ttl_s=None)
            if persist is not None:
                steps.append(persist)
        # The name stays here, so the reply is a refusal that carries the allocation.
        return [*steps, *refuse(header, request, RefusalReason.TAKEN, allocation)]

    def receive_from_holder(self, holder: Peer, number: int, allocation: Allocation) -> list[Step]:
        """
        Passes an allocation that `holder` has reported to the clients that were waiting for its reply.

        `number` identifies the request that this daemon sent to `holder`.
        """
        clients = self._waiting.of_response(holder, number)
        replies = join(self._local, self._waiting, clients, allocation)
        for client in clients:
            request = client.request
            has_key = (request.network, request.key) == (allocation.network, allocation.key)
            if request.cluster_wide and has_key:
                self._waiting.drop(client.request_id)
                self._remember(allocation)
                response = _response_for(request, allocation, holder, self._local.pools)
                replies.append(Reply(client.request_id, response))
        return replies


def _response_for(
    request: Allocate, allocation: Allocation, holder: Peer, pools: Pools
) -> Allocated | Refusal:
    """Returns the response for a cluster-wide key whose allocation is at the member `holder`."""
    if request.durable and not allocation.durable:
        detail = (
            f"key {allocation.key} is at {holder.name}, which did not make it durable. "
            "Repeat the request there, or upgrade that daemon."
        )
        return Refusal(Reason.NOT_READY, detail)
    queries = resolve(repeated(request, allocation), pools)
    if not request.wants or (not isinstance(queries, Refusal) and satisfies(allocation, queries)):
        return Allocated(allocation, node=holder)
    detail = f"key {allocation.key} has other addresses at {holder.name}. {OTHER_KEY_ADVICE}."
    return Refusal(Reason.CONFLICT, detail)
