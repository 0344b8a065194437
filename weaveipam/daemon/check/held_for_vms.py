"""
Explains a full pool or range in which migrated virtual machines hold the addresses of their earlier pods.

Those addresses look like leaks, because their pods have ended, but a guest may be using any of them. See
`cni/guest_addresses.py`.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import replace

from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.values import GUEST_LABEL
from weaveipam.core.protocol.wording import listed

ADVICE = (
    "Do not release these addresses, because the guests may still use them.",
    (
        "Restart a virtual machine (`virtctl restart`) to free its addresses, and first make its interface "
        "`sticky`, so that migrations need no more addresses"
    ),
)
_WAIT_S = 0.5
"""Seconds to wait for the members, which delays a rejected ADD."""
_ALLOCATIONS_MAX = 250
"""The most allocations to read from each member."""
_RANDOM_CHARACTERS = 5
"""The length of the suffix that Kubernetes appends to a generated pod name."""


async def describe_held(ask: Ask, queries: Iterable[GetAllocations]) -> str:
    """Returns a sentence that names the VMs whose held addresses match a query, or "" if it finds none."""
    requests = (AskMembers(replace(query, limit=_ALLOCATIONS_MAX), wait_s=_WAIT_S) for query in queries)
    machines: dict[str, str] = {}  # by key, so that a dual-stack allocation counts once
    is_complete = True
    for replies in await asyncio.gather(*map(ask, requests)):
        if not isinstance(replies, MemberResponses):
            is_complete = False
            continue
        pages = [it.response for it in replies.responses if isinstance(it.response, Allocations)]
        if replies.silent or len(pages) < len(replies.responses) or any(page.more for page in pages):
            is_complete = False
        for allocation in (allocation for page in pages for allocation in page.allocations):
            labels = dict(allocation.labels)
            if labels.keys() >= {GUEST_LABEL, "namespace", "pod"}:
                machines[allocation.key] = _name_machine(labels)
    if not machines:
        return ""
    counts = Counter(sorted(machines.values())).most_common()
    names = listed([f"{name} ({count})" for name, count in counts])
    total = f"{'' if is_complete else 'at least '}{len(machines)}"
    return f"Migrated virtual machines hold {total} of the addresses: {names}"


def _name_machine(labels: Mapping[str, str]) -> str:
    """
    Returns the `NAMESPACE/NAME` of a launcher pod's VM. It ends in `*` if the pod's name was truncated.

    >>> _name_machine({"namespace": "shop", "pod": "virt-launcher-db-x7k2p"})
    'shop/db'
    """
    prefix = labels["pod"].removeprefix("virt-launcher-")[:-_RANDOM_CHARACTERS]
    name = prefix.removesuffix("-") if prefix.endswith("-") else f"{prefix}*"
    return f"{labels['namespace']}/{name}"
