"""
Compares the pods that the API server has for this node with the allocations of this node.

This finds allocations whose pods were deleted, and pods that use an address without an allocation.  The pods
in memory may be outdated, so each finding is compared with a new list from the API server.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

from cni.traces import attachment_of
from ring.address import Family, parse_address
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Lookup, LookupResult
from weaveipam.core.protocol.requests.conflicts import UnallocatedPod
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Allocation, PoolRange
from weaveipam.daemon.kubernetes.pod_cache import MIRRORED, Pod, PodCache
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError

Address = tuple[Family, int]

ENDED = ("Succeeded", "Failed")
"""Phases of pods whose containers have ended. Their addresses are released, but stay in their status."""


class PodObjects:
    """The pods of this node at the API server."""

    def __init__(self, directory: PodCache, ask: Ask, report: Callable[[Report], None]) -> None:
        self._directory = directory
        self._ask = ask
        self._report = report
        self._before: frozenset[UnallocatedPod] = frozenset()
        """The pods that the last check found, not compared with a new list."""
        self._certain: frozenset[UnallocatedPod] = frozenset()
        """The pods that were found twice, and compared with a new list."""

    def without_pod(self, allocations: Iterable[Allocation]) -> list[Allocation]:
        """The allocations of pods that are not in memory."""
        return _without(allocations, self._directory.pods())

    async def still_without_pod(self, allocations: Iterable[Allocation]) -> list[Allocation]:
        """As `without_pod`, but by a new list from the API server. Empty if it does not answer."""
        return _without(allocations, await self._list())

    async def unallocated(self, allocations: Iterable[Allocation]) -> tuple[UnallocatedPod, ...]:
        """
        The pods that use an address of a pool which is not allocated to them, sorted.

        A pod must be so in two calls in a row, because the API server learns of changes later than the node.
        """
        allocated = _by_address(allocations)
        found = await self._unallocated(self._directory.pods(), allocated)
        twice, self._before = found & self._before, found
        if twice - self._certain:
            twice &= self._certain | await self._unallocated(await self._list(), allocated)
        for pod, address, holder in sorted(twice - self._certain):
            detail = (
                f"this address is allocated to {holder or 'nobody'}, so another pod can have it too. Delete "
                "the pod: it gets another address when it is created again"
            )
            self._report(Report.warning("pod-unallocated", pod=pod, address=address, detail=detail))
        self._certain = twice
        return tuple(sorted(twice))

    async def _unallocated(
        self, pods: Iterable[Pod], allocated: Mapping[Address, Sequence[Allocation]]
    ) -> frozenset[UnallocatedPod]:
        found = set()
        for pod in pods:
            if pod.host_network or pod.phase in ENDED or pod.deleted_at:
                continue
            for text in pod.addresses:
                address = parse_address(text)
                holders = allocated.get(address, ())
                if any(_is_of(holder, pod) for holder in holders):
                    continue
                # In another network, the same address may belong to an unrelated VLAN.
                allocation = next((each for each in holders if each.network == DEFAULT_NETWORK), None)
                if allocation is None and isinstance(await self._ask(Lookup(address=address)), LookupResult):
                    found.add(UnallocatedPod(f"{pod.namespace}/{pod.name}", text))
                elif allocation is not None and _is_of(allocation, pod) is False:
                    found.add(UnallocatedPod(f"{pod.namespace}/{pod.name}", text, allocation.key))
        if any(not each.holder for each in found):
            parts = await self._ranges()
            found = {each for each in found if each.holder or not _is_reserved(each.address, parts)}
        return frozenset(found)

    async def _ranges(self) -> list[PoolRange]:
        """The ranges of all pools."""
        response = await self._ask(GetPools())
        pools = [use.pool for use in response.pools] if isinstance(response, PoolList) else []
        return [part for pool in pools if pool.network == DEFAULT_NETWORK for part in pool.ranges]

    async def _list(self) -> tuple[Pod, ...]:
        """A new list. It is empty if the API server does not answer; the next check tries again."""
        try:
            return await self._directory.list_pods()
        except (ApiError, ConfigError):
            return ()


def _without(allocations: Iterable[Allocation], pods: Sequence[Pod]) -> list[Allocation]:
    """
    The allocations of containers whose pods are not in the list.

    A node has at least the pod of this daemon. So an empty list says nothing.
    """
    if not pods:
        return []
    uids = {uid for pod in pods for uid in (pod.uid, pod.annotations.get(MIRRORED))}
    names = {(pod.namespace, pod.name) for pod in pods}
    found = []
    for allocation in allocations:
        if attachment_of(allocation.key) is None:
            continue
        labels = dict(allocation.labels)
        uid, name = labels.get("uid"), (labels.get("namespace", ""), labels.get("pod", ""))
        # Imported allocations have no UID.
        if uid not in uids if uid else all(name) and name not in names:
            found.append(allocation)
    return found


def _is_reserved(text: str, parts: Iterable[PoolRange]) -> bool:
    """
    Whether other pods get an address only if they ask for it.

    So an import protects the pods of nodes on which it has not run yet.
    """
    family, address = parse_address(text)
    return any(
        part.family is family
        and part.gateway != address
        and any(address in addresses for addresses in part.reserved)
        for part in parts
    )


def _is_of(allocation: Allocation, pod: Pod) -> bool | None:
    """Whether a pod got an allocation. None: it does not say for which pod it is, or has several."""
    labels = {} if allocation.shared else dict(allocation.labels)
    if uid := labels.get("uid"):
        return pod.has_uid(uid)
    name = labels.get("pod")
    return None if name is None else (labels.get("namespace"), name) == (pod.namespace, pod.name)


def _by_address(allocations: Iterable[Allocation]) -> dict[Address, list[Allocation]]:
    """The allocations that containers use, by each single address; at most one for each network."""
    found: dict[Address, list[Allocation]] = {}
    for allocation in allocations:
        if not allocation.waits:
            for assigned in allocation.given:
                found.setdefault((assigned.family, assigned.range.start), []).append(allocation)
    return found
