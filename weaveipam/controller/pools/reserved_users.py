"""
Finds the pods, Services and machines that have an address of a WeaveReservation without having asked for it.

Such a client got its address before the pool reserved it, and may share it with the host that the reservation
is for. Clients of the daemons' API are left out, because nothing records whether they asked for an address.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from weaveipam.client.results import Allocation
from weaveipam.controller.address_set import AddressSet, address_set
from weaveipam.controller.pool_cache import user_of
from weaveipam.controller.services.service import Service, parse_ips
from weaveipam.core.protocol.findings import FINDINGS_MAX, RESERVED_ADDRESS_IN_USE, Problem, one_line
from weaveipam.core.protocol.values import MANAGED_BY_LABEL
from weaveipam.kube.client import PODS, Client, ForbiddenError, Object
from weaveipam.kube.service_status import SERVICES

_ADDRESS = re.compile(r"[0-9a-fA-F:.]+")
_NAME = re.compile(r"[a-z0-9][a-z0-9.-]*")
_USERS_CHARACTERS_MAX = 450
_STEPS = (
    (
        "Restart these pods, annotate these Services with weaveipam.io/re-evaluate=true, or replace these "
        "machines, which changes their addresses."
    ),
    "If they may keep them, narrow or delete the reservation.",
)


class ReservedUsers:
    """Inspects the users of one reservation's addresses. It reads the object of a rightful user only once."""

    def __init__(self, client: Client, name: str) -> None:
        self._client = client
        self._name = name
        self._rightful: set[tuple[str, str]] = set()
        """The key and description of each allocation that needs no further inspection."""

    async def inspect(self, allocations: Iterable[Allocation], reserved: AddressSet) -> Problem | None:
        """Returns the finding about the allocations that have `reserved` addresses, if there is one."""
        by_identity = {(allocation.key, user_of(allocation)): allocation for allocation in allocations}
        self._rightful &= by_identity.keys()
        users: list[Allocation] = []
        for identity, allocation in by_identity.items():
            if len(users) == FINDINGS_MAX:
                break
            if identity not in self._rightful and await self._is_unrequested(allocation, reserved):
                users.append(allocation)
            else:
                self._rightful.add(identity)
        return self._describe(users, reserved) if users else None

    async def _is_unrequested(self, allocation: Allocation, reserved: AddressSet) -> bool:
        labels = allocation.labels
        if labels.get(MANAGED_BY_LABEL) == "claims":
            return True  # a machine pool has its own way to keep an address for a claim
        kind, name = (PODS, labels["pod"]) if "pod" in labels else (SERVICES, labels.get("service"))
        if not name or "namespace" not in labels:
            return False
        if not _NAME.fullmatch(name) or not _NAME.fullmatch(labels["namespace"]):
            return False  # any client can set these labels
        try:
            listing = await self._client.listing(kind, labels["namespace"], fields=f"metadata.name={name}")
        except ForbiddenError:
            return False  # Services are not enabled
        if not listing.items:
            return False
        item = listing.items[0]
        texts = _requested_by_pod(item) if kind == PODS else Service(item).specified_addresses
        requested = address_set(ip.address for ip in parse_ips(texts))
        return bool((address_set(str(it.block) for it in allocation.addresses) & reserved) - requested)

    def _describe(self, users: Sequence[Allocation], reserved: AddressSet) -> Problem:
        names = one_line(", ".join(map(user_of, users)), _USERS_CHARACTERS_MAX)
        taken = [it for user in users for it in user.addresses if address_set([str(it.block)]) & reserved]
        return Problem(
            RESERVED_ADDRESS_IN_USE,
            f"Addresses of WeaveReservation {self._name} were assigned before they were reserved: {names}.",
            self._name,
            steps=_STEPS,
            pools=tuple(sorted({it.pool for it in taken})),
            addresses=tuple(str(it.address) for it in taken),
        )


def _requested_by_pod(pod: Object) -> list[str]:
    """
    Returns everything that looks like an address in a pod's annotations, except in Multus's status.

    That covers static IPs in our annotation, in that of Multus, and in those of other IPAM plugins.
    """
    annotations = pod["metadata"].get("annotations") or {}
    requests = (text for key, text in annotations.items() if not key.endswith("-status"))
    return _ADDRESS.findall(" ".join(requests))
