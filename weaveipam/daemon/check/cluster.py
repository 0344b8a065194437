"""
Types for the cluster-wide problems that `weaveipam check` finds by inspecting Kubernetes.

Only the daemon that a client queries looks for these findings. `kubernetes/check` implements `Find`,
`FindRestarting` and `Audit`, and this module provides no-op versions for daemons outside Kubernetes.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from typing import NamedTuple, Protocol, TypeAlias

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.findings import Reference
from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.remote import MemberResponses


class Finding(NamedTuple):
    """The root cause of a problem, with the nodes and Services that it affects."""

    kind: str
    cure: str
    """How to fix the problem. Backticks mark commands, so it must not contain user-supplied text."""
    cause: str
    """What is wrong, in complete sentences."""
    nodes: tuple[str, ...] = ()
    services: tuple[str, ...] = ()
    """The Services that are waiting because of the problem, each as `NAMESPACE/NAME`."""
    causes: tuple[Reference, ...] = ()
    """The findings that would explain this one."""
    subject: str = ""
    symptoms: tuple[str, ...] = ()
    """The kinds of the findings that this one replaces. The metrics still count them, for the alerts."""

    @property
    def detail(self) -> str:
        """The full message, which describes the problem and then the steps to fix it."""
        return f"{self.cause.removesuffix('.')}. {self.cure}"

    @property
    def problem(self) -> ClusterProblem:
        """The finding in the form that all problems share."""
        return ClusterProblem(
            self.kind, self.detail, self.subject, self.causes, self.cure, self.nodes, self.services
        )


class Find(Protocol):
    """A function that checks the cluster. It returns within seconds, and reports what it could not check."""

    async def __call__(self, *, cached: bool = False) -> Sequence[Finding]:
        """Returns the findings. If `cached` is true, it may reuse a recent result."""


async def find_nothing(*, cached: bool = False) -> Sequence[Finding]:  # noqa: ARG001 - as `Find`
    """Returns no findings. This is the `Find` of a daemon that runs without `--kubernetes`."""
    return ()


FindRestarting: TypeAlias = Callable[[Collection[str]], Awaitable[Collection[str]]]
"""
A function that returns the members whose pod is being replaced or whose Node is being deleted.

It considers the members whose state has changed within a grace period, and those that the caller names.
"""


async def find_none_restarting(_suspects: Collection[str]) -> Collection[str]:
    """Returns no members. This is the `FindRestarting` of a daemon that runs without `--kubernetes`."""
    return ()


ReadAllocations: TypeAlias = Callable[[GetAllocations], AsyncIterator[MemberResponses]]
"""A function that yields the matching allocations of the whole cluster, page by page."""
Audit: TypeAlias = Callable[[ReadAllocations], Awaitable[Sequence[Finding]]]
"""A function that compares the cluster's allocations with the addresses that Kubernetes reports."""


async def audit_nothing(_read: ReadAllocations) -> Sequence[Finding]:
    """Returns no findings. This is the `Audit` of a daemon that runs without `--kubernetes`."""
    return ()
