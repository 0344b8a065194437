"""
The ServiceGroups and pools from which Services get addresses, and the rules for choosing among them.

Groups and pools are both represented as an `AddressSource`. A Service uses the sources that its annotations
specify. Without such an annotation, it uses the first of these that exists: the group for its namespace, the
pools whose selectors match it, the group `default`, and the pools without selectors.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from ring.address import meeting
from weaveipam.controller.address_set import AddressSet, union_of
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services import topics
from weaveipam.controller.services.service import POOLS, Service, parse_ips
from weaveipam.controller.services.sources import AddressSource, source_from_group
from weaveipam.core.access import (
    Client,
    Denial,
    Kind,
    Labels,
    Specified,
    labels_of_namespace,
    limits_requests,
    why_denied,
)
from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.kube.client import Object
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key, key_of
from weaveipam.kube.service_messages import CREATE_POOL, NO_POOL_SERVES
from weaveipam.kube.service_status import Announcers
from weaveipam.kube.workqueue import Topic

DEFAULT_GROUP = "default"
STARTING = "Starting"
"""The reason for a Service that waits for the labels of its namespace."""


class WaitError(Exception):
    """Raised when a Service cannot currently get what it requests."""

    def __init__(self, reason: str, message: str, *wait_for: Topic, is_warning: bool = True) -> None:
        """
        Creates the error. The Service is retried whenever it changes, or a group or pool changes.

        Args:
            reason: The reason for the Service's condition.
            message: The explanation for the user.
            wait_for: Additional topics whose changes trigger a retry.
            is_warning: False if the wait is usually brief.
        """
        super().__init__(message)
        self.event = Event(reason, message, is_warning)
        self.topics = wait_for


class Catalog:
    """A snapshot of all groups and pools that can serve Services."""

    def __init__(
        self,
        groups: Iterable[Object] = (),
        pools: Iterable[AddressSource] = (),
        announcers: tuple[Announcers, ...] = (),
    ) -> None:
        """
        Parses the groups. If two have the same name or overlapping ranges, the older one wins.

        Args:
            groups: The ServiceGroup objects.
            pools: The pools that are configured for Services, and other pools that Services might use.
            announcers: The nodes and interfaces that may announce the addresses of any group.
        """
        self.groups: dict[str, AddressSource] = {}
        self.outcomes: dict[Key, AddressSource | str] = {}
        """For each ServiceGroup, its source, or an error message if the group is invalid."""
        pools = list(pools)
        self.pools = {it.name: it for it in pools if it.pool and it.pool.services}
        self.named = {it.name: it for it in pools if it.name not in self.pools}
        """The pools that are not configured for Services. They serve only Services that specify them."""
        self._groups_by_namespace: dict[str, list[AddressSource]] = {}
        """For each namespace, the groups that list it in `spec.namespaces`."""
        for item in sorted(groups, key=lambda item: (item["metadata"]["creationTimestamp"], key_of(item))):
            try:
                self.outcomes[key_of(item)] = self._add(source_from_group(item))
            except ValueError as error:
                self.outcomes[key_of(item)] = str(error)
        for group in self.groups.values():
            group.announcers = announcers
        self._enforced_namespaces = {
            name for name, listed in self._groups_by_namespace.items() if any(it.enforces for it in listed)
        }
        """
        The namespaces that may use only their own groups, because one of those sets `enforceNamespaces`.
        """
        self._enforced_groups = {
            group.name for name in self._enforced_namespaces for group in self._groups_by_namespace[name]
        }
        """The groups of those namespaces. Each serves only the namespaces that it lists."""
        enforced = [self.groups[name] for name in sorted(self._enforced_groups)]
        restricted = [it for it in pools if it.pool and limits_requests(it.pool)]
        self._guarded = [*enforced, *restricted]
        """The sources that keep their addresses from some Services."""
        self._overlapping_guards: dict[AddressSource, list[AddressSource]] = {}
        """A cache of the other guarded sources that overlap each source."""

    def _add(self, group: AddressSource) -> AddressSource:
        if group.name in self.groups:
            raise ValueError(f"another namespace has an older group {group.name}. Rename one of them")
        for other in self.groups.values():
            for subrange, existing in (
                (subrange, existing) for subrange in group.subranges for existing in other.subranges
            ):
                if subrange.family is existing.family and meeting(existing.ranges, subrange.ranges[0]):
                    raise ValueError(
                        f"{subrange.text} overlaps {existing.text} of {other}. Change one of them"
                    )
        self.groups[group.name] = group
        for namespace in group.namespaces:
            self._groups_by_namespace.setdefault(namespace, []).append(group)
        return group

    def sources(self) -> list[AddressSource]:
        """Returns all sources, with the groups first."""
        return [*self.groups.values(), *self.pools.values(), *self.named.values()]

    def group_ranges(self) -> AddressSet:
        """Returns the combined ranges of all groups."""
        return union_of(*(group.addresses() for group in self.groups.values()))

    def source_of(self, ip: AddressRange, service: Service) -> AddressSource | None:
        """
        Returns the source that contains an address, or None.

        The sources that the Service specifies are searched first, then the groups and the pools for Services.
        """
        named = [source for name in service.names if (source := self._find(name, service))]
        sources = (*named, *self.groups.values(), *self.pools.values())
        return next((source for source in sources if source.subrange_of(ip)), None)

    def is_requested_by(self, service: Service) -> bool:
        """Returns whether a Service explicitly requests one of our groups, pools or addresses."""
        if any(self._find(name, service) for name in service.names):
            return True
        return any(self.source_of(ip, service) for ip in parse_ips(service.specified_addresses))

    def candidates(
        self, service: Service, namespace: Mapping[str, str] | None, notes: list[Event]
    ) -> Sequence[AddressSource]:
        """
        Returns the sources to try for a Service, in order: either one group, or one or more pools.

        Args:
            service: The Service. Any specific addresses that it requests are not considered.
            namespace: The labels of its namespace, or None if they are not known yet.
            notes: A list to which warnings are appended.

        Raises:
            WaitError: no source can serve the Service.
        """
        if service.names:
            named = [self._require_source(name, service) for name in service.names]
            return self.permitted(named, service, namespace)
        if group := self._default_group_for(service.key[0], notes):
            return self.permitted([group], service, namespace)
        pools = self._selecting_pools(service, namespace)
        if DEFAULT_GROUP in self.groups and not any(map(_has_selectors, pools)):
            return self.permitted([self.groups[DEFAULT_GROUP]], service, namespace)
        if not pools:
            raise WaitError(
                "NoPool",
                f"{NO_POOL_SERVES}, and there is no group "
                f"default{self._why_invalid(DEFAULT_GROUP)}. {CREATE_POOL}, or "
                f"specify a pool in the annotation {POOLS}. To see what a new pool waits for: kubectl get "
                "weavepools -o wide",
                topics.namespace(service.key[0]),
            )
        return sorted(pools, key=lambda pool: (not _has_selectors(pool), pool.name))

    def _selecting_pools(self, service: Service, namespace: Mapping[str, str] | None) -> list[AddressSource]:
        """Returns the pools that serve a Service unasked. Raises `WaitError` if that is not known yet."""
        client = _client_of(service, namespace)
        return [it for it in self.pools.values() if not _denial(it, service, client, Specified.NOTHING)]

    def permitted(
        self, requested: Sequence[AddressSource], service: Service, namespace: Mapping[str, str] | None
    ) -> Sequence[AddressSource]:
        """
        Returns the requested sources without the pools whose selectors deny the Service.

        Raises:
            WaitError: no source remains, or `enforceNamespaces` forbids one of them.
        """
        for source in requested:
            self._check_namespace(source, service)
        return _without_restricted(requested, service, namespace)

    def check_address(self, ip: AddressRange, service: Service, namespace: Mapping[str, str] | None) -> None:
        """
        Raises `WaitError` if any group or pool that contains an address keeps it from the Service.

        A group and a pool can contain the same address, so it is not enough to check the Service's source.
        """
        for source in self._guarded:
            if source.subrange_of(ip):
                self._check_guard(source, service, namespace)

    def forbidden(
        self, source: AddressSource, service: Service, namespace: Mapping[str, str] | None
    ) -> dict[AddressSource, WaitError]:
        """Returns the other sources that keep some addresses of `source` from a Service, with the reasons."""
        if source not in self._overlapping_guards:
            addresses, others = source.addresses(), (it for it in self._guarded if it.kind != source.kind)
            self._overlapping_guards[source] = [it for it in others if it.addresses() & addresses]
        errors = {}
        for guard in self._overlapping_guards[source]:
            try:
                self._check_guard(guard, service, namespace)
            except WaitError as error:
                errors[guard] = error
        return errors

    def _check_guard(
        self, source: AddressSource, service: Service, namespace: Mapping[str, str] | None
    ) -> None:
        if source.pool:
            _without_restricted([source], service, namespace)
        else:
            self._check_namespace(source, service)

    def _check_namespace(self, source: AddressSource, service: Service) -> None:
        """Raises `WaitError` if `enforceNamespaces` forbids the Service to use a source."""
        namespace = service.key[0]
        if namespace in source.namespaces:
            return
        if namespace in self._enforced_namespaces:
            names = ", ".join(group.name for group in self._groups_by_namespace[namespace])
            raise WaitError("NamespaceDenied", f"namespace {namespace} may not use {source}. Use: {names}")
        if source.kind == "group" and source.name in self._enforced_groups:
            message = f"{source} does not serve namespace {namespace}. Add it to spec.namespaces of the group"
            raise WaitError("NamespaceDenied", message)

    def _find(self, name: str, service: Service) -> AddressSource | None:
        if service.names_group:
            return self.groups.get(name) or self.pools.get(name)
        return self.pools.get(name) or self.named.get(name)

    def _require_source(self, name: str, service: Service) -> AddressSource:
        if source := self._find(name, service):
            return source
        if service.names_group:
            hint = did_you_mean(name, [*self.groups, *self.pools])
            message = (
                f"there is no group {name}{self._why_invalid(name)}.{hint} "
                "To list the groups: kubectl get sg -A"
            )
            raise WaitError("NoGroup", message)
        hint = did_you_mean(name, list(self.pools))
        message = (
            f"the daemons have no pool {name} so far.{hint} To list the pools, and to see what a new one "
            "waits for: kubectl get weavepools -o wide"
        )
        raise WaitError("NoPool", message)

    def _why_invalid(self, name: str) -> str:
        """Returns a clause for a message that explains why a group is invalid, or an empty string."""
        errors = [
            outcome for key, outcome in self.outcomes.items() if key[1] == name and isinstance(outcome, str)
        ]
        return f" that can be used ({errors[0]})" if errors else ""

    def _default_group_for(self, namespace: str, notes: list[Event]) -> AddressSource | None:
        """Returns the default group of a namespace, or None if it has none or the choice is ambiguous."""
        groups = self._groups_by_namespace.get(namespace, [])
        chosen = groups if len(groups) == 1 else [group for group in groups if group.is_namespace_default]
        if len(chosen) == 1:
            return chosen[0]
        if groups:
            names = ", ".join(group.name for group in groups)
            message = f"the groups {names} serve namespace {namespace}. Set namespaceDefault in exactly one"
            if namespace in self._enforced_namespaces:
                raise WaitError("AmbiguousGroup", message)
            notes.append(Event("ConfigurationWarning", message))
        return None


def _without_restricted(
    requested: Sequence[AddressSource], service: Service, namespace: Mapping[str, str] | None
) -> Sequence[AddressSource]:
    """Removes the pools whose selectors deny a Service. Raises `WaitError` if no source remains."""
    client = _client_of(service, namespace)
    denials = {source: _denial(source, service, client, Specified.POOL) for source in requested}
    if allowed := [source for source, denial in denials.items() if denial is None]:
        return allowed
    why = next(f"{source} {denial.why}" for source, denial in denials.items() if denial)
    message = f"{why}. Use another pool, or ask its administrator"
    raise WaitError("PoolRestricted", message, topics.namespace(service.key[0]))


def _denial(source: AddressSource, service: Service, client: Client, specified: Specified) -> Denial | None:
    """Returns why a pool does not serve a Service. Raises `WaitError` while the namespace is unknown."""
    denial = why_denied(source.pool, client, specified) if source.pool else None
    if denial and denial.is_pending:
        topic = topics.namespace(service.key[0])
        raise WaitError(STARTING, "the controller reads the namespace", topic, is_warning=False)
    return denial


def _client_of(service: Service, namespace: Mapping[str, str] | None) -> Client:
    own = Labels(service.metadata.get("labels", {}))
    return Client(Kind.SERVICE, labels_of_namespace(service.key[0], namespace), own)


def _has_selectors(source: AddressSource) -> bool:
    """Returns whether a pool serves only certain Services. Its `node_selector` chooses only announcers."""
    return bool(source.pool and (source.pool.namespace_selector or source.pool.service_selector))
