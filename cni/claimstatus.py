"""
Writes allocated addresses into the status of IPAMClaims, in the background so that no pod waits.

An IPAMClaim is the custom resource through which a virtual machine keeps its addresses (see `cni.claims`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from cni.codes import CniError, Code
from ring.address import Family, format_address, parse_address
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keys import claim_of_name
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.values import Allocation
from weaveipam.errors import ConfigError
from weaveipam.kube.client import IPAM_CLAIMS, ApiError, Client, Object
from weaveipam.kube.informer import Key
from weaveipam.kube.objects import Condition, with_conditions, write_status
from weaveipam.system.clock import Backoff
from weaveipam.system.tasks import start_job

RETRY_INITIAL_S, RETRY_MAX_S = 1.0, 60.0
"""The initial and the maximum delay before a failed status write is retried, in seconds."""
ATTEMPTS_MAX = 15
"""The maximum number of attempts, which take about ten minutes. KubeVirt may create a claim after its pod."""
REASONS = {
    Code.EXHAUSTED: "SubnetExhausted",
    Code.IN_USE: "IPAddressConflict",
    Code.CONFLICT: "IPAddressConflict",
}
"""The condition's reason for each error that leaves a claim without addresses, named as in OVN-Kubernetes."""


class ClaimStatus(NamedTuple):
    """The outcome of an ADD, to be written into a claim's status."""

    pod: str
    """The name of the pod, without its namespace."""
    addresses: tuple[str, ...] = ()
    """The addresses, each with its subnet's prefix length. Empty if the ADD failed."""
    condition: Condition = Condition(
        "IPsAllocated", is_true=True, reason="SuccessfulAllocation", message="the pod has these addresses"
    )


class ClaimStatuses:
    """Reads and writes the status of the claims that this node's pods use. It needs a running event loop."""

    def __init__(self, client: Client, ask: Ask, report: Callable[[Report], None]) -> None:
        self._client = client
        self._ask = ask
        self._report = report
        self._tasks: dict[Key, asyncio.Task[None]] = {}
        """The status write in progress for each claim."""

    async def read_addresses(self, claim: Key, timeout_s: float) -> tuple[tuple[Family, int], ...]:
        """Returns the addresses in a claim's status. Empty if it has none or cannot be read in time."""
        try:
            async with asyncio.timeout(max(0.0, timeout_s)):
                item = await self._client.get(IPAM_CLAIMS, claim[1], claim[0])
            texts = (item.get("status") or {}).get("ips") or ()
            return tuple(parse_address(text.partition("/")[0]) for text in texts)
        except (TimeoutError, ApiError, ConfigError, ValueError):  # other clients can write the status too
            return ()

    def record_success(self, claim: Key, pod: str, allocation: Allocation) -> None:
        """Starts to record in a claim's status that a pod has received its addresses."""
        self._start_write(claim, ClaimStatus(pod, _addresses(allocation)))

    def record_failure(self, claim: Key, pod: str, error: CniError) -> None:
        """Starts to record in a claim's status that an ADD has failed, if an operator needs to act."""
        reason = REASONS.get(error.code)
        if reason and claim not in self._tasks:
            condition = Condition("IPsAllocated", is_true=False, reason=reason, message=error.message)
            self._start_write(claim, ClaimStatus(pod, (), condition))

    async def resume(self) -> None:
        """Starts to write the statuses that a previous process of this daemon may have left unwritten."""
        response = await self._ask(GetAllocations())
        if not isinstance(response, Allocations):
            return
        for allocation in response.allocations:
            claim = claim_of_name(allocation.name)
            # `is_idle` means that the addresses are only reserved for the claim, and no pod uses them.
            if claim is not None and not allocation.is_idle and claim not in self._tasks:
                pod = dict(allocation.labels).get("pod", "")
                self._start_write(claim, ClaimStatus(pod, _addresses(allocation)), resumes=True)

    def close(self) -> None:
        """Cancels all status writes in progress."""
        for task in self._tasks.values():
            task.cancel()

    def _start_write(self, claim: Key, outcome: ClaimStatus, *, resumes: bool = False) -> None:
        """
        Starts a status write in the background, and cancels any earlier write for the same claim.

        `resumes` is true if the write repeats one that a previous process may have completed.
        """
        if earlier := self._tasks.pop(claim, None):
            earlier.cancel()
        task = start_job("claim status", self._write(claim, outcome, resumes=resumes))
        self._tasks[claim] = task
        task.add_done_callback(lambda _: self._tasks.get(claim) is task and self._tasks.pop(claim))

    async def _write(self, claim: Key, outcome: ClaimStatus, *, resumes: bool) -> None:
        """Writes a claim's status, and logs a warning if all `ATTEMPTS_MAX` fail."""
        namespace, name = claim
        backoff = Backoff(RETRY_INITIAL_S, RETRY_MAX_S)
        problem = ""
        for _ in range(ATTEMPTS_MAX):
            try:
                item = await self._client.get(IPAM_CLAIMS, name, namespace)
                written = (item.get("status") or {}).get("ips")
                # Leave existing addresses alone in two cases. After a failed ADD, another pod may be using
                # them. After a restart, they may already be correct, and a pod on another node may have taken
                # them over since.
                if written and (not outcome.addresses or (resumes and written == list(outcome.addresses))):
                    return
                await write_status(self._client, IPAM_CLAIMS, item, _status(item, outcome))
            except (ApiError, ConfigError) as error:
                problem = str(error)
            else:
                return
            await asyncio.sleep(backoff.next_s())
        detail = f"{problem}. The pod keeps its addresses, but the claim does not show them"
        self._report(Report.warning("claim-unwritten", claim=f"{namespace}/{name}", detail=detail))


def _addresses(allocation: Allocation) -> tuple[str, ...]:
    return tuple(
        f"{format_address(assigned.family, assigned.range.start)}/{assigned.prefix_length}"
        for assigned in allocation.client_addresses
    )


def _status(item: Object, outcome: ClaimStatus) -> Mapping[str, Any]:
    """Returns a claim's status, updated with the outcome of an ADD."""
    return {
        **(item.get("status") or {}),
        "ips": list(outcome.addresses),
        "ownerPod": {"name": outcome.pod},
        "conditions": with_conditions(item, outcome.condition),
    }
