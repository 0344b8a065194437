"""Writes the status of ServiceGroups: their Ready condition, and their used and free address counts."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from ring.address import Family
from weaveipam.controller.manager import Manager
from weaveipam.controller.pools.spec import INTEGER_MAX
from weaveipam.controller.services.external import ExternalGroup
from weaveipam.controller.services.inventory import Inventory
from weaveipam.controller.services.settings import NAMESPACES_KEY, ServiceSettings
from weaveipam.controller.services.sources import AddressSource, GrpcPool
from weaveipam.kube.client import NotFoundError
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Informer, Key
from weaveipam.kube.objects import Condition, with_conditions
from weaveipam.kube.service_status import SETTINGS
from weaveipam.kube.workqueue import DONE, Result

IGNORED = "Ignored"
"""The condition reason for a group in a namespace that is not allowed to define groups."""
COUNT_S = 0.5
"""Seconds between two counts of a group's addresses, so that one write covers many new Services."""


class GroupReconciler:
    """Reconciles the ServiceGroups of all namespaces."""

    def __init__(
        self, manager: Manager, settings: ServiceSettings, groups: Informer, inventory: Inventory
    ) -> None:
        self._recorder = manager.recorder
        self._namespaces = settings.namespaces
        self._groups = groups
        self._inventory = inventory
        self._written: dict[Key, object] = {}
        """
        The resourceVersion and status that were last written for each group.

        The object itself cannot be used for comparison, because an older CRD may not store all fields.
        """

    async def reconcile(self, key: Key) -> Result:
        """Writes the status of a group if the group or its address counts have changed."""
        if (item := self._groups.objects.get(key)) is None:
            self._written.pop(key, None)
            return DONE
        fields, condition = self._status(key)
        if self._written.get(key) != (item["metadata"]["resourceVersion"], fields, condition):
            if not condition.is_true:
                event = Event(condition.reason, condition.message)
                await self._recorder.record(self._groups.source.kind, item, event)
            with suppress(NotFoundError):  # the group was deleted, or its CRD has no status
                status = {**fields, "conditions": with_conditions(item, condition)}
                item = await self._groups.write_status(item, status)
            self._written[key] = (item["metadata"]["resourceVersion"], fields, condition)
        return Result(COUNT_S)

    def _status(self, key: Key) -> tuple[dict[str, Any], Condition]:
        unused = {"allocatedIPv4": 0, "allocatedIPv6": 0}
        source = self._inventory.state.catalog.outcomes.get(key)
        if source is None:
            message = (
                f"only groups in the namespaces {', '.join(self._namespaces)} are used. Move the group, or "
                f"add {key[0]} to {NAMESPACES_KEY} in the ConfigMap {SETTINGS}"
            )
            return unused, Condition("Ready", False, IGNORED, message)
        if isinstance(source, str):
            return unused, Condition("Ready", False, "ParseFailed", source)
        fields: dict[str, Any] = {"announce": source.mode.capitalize(), **unused}
        if source.namespaces:
            fields["boundNamespaces"] = list(source.namespaces)
        ready = Condition("Ready", True, "Parsed", "Services can get addresses")
        if source.external_ipam is None:
            return fields | _counts(source), ready
        external = self._inventory.externals[source.name]
        if problem := external.outage or external.failure:
            ready = Condition("Ready", False, "ManagerFailed", problem)
        return fields | _external_counts(external), ready


def _counts(source: AddressSource) -> dict[str, Any]:
    """Returns the status fields for a group that has its own ranges."""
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


def _external_counts(external: ExternalGroup) -> dict[str, Any]:
    """Returns the status fields for a group whose addresses come from an external IPAM."""
    name = "NetBox"
    if isinstance(external.settings, GrpcPool):
        name = external.settings.provider or "External"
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
