"""Explains a full pool in which addresses are kept for sticky names that no pod uses."""

from __future__ import annotations

from weaveipam.core.protocol.keys import CLAIM, IDLE_NAME_PREFIX
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.values import IDLE_LABEL

ADVICE = (
    "List them with `weaveipam idle-names`, and free those of deleted workloads with "
    "`weaveipam idle-names --namespace NAME --release`"
)
_WAIT_S = 0.5
"""Seconds to wait for the members, which delays a rejected ADD."""
_ALLOCATIONS_MAX = 250
"""The most allocations to read from each member."""


async def describe_idle(ask: Ask, pool: str) -> str:
    """Returns a sentence that counts the idle sticky names in a pool, or "" if it finds none."""
    query = GetAllocations(pool=pool, labels=((IDLE_LABEL, "true"),), limit=_ALLOCATIONS_MAX)
    if not isinstance(replies := await ask(AskMembers(query, wait_s=_WAIT_S)), MemberResponses):
        return ""
    pages = [it.response for it in replies.responses if isinstance(it.response, Allocations)]
    # The address of a stopped virtual machine is no leftover.
    count = sum(not it.key.startswith(IDLE_NAME_PREFIX + CLAIM) for page in pages for it in page.allocations)
    is_complete = not replies.silent and not any(page.more for page in pages)
    return (
        f"Idle sticky names keep {'' if is_complete else 'at least '}{count} of the addresses"
        if count
        else ""
    )
