"""
Finds duplicate and unallocated IPs among those that Kubernetes reports, for `weaveipam check --all`.

Pods and allocations are listed at different times, and pods keep starting and terminating in between. A
mismatch is therefore only a *suspect*. The audit reads each suspect again after a pause, and reports it only
if the mismatch persists.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import replace

from ring.address import format_address
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.pools import GetPools, PoolList
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.check.cluster import ReadAllocations
from weaveipam.daemon.kubernetes.check.address_comparison import AddressComparison, Suspect, is_duplicate
from weaveipam.daemon.kubernetes.check.address_users import Use, is_current, list_uses
from weaveipam.daemon.kubernetes.check.cluster_scan import api_failure_finding
from weaveipam.daemon.paging import yield_to_clients
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError, Client

DUPLICATE, UNALLOCATED = "duplicate-ip", "unallocated-ip"
SETTLE_S = 3.0
"""Seconds to wait before rechecking suspects, so that a kubelet or the controller can report a change."""
SUSPECTS_MAX = 100
"""The maximum number of suspects that one audit rechecks and reports. Duplicate IPs take priority."""
_CAUSE_FIRST = "If cni-not-first is reported too, fix that first."
_ADDRESSES_PER_TURN = 1000
"""The number of addresses that are compared before yielding to the daemon's other clients."""


class AddressAudit:
    """Runs address audits, one at a time because each audit holds every address in use in memory."""

    def __init__(self, client: Client, ask: Ask, settle_s: float = SETTLE_S) -> None:
        self._client = client
        self._ask = ask
        self._settle_s = settle_s
        self._running = asyncio.Lock()

    async def run(self, read: ReadAllocations) -> list[ClusterProblem]:
        """Runs an audit and returns its findings. An API server failure is returned as a finding too."""
        async with self._running:
            try:
                suspects = await self._find_suspects(read)
                if suspects:
                    await asyncio.sleep(self._settle_s)
                confirmed = [await self._confirm(suspect, read) for suspect in suspects]
            except (ApiError, ConfigError) as error:
                return [
                    api_failure_finding(
                        f"This daemon could not list the addresses of pods and Services: {error}"
                    )
                ]
        return list(_make_findings([suspect for suspect in confirmed if suspect is not None]))

    async def _find_suspects(self, read: ReadAllocations) -> list[Suspect]:
        """Compares the addresses in use with the allocations. Returns the mismatches, duplicates first."""
        pools = await self._ask(GetPools())
        if not isinstance(pools, PoolList):
            return []  # the daemon is not ready, which is reported separately
        comparison = AddressComparison(use.pool for use in pools.pools)
        async for use in list_uses(self._client):
            comparison.add_use(use)
        if comparison.is_empty:
            return []
        unreachable: set[str] = set()
        async for page in read(GetAllocations()):
            unreachable.update(member.peer.name for member in page.silent if not member.earlier)
            listings = [reply.response for reply in page.responses if isinstance(reply.response, Allocations)]
            for listing in listings:
                for allocation in listing.allocations:
                    comparison.add_allocation(allocation)
            await yield_to_clients()
        suspects = []
        for count, suspect in enumerate(comparison.suspects(), 1):
            # The allocations of an unreachable member are unknown, not missing.
            if suspect is not None and (
                is_duplicate(suspect.uses) or suspect.uses[0].node not in unreachable
            ):
                suspects.append(suspect)
            if count % _ADDRESSES_PER_TURN == 0:
                await yield_to_clients()
        return sorted(suspects, key=lambda suspect: not is_duplicate(suspect.uses))[:SUSPECTS_MAX]

    async def _confirm(self, suspect: Suspect, read: ReadAllocations) -> Suspect | None:
        """
        Rechecks a suspect, and returns its current state, or None if the mismatch has disappeared.

        The allocation is read before the pods, so that a pod that terminates in between is not reported as
        unallocated.
        """
        is_allocated, first = suspect.is_allocated, suspect.uses[0]
        if not is_allocated:
            query = GetAllocations(address=(first.family, first.address), network=suspect.network)
            async for page in read(query):
                is_free = (
                    isinstance(reply.response, Allocations) and not reply.response.allocations
                    for reply in page.responses
                )
                is_allocated = is_allocated or bool(page.silent) or not all(is_free)
        uses = tuple([use for use in suspect.uses if await is_current(self._client, use)])
        if is_duplicate(uses) or (uses and not is_allocated):
            return Suspect(suspect.network, uses, is_allocated)
        return None


def _make_findings(suspects: Sequence[Suspect]) -> Iterator[ClusterProblem]:
    """Yields one finding for each duplicate IP, and one for all unallocated addresses on each node."""
    unallocated: dict[str, dict[str, Use]] = {}
    for suspect in suspects:
        first = suspect.uses[0]
        address = format_address(first.family, first.address)
        if suspect.network != DEFAULT_NETWORK:
            address += f" in network {suspect.network}"
        if not is_duplicate(suspect.uses):
            unallocated.setdefault(first.node, {})[f"{address} of {first}"] = first
            continue
        cure = (
            _CAUSE_FIRST,
            (
                f"Run `weaveipam lookup {format_address(first.family, first.address)}` to see whose address "
                "it is, and recreate the other pods or Services."
            ),
        )
        cause = f"Kubernetes reports {address} for {listed([*map(str, suspect.uses)])}."
        nodes = tuple(sorted({use.node for use in suspect.uses} - {""}))
        yield _about(ClusterProblem(DUPLICATE, cause, steps=cure, nodes=nodes), suspect.uses)
    for node, uses in sorted(unallocated.items()):
        other_ipam = "If another IPAM has assigned the addresses, import them or exclude them from the pool."
        steps = (_CAUSE_FIRST, "Recreate these pods.", other_ipam)
        if not node:
            other_class = (
                "For a Service of another loadBalancerClass, follow the advice in its events instead."
            )
            steps = ("Recreate these Services.", other_ipam, other_class)
        cause = f"Addresses are in use but not allocated, so they can be assigned again: {listed([*uses])}."
        finding = ClusterProblem(UNALLOCATED, cause, steps=steps, nodes=(node,) if node else ())
        yield _about(finding, [*uses.values()])


def _about(finding: ClusterProblem, uses: Sequence[Use]) -> ClusterProblem:
    return replace(
        finding,
        services=tuple(use.name for use in uses if use.is_service),
        pods=tuple(use.name for use in uses if not use.is_service),
        addresses=tuple(dict.fromkeys(format_address(use.family, use.address) for use in uses)),
    )
