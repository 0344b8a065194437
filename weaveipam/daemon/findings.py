"""The problems that concern the whole cluster, as the daemon that a client asks finds them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import NamedTuple, Protocol, TypeAlias

from weaveipam.core.protocol.requests.allocation import GetAllocations
from weaveipam.core.protocol.requests.remote import MemberResponses

NO_ANSWER = "no-answer"
"""The kind of a finding about members that do not answer."""


class Finding(NamedTuple):
    """One cause of trouble, with all its consequences."""

    kind: str
    cure: str
    """Sentences that say what to do. Commands are in backticks, so it has no text that users wrote."""
    cause: str
    """Sentences that say what is wrong."""
    nodes: tuple[str, ...] = ()
    services: tuple[str, ...] = ()
    """The Services that wait because of it, each as `NAMESPACE/NAME`."""

    @property
    def detail(self) -> str:
        """The whole text: first the problem, and then the steps."""
        return f"{self.cause.removesuffix('.')}. {self.cure}"


class Find(Protocol):
    """Looks for findings. It ends within seconds, and has a finding for what it could not look at."""

    async def __call__(self, *, cached: bool = False) -> Sequence[Finding]:
        """With `cached`, a recent result is enough."""


async def find_nothing(*, cached: bool = False) -> Sequence[Finding]:  # noqa: ARG001 - as `Find`
    """The `Find` of a daemon without `--kubernetes`."""
    return ()


ReadAllocations: TypeAlias = Callable[[GetAllocations], AsyncIterator[MemberResponses]]
"""Reads the matching allocations of the whole cluster, page by page."""
Audit: TypeAlias = Callable[[ReadAllocations], Awaitable[Sequence[Finding]]]
"""Compares the allocations with the addresses that Kubernetes reports."""


async def audit_nothing(_read: ReadAllocations) -> Sequence[Finding]:
    """The `Audit` of a daemon without `--kubernetes`."""
    return ()
