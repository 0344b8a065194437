"""Follows the ServiceGroups, and writes their status."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from typing import Any

from ring.address import Family
from weaveipam.controller.pools.spec import INTEGER_MAX
from weaveipam.controller.reconciler import Key, Reconciler
from weaveipam.controller.services.access import Access
from weaveipam.controller.services.assignment import ClusterState
from weaveipam.controller.services.external import ExternalGroup
from weaveipam.controller.services.sources import AddressSource, GrpcSettings
from weaveipam.kube.client import Kind, NotFoundError, Object
from weaveipam.kube.events import Event
from weaveipam.kube.objects import Condition, with_conditions, write_status

GROUPS = Kind("servicegroups", "purelb.io", "v2", "ServiceGroup")
VERSIONS = ("v2", "v1")
SETTINGS = "weaveipam-services"
"""The ConfigMap that switches Services on."""
NAMESPACES_KEY = "group-namespaces"


class Groups:
    """
    The ServiceGroups of all namespaces.

    Args:
        access: To the API server.
        kind: In the version to use.
        namespaces: Only their groups count.
        state: Has the sources of the groups.
        externals: To the managers of groups, by name.
        changed: Is called when `items` may be different.
    """

    def __init__(
        self,
        access: Access,
        kind: Kind,
        *,
        namespaces: Collection[str],
        state: ClusterState,
        externals: Mapping[str, ExternalGroup],
        changed: Callable[[], None],
    ) -> None:
        self.objects = Reconciler(access.client, kind, self._handle, access.log)
        self.ready = asyncio.Event()
        """Must be set when the world is known."""
        self._client = access.client
        self._kind = kind
        self._recorder = access.recorder
        self._namespaces = namespaces
        self._state = state
        self._externals = externals
        self._changed = changed
        self._written: dict[Key, object] = {}
        """The last status of each, so that one that an older definition cannot store is not repeated."""

    def items(self) -> list[Object]:
        """The groups that count."""
        return [item for key, item in self.objects.objects.items() if key[0] in self._namespaces]

    def count(self) -> None:
        """Has the status written of the groups whose numbers have changed."""
        for key, written in self._written.items():
            if self._status(key) != written:
                self.objects.again(key)

    async def _handle(self, key: Key) -> None:
        await self.ready.wait()
        self._changed()
        self._written.pop(key, None)
        if (item := self.objects.objects.get(key)) is None:
            return
        fields, condition = self._status(key)
        if not condition.is_true:
            await self._recorder.record(self._kind, item, Event(condition.reason, condition.message))
        status = {**fields, "conditions": with_conditions(item, condition)}
        with suppress(NotFoundError):  # it is gone, or its definition has no status
            self.objects.wrote(await write_status(self._client, self._kind, item, status))
        self._written[key] = (fields, condition)

    def _status(self, key: Key) -> tuple[dict[str, Any], Condition]:
        unused = {"allocatedIPv4": 0, "allocatedIPv6": 0}
        source = self._state.catalog.outcomes.get(key)
        if source is None:
            message = (
                f"only groups in the namespaces {', '.join(self._namespaces)} count. "
                f"Move the group, or add {key[0]} to {NAMESPACES_KEY} in the ConfigMap {SETTINGS}"
            )
            return unused, Condition("Ready", False, "Ignored", message)
        if isinstance(source, str):
            return unused, Condition("Ready", False, "ParseFailed", source)
        fields: dict[str, Any] = {"announce": source.mode.capitalize(), **unused}
        if source.namespaces:
            fields["boundNamespaces"] = list(source.namespaces)
        ready = Condition("Ready", True, "Parsed", "Services can get addresses")
        if source.manager is None:
            return fields | _counts(source), ready
        external = self._externals[source.name]
        if why := external.trouble or external.complaint:
            ready = Condition("Ready", False, "ManagerFailed", why)
        return fields | _managed_counts(external), ready


def _counts(source: AddressSource) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "ipam": "Cluster",
        "addresses": [subrange.text for subrange in source.subranges],
    }
    for family in Family:
        subranges = [subrange for subrange in source.subranges if subrange.family is family]
        fields[f"allocatedIPv{family:d}"] = sum(subrange.used for subrange in subranges)
        fields[f"availableIPv{family:d}"] = min(
            sum(subrange.free_list.free for subrange in subranges), INTEGER_MAX
        )
    return fields


def _managed_counts(external: ExternalGroup) -> dict[str, Any]:
    name = (
        external.settings.provider or "External" if isinstance(external.settings, GrpcSettings) else "NetBox"
    )
    fields: dict[str, Any] = {"ipam": name, "pendingReleases": len(external.backlog)}
    if usage := external.usage:
        fields["addresses"] = list(usage.ranges)
        for family in Family:
            used = usage.used.get(family, 0)
            fields[f"allocatedIPv{family:d}"] = min(used, INTEGER_MAX)
            if usage.sizes is not None:
                fields[f"availableIPv{family:d}"] = min(
                    max(usage.sizes.get(family, 0) - used, 0), INTEGER_MAX
                )
    return fields
