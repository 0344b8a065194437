"""
Compares this node's allocations with the Pod objects that the API server lists for the node.

The comparison finds two kinds of mismatch:

- An *orphan* is an allocation whose pod has been deleted, so its addresses may have leaked.
- An *unallocated pod* uses an address that is not allocated to it, so another pod could get that address too.

The cached pods may be outdated, so a mismatch is confirmed against a fresh list from the API server.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence

from cni.traces import attachment_of
from ring.address import Family, parse_address
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask, Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations, Lookup, LookupResult
from weaveipam.core.protocol.requests.conflicts import UnallocatedPod
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, PoolRange
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.kubernetes.pods import MIRROR_ANNOTATION, Pod
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError

Address = tuple[Family, int]


class PodObjects:
    """Checks this node's allocations against its Pod objects."""

    def __init__(self, pod_cache: PodCache, ask: Ask, report: Callable[[Report], None]) -> None:
        self._pod_cache = pod_cache
        self._ask = ask
        self._report = report
        self._suspected: frozenset[UnallocatedPod] = frozenset()
        """The unallocated pods that the last check found in the cache, without confirmation."""
        self._confirmed: dict[UnallocatedPod, str] = {}
        """
        The unallocated pods that two consecutive checks found, and that a fresh list confirmed.

        Each has the last known holder of its address, which may be on another node.
        """

    def find_orphans(self, allocations: Iterable[Allocation]) -> list[Allocation]:
        """Returns the allocations whose pods are not in the cache."""
        return _find_orphans(allocations, self._pod_cache.pods())

    async def confirm_orphans(self, allocations: Iterable[Allocation]) -> list[Allocation]:
        """Returns the allocations whose pods are not in a fresh list. Empty if the API server fails."""
        return _find_orphans(allocations, await self._list_pods())

    async def unallocated(self, allocations: Iterable[Allocation]) -> tuple[UnallocatedPod, ...]:
        """
        Returns the pods that use a pool address that is not allocated to them, sorted, and logs new ones.

        A pod is returned only if two consecutive calls find it, because the API server learns of changes
        later than the node does.
        """
        allocated = _by_address(allocations)
        suspects = await self._find_unallocated(self._pod_cache.pods(), allocated)
        repeated, self._suspected = suspects & self._suspected, suspects
        if repeated - self._confirmed.keys():
            repeated &= self._confirmed.keys() | await self._find_unallocated(
                await self._list_pods(), allocated
            )
        found = await asyncio.gather(*map(self._find_remote_holder, sorted(repeated)))
        for suspect, (pod, address, holder) in zip(sorted(repeated), found, strict=True):
            if suspect in self._confirmed:
                continue
            detail = (
                f"this address is allocated to {holder or 'nobody'}, so another pod can have it too. Run "
                "weaveipam check to see the cause and the fix"
            )
            self._report(Report.warning("pod-unallocated", pod=pod, address=address, detail=detail))
        self._confirmed = {
            suspect: each.holder for suspect, each in zip(sorted(repeated), found, strict=True)
        }
        return tuple(found)

    async def _find_remote_holder(self, suspect: UnallocatedPod) -> UnallocatedPod:
        """Adds the holder to a suspect, if the owner of its address has allocated that to another pod."""
        if suspect.holder:
            return suspect
        query = GetAllocations(address=parse_address(suspect.address), network=DEFAULT_NETWORK)
        replies = await self._ask(AskMembers(query))
        for reply in replies.responses if isinstance(replies, MemberResponses) else ():
            for allocation in reply.response.allocations if isinstance(reply.response, Allocations) else ():
                if not allocation.is_idle and _pod_of(allocation) not in {"", suspect.pod}:
                    return suspect._replace(holder=f"{_pod_of(allocation)} on {reply.peer.name}")
        if _is_complete(replies):
            return suspect
        return suspect._replace(holder=self._confirmed.get(suspect, ""))  # the holder's node may be silent

    async def _find_unallocated(
        self, pods: Iterable[Pod], allocated: Mapping[Address, Sequence[Allocation]]
    ) -> frozenset[UnallocatedPod]:
        suspects = set()
        for pod in pods:
            if pod.host_network or not pod.has_current_addresses:
                continue
            for text in pod.addresses:
                address = parse_address(text)
                holders = allocated.get(address, ())
                if any(_belongs_to(holder, pod) for holder in holders):
                    continue
                # In another network, the same address may belong to an unrelated VLAN.
                allocation = next((holder for holder in holders if holder.network == DEFAULT_NETWORK), None)
                suspect = UnallocatedPod(f"{pod.namespace}/{pod.name}", text)
                if allocation is None and await self._is_in_pool(suspect):
                    suspects.add(suspect)
                elif allocation is not None and _belongs_to(allocation, pod) is False:
                    suspects.add(suspect._replace(holder=_pod_of(allocation) or allocation.key))
        if any(not suspect.holder for suspect in suspects):
            parts = await self._pool_ranges()
            suspects = {
                suspect for suspect in suspects if suspect.holder or not _is_reserved(suspect.address, parts)
            }
        return frozenset(suspects)

    async def _is_in_pool(self, suspect: UnallocatedPod) -> bool:
        """Returns whether a suspect's address is in a pool. If the node is busy, the last result stays."""
        response = await self._ask(Lookup(address=parse_address(suspect.address)))
        if isinstance(response, Refusal) and response.reason is not Reason.NOT_FOUND:
            return suspect in self._suspected
        return isinstance(response, LookupResult)

    async def _pool_ranges(self) -> list[PoolRange]:
        """Returns the ranges of all pools in the default network."""
        response = await self._ask(GetPools())
        pools = [use.pool for use in response.pools] if isinstance(response, PoolList) else []
        return [part for pool in pools if pool.network == DEFAULT_NETWORK for part in pool.ranges]

    async def _list_pods(self) -> tuple[Pod, ...]:
        """Returns a fresh list of the node's pods. Empty after an API error; the next check retries."""
        try:
            return await self._pod_cache.list_pods()
        except (ApiError, ConfigError):
            return ()


def _find_orphans(allocations: Iterable[Allocation], pods: Sequence[Pod]) -> list[Allocation]:
    """
    Returns the CNI allocations whose pods are not among `pods`.

    A node always has at least this daemon's pod, so an empty list means that the pods are unknown, and gives
    an empty result.
    """
    if not pods:
        return []
    uids = {uid for pod in pods for uid in (pod.uid, pod.annotations.get(MIRROR_ANNOTATION))}
    names = {(pod.namespace, pod.name) for pod in pods}
    orphans = []
    for allocation in allocations:
        if attachment_of(allocation.key) is None:
            continue
        labels = dict(allocation.labels)
        uid, name = labels.get("uid"), (labels.get("namespace", ""), labels.get("pod", ""))
        # Imported allocations have no UID, so they are matched by name.
        is_orphan = (uid not in uids) if uid else (all(name) and name not in names)
        if is_orphan:
            orphans.append(allocation)
    return orphans


def _pod_of(allocation: Allocation) -> str:
    """Returns the pod that has an allocation as `NAMESPACE/NAME`, or "" if there is no single one."""
    labels = {} if allocation.shared else dict(allocation.labels)
    return f"{labels.get('namespace', '')}/{labels['pod']}" if "pod" in labels else ""


def _is_complete(replies: Response) -> bool:
    """Returns whether all members have responded to a query for allocations."""
    if not isinstance(replies, MemberResponses) or replies.silent:
        return False
    return all(isinstance(reply.response, Allocations) for reply in replies.responses)


def _is_reserved(text: str, parts: Iterable[PoolRange]) -> bool:
    """
    Returns whether an address is reserved, so that other pods get it only if they request it.

    `weaveipam import` reserves addresses to protect the pods on nodes where it has not run yet.
    """
    family, address = parse_address(text)
    return any(
        part.family is family
        and part.gateway != address
        and any(address in addresses for addresses in part.reserved)
        for part in parts
    )


def _belongs_to(allocation: Allocation, pod: Pod) -> bool | None:
    """Returns whether an allocation belongs to a pod, or None if it names no pod or is shared by several."""
    labels = {} if allocation.shared else dict(allocation.labels)
    if uid := labels.get("uid"):
        return pod.has_uid(uid)
    name = labels.get("pod")
    return None if name is None else (labels.get("namespace"), name) == (pod.namespace, pod.name)


def _by_address(allocations: Iterable[Allocation]) -> dict[Address, list[Allocation]]:
    """Returns the allocations that containers currently use, by address. Each network has at most one."""
    by_address: dict[Address, list[Allocation]] = {}
    for allocation in allocations:
        if not allocation.is_idle:
            for assigned in allocation.client_addresses:
                by_address.setdefault((assigned.family, assigned.range.start), []).append(allocation)
    return by_address
