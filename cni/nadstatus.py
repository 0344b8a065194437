"""
Explains why an ADD for a secondary interface failed, using the state of its NetworkAttachmentDefinition.

The daemon knows only that no pool contains an address. The controller knows whether it is about to create a
pool for the NetworkAttachmentDefinition (NAD), or why it cannot, and publishes this in a ConfigMap. Only
rejected calls read the ConfigMap.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence
from enum import Enum, auto

from cni.add_request import AddRequest
from cni.codes import Blame, CniError, Code
from cni.nad import summarize_ipam
from ring.address import Family, Range, format_range, subtract, union
from weaveipam.core.protocol.findings import OBJECT_UNSERVED, Reference
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.values import DEFAULT_NETWORK, NAD_NAMESPACE_LABEL, Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.errors import WeaveipamError
from weaveipam.kube.client import CONFIG_MAPS, Client, NotFoundError
from weaveipam.kube.nad_problems import NAME, POOL_PENDING, NadProblem, NadProblems, decode_problems

TIMEOUT_S = 1.0
"""Seconds to wait for the API server to return the ConfigMap."""
CACHE_S = 3.0
"""Seconds for which the ConfigMap is cached."""

_GENERAL_ADVICE = (
    "if the controller manages secondary networks, see the events of the NetworkAttachmentDefinition. "
    "Otherwise, a pool must contain these addresses; `weaveipam pools` lists the pools"
)
_WAIT_ADVICE = (
    "the controller creates the pool for this range within seconds, and the kubelet retries automatically. "
    "If this error persists, check the controller with `kubectl weaveipam check`"
)


class _Missing(Enum):
    """Why the controller's list of NAD problems is not available."""

    DISABLED = auto()
    """The ConfigMap does not exist, so the controller does not manage secondary networks."""
    UNKNOWN = auto()
    """The ConfigMap cannot be read or decoded."""


class NadStatus:
    """Reads the problems that the controller has published. `client` is None outside Kubernetes."""

    def __init__(self, client: Client | None = None, cache_s: float = CACHE_S) -> None:
        self._client = client
        self._cache_s = cache_s
        self._cached: NadProblems | _Missing = _Missing.UNKNOWN
        self._expires_at = -math.inf
        self._reading = asyncio.Lock()

    async def explain(
        self, error: CniError, request: AddRequest, namespace: str, pools: Sequence[Pool]
    ) -> CniError:
        """
        Returns the error with the same code, and with advice that fits the state of the NAD.

        Args:
            error: The node's rejection.
            request: The rejected request.
            namespace: The namespace of the pod.
            pools: All pools of the request's network.
        """
        message, details, findings = error.message, error.details, error.findings
        uncovered = _find_uncovered(request, pools)
        if uncovered:
            network = (
                "" if request.address_space == DEFAULT_NETWORK else f" of network {request.address_space}"
            )
            missing = f"no pool{network} contains {listed([format_range(*part) for part in uncovered])}"
            message, findings = missing, ()
            if error.code is Code.EXHAUSTED:
                message = f"the range has no free address, and {missing}"
        published = await self._read()
        if problem := _find_problem(published, request, namespace):
            details = f"NetworkAttachmentDefinition {problem.nad}: {problem.reason}: {problem.message}"
            findings += (Reference(OBJECT_UNSERVED, f"NetworkAttachmentDefinition {problem.nad}"),)
        elif uncovered:
            details = _advise(published, request)
        blame = error.blame
        if details in {_WAIT_ADVICE, _GENERAL_ADVICE} or (problem and problem.reason == POOL_PENDING):
            blame = Blame.CLUSTER  # the NAD is valid, so it should have a pool
        elif error.cause is Cause.RANGE_FULL and _is_own_range(request, namespace, pools):
            blame = Blame.MANIFEST
        return CniError(error.code, message, details, findings, blame=blame)

    async def require_earlier_network(self, network: str, pool: str) -> None:
        """Raises CniError unless a CNI network may draw from the pod network's `pool` without naming it."""
        published = await self._read()
        if isinstance(published, NadProblems) and (published.earlier is None or network in published.earlier):
            return
        raise CniError(
            Code.BAD_CONFIG,
            f"network {network} specifies no range or pool, and pool {pool} belongs to the pod network",
            f'add a range to its ipam block, or name a pool there, as in "pools": ["{pool}"]',
        )

    async def _read(self) -> NadProblems | _Missing:
        """Returns the cached state. Concurrent calls share one request, and failures are cached too."""
        loop = asyncio.get_running_loop()
        async with self._reading:
            if loop.time() >= self._expires_at:
                self._cached = await self._fetch()
                self._expires_at = loop.time() + self._cache_s
            return self._cached

    async def _fetch(self) -> NadProblems | _Missing:
        if self._client is None:
            return _Missing.UNKNOWN
        try:
            async with asyncio.timeout(TIMEOUT_S):
                config_map = await self._client.get(CONFIG_MAPS, NAME, self._client.access.namespace)
        except NotFoundError:
            return _Missing.DISABLED
        except (WeaveipamError, TimeoutError):
            return _Missing.UNKNOWN
        return decode_problems(config_map) or _Missing.UNKNOWN


def _find_uncovered(request: AddRequest, pools: Sequence[Pool]) -> list[tuple[Family, Range]]:
    """Returns the requested addresses that are in no pool."""
    uncovered: list[tuple[Family, Range]] = []
    for family in Family:
        covered = union(part.range for pool in pools for part in pool.ranges if part.family is family)
        requested = union(part for want in request.wants if want.family is family for part in want.within)
        uncovered += [(family, part) for part in subtract(requested, covered)]
    return uncovered


def _is_own_range(request: AddRequest, namespace: str, pools: Sequence[Pool]) -> bool:
    """Returns whether only pools that were derived from the NADs of a namespace can serve a request."""
    serving = [
        pool
        for pool in pools
        for part in pool.ranges
        for want in request.wants
        if want.family is part.family and any(map(part.range.meet, want.within)) and not pool.holds_services
    ]
    return all(pool.is_derived and pool.label(NAD_NAMESPACE_LABEL) == namespace for pool in serving)


def _find_problem(
    published: NadProblems | _Missing, request: AddRequest, namespace: str
) -> NadProblem | None:
    """Returns the problem of the request's NAD. Among identical NADs, the pod's namespace is preferred."""
    if isinstance(published, _Missing):
        return None
    fingerprint = summarize_ipam(request.network, request.ipam).fingerprint
    matching = (problem for problem in published.problems if problem.fingerprint == fingerprint)
    return min(matching, key=lambda problem: not problem.nad.startswith(f"{namespace}/"), default=None)


def _advise(published: NadProblems | _Missing, request: AddRequest) -> str:
    """Returns the advice for addresses that are in no pool, if no problem is published for their NAD."""
    if published is _Missing.UNKNOWN:
        return _GENERAL_ADVICE
    settings = "manual: true, gateway: none"
    if request.address_space != DEFAULT_NETWORK:
        settings += f", network: {request.address_space}"
    if not request.ipam.spans:
        return (
            "the NetworkAttachmentDefinition has no range, so create a WeavePool for the subnet of its "
            f"static IPs, with spec: {{ranges: [SUBNET], {settings}}}"
        )
    if isinstance(published, _Missing):
        ranges = ", ".join(format_range(span.family, span.addresses) for span in request.ipam.spans)
        return (
            "set the Helm value secondaryNetworks.enabled=true so that the controller creates the pool, or "
            f"create a WeavePool with spec: {{ranges: [{ranges}], {settings}}}"
        )
    return _GENERAL_ADVICE if published.omitted else _WAIT_ADVICE
