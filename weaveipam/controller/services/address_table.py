"""
Tracks which Services use each address, and keeps the free lists of all ServiceGroups and pools up to date.

The controller chooses addresses from these free lists, so the table must know every reason why an address is
not free. An address can be:

- *used*: it is in a Service's status, or has been *offered* to the Service. An offer protects the address
  between the moment when the controller chooses it and the write to the status.
- *allocated* in the daemons. If no Service uses such an address, the table reports it for release.
- *requested* by a Service, or *remembered* for a Service that had it before a restore from a backup.
- *blocked*, because the daemons have refused to allocate it.
- the address of a node, a gateway or the API server, or one that a subnet of the nodes reserves.

Services with the same *sharing key* can use one address together. Changes wake the Services that wait for
them (see `topics`). This module performs no I/O.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from urllib.parse import quote, unquote

from ring.address import Family, Range
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services import topics
from weaveipam.controller.services.releases import Releases
from weaveipam.controller.services.service import Service
from weaveipam.controller.services.sources import AddressSource, Subrange
from weaveipam.core.protocol.keys import SHARING_LABEL
from weaveipam.kube.informer import Key
from weaveipam.kube.workqueue import Topic

PREFIX = "service/"
SHARED = "shared:"
"""The marker in the allocation key of a shared address. A namespace name cannot contain a colon."""
SHARING_CHARACTERS_MAX = 100
"""The longest sharing key that is used verbatim. A longer one is hashed in keys and truncated in labels."""


def key_for(service: Service, ip: AddressRange) -> str:
    """Returns the allocation key for a Service's address. Services that share it get the same key."""
    if not service.sharing_key:
        return f"{PREFIX}{service.name}/{ip.address}"
    text = quote(service.sharing_key, safe="")
    if len(text) > SHARING_CHARACTERS_MAX:
        text = hashlib.sha256(text.encode()).hexdigest()
    return f"{PREFIX}{SHARED}{text}/{ip.address}"


def sharing_key_in(key: str) -> str:
    """Returns the sharing key in a result of `key_for`, or its hash if it is long, or an empty string."""
    if not key.startswith(PREFIX + SHARED):
        return ""
    return unquote(key.removeprefix(PREFIX + SHARED).partition("/")[0])


def labels_for(service: Service) -> dict[str, str]:
    """
    Returns the labels for the allocation of a Service's address.

    Labels are immutable, so a shared address keeps the name of the first Service that had it.
    """
    labels = {"namespace": service.key[0], "service": service.key[1]}
    if key := service.sharing_key:
        labels[SHARING_LABEL] = (key if key.isprintable() else quote(key))[:SHARING_CHARACTERS_MAX]
    return labels


class Interests:
    """An index of the Services that want each address, whether or not they have it."""

    def __init__(self) -> None:
        self.by_address: dict[AddressRange, set[Key]] = {}
        self._by_service: dict[Key, frozenset[AddressRange]] = {}

    def replace(self, key: Key, ips: Iterable[AddressRange]) -> frozenset[AddressRange]:
        """Replaces the addresses that a Service wants, and returns those that were added or removed."""
        old, new = self._by_service.pop(key, frozenset()), frozenset(ips)
        if new:
            self._by_service[key] = new
        for ip in new - old:
            self.by_address.setdefault(ip, set()).add(key)
        for ip in old - new:
            self.by_address[ip].remove(key)
            if not self.by_address[ip]:
                del self.by_address[ip]
        return old ^ new


class AddressTable:
    """
    The state of every address that matters to Services.

    An address is free unless a Service uses or wants it, a daemon has allocated it, or it is excluded from
    automatic assignment (`is_withheld`).

    Args:
        wake: Called with each topic that a change affects.
        unused: Called with each allocated address that no Service uses.
    """

    def __init__(self, wake: Callable[[Topic], None], unused: Callable[[AddressRange], None]) -> None:
        self.services: dict[Key, Service] = {}
        """The Services that have addresses or offers, including those that other controllers serve."""
        self.allocated: dict[AddressRange, str] = {}
        """The allocation key of each address that the daemons have allocated."""
        self.blocked: dict[AddressRange, str] = {}
        """The addresses that the daemons have refused to allocate, each with the reason."""
        self.in_use: Mapping[AddressRange, str] = {}
        """The addresses of gateways and the API server, and those that links reserve, each with its role."""
        self.node_addresses: Mapping[AddressRange, str] = {}
        """The nodes' own addresses, each with the name of its node."""
        self._only_on_request: set[AddressRange] = set()
        """The node addresses that a Service gets only if it requests them explicitly."""
        self.requested, self.remembered = Interests(), Interests()
        """
        The Services that request each address, and those that had it before they were restored.

        Both indexes are filled before the first reconciliation, so that a Service which is reconciled early
        cannot take an address that a later one needs.
        """
        self.may_withhold: Callable[[Service, AddressRange], bool] = lambda _service, _ip: True
        """Returns whether a Service may enter these indexes for an address. Call `review` if that changes."""
        self._interested: dict[str, dict[Key, Service]] = {}
        """The Services that request or remember addresses, by namespace."""
        self.releases = Releases(self._order_released)
        self._wake = wake
        self._on_unused = unused
        self._offers: dict[Key, tuple[AddressRange, ...]] = {}
        self._users: dict[AddressRange, dict[Key, Service]] = {}
        self._shared: dict[str, dict[AddressRange, int]] = {}
        """For each sharing key, the number of Services that use each of its addresses."""
        self._subranges: list[tuple[AddressSource, Subrange]] = []
        self._held: dict[AddressRange, bool] = {}
        """The addresses that are not free, each with whether a Service uses it."""

    def use(self, sources: Iterable[AddressSource]) -> None:
        """Sets the sources whose free lists the table maintains. A new source must be entirely free."""
        tracked = {subrange for _, subrange in self._subranges}
        self._subranges = [(source, subrange) for source in sources for subrange in source.subranges]
        for subrange in (subrange for _, subrange in self._subranges if subrange not in tracked):
            for ip, is_used in self._held.items():
                if ip in subrange:
                    subrange.hold(ip)
                    subrange.used += is_used
            for ip in self.releases:
                if ip in subrange:
                    subrange.note_released(ip, is_recorded=True)
        self._protect_nodes()
        for namespace in list(self._interested):
            self.review(namespace)

    def review(self, namespace: str) -> None:
        """Decides again which addresses the Services of a namespace withhold from others."""
        for key, service in list(self._interested.get(namespace, {}).items()):
            self._note_interests(key, service)

    def users(self, ip: AddressRange) -> Mapping[Key, Service]:
        """Returns the Services that have an address in their status or as an offer."""
        return self._users.get(ip, {})

    def shared(self, sharing_key: str) -> Iterable[AddressRange]:
        """Returns the addresses that the Services with a sharing key use."""
        return self._shared.get(sharing_key, ())

    def offers(self, key: Key) -> tuple[AddressRange, ...]:
        """Returns the addresses that are reserved for a Service until its status is written."""
        return self._offers.get(key, ())

    def note(self, key: Key, service: Service | None, offers: Sequence[AddressRange] | None = None) -> None:
        """
        Records the current state of a Service, and wakes the topics that the change affects.

        Args:
            key: The Service's namespace and name.
            service: The Service, or None if it was deleted.
            offers: The addresses to reserve for the Service until they are in its status. None keeps the
                current offers.
        """
        before, old_offers = self.services.pop(key, None), self._offers.pop(key, ())
        if service is None:
            offers = ()
        elif offers is None:
            offers = old_offers
        old = dict.fromkeys((*_occupied_addresses(before), *old_offers)) if before else {}
        new = dict.fromkeys((*_occupied_addresses(service), *offers)) if service else {}
        if before:
            self._update_users(before, old, -1)
        if service and new:
            self.services[key] = service
            if offers:
                self._offers[key] = tuple(offers)
            self._update_users(service, new, 1)
        self._note_interests(key, service)
        self._note_releases(before, service)
        is_sharing_unchanged = before and service and _sharing_fields(before) == _sharing_fields(service)
        for ip in {**old, **new}:
            if not (is_sharing_unchanged and ip in old and ip in new):
                self._update(ip)
                self._wake(topics.address(ip))
                for state in filter(None, (before, service)):
                    self._wake(topics.sharing(state.sharing_key))

    def _note_releases(self, before: Service | None, service: Service | None) -> None:
        """Records the addresses that have left a Service's status, and forgets those that have entered it."""
        old, new = (state.addresses if state else () for state in (before, service))
        if service and new and new != old:
            self.releases.forget_service(service.name)
            for ip in new:
                if self.users(ip).keys() == {service.key}:
                    self.releases.discard(ip)
        names = [before.name] if before and not new else []  # a Service that has moved should not return
        for ip in old:
            if ip not in new and (ip in self.allocated or any(ip in part for _, part in self._subranges)):
                self.releases.add(ip, *names)

    def _order_released(self, ip: AddressRange) -> None:
        for _, subrange in self._subranges:
            if ip in subrange:
                subrange.note_released(ip, is_recorded=ip in self.releases)

    def next_free(
        self, subranges: Sequence[Subrange], avoid: Mapping[Family, Sequence[Range]]
    ) -> AddressRange | None:
        """Returns the lowest address that was never used, or else the one that has been free the longest."""
        if ip := next(filter(None, (subrange.never_used.next(avoid) for subrange in subranges)), None):
            return ip
        oldest = filter(None, (subrange.oldest_released(avoid) for subrange in subranges))
        return min(oldest, key=self.releases.position, default=None)

    def _note_interests(self, key: Key, service: Service | None) -> None:
        """Withholds the addresses that a Service wants and may have, in place of those it wanted before."""
        requested: list[AddressRange] = []
        remembered: list[AddressRange] = []
        interested = self._interested.setdefault(key[0], {})
        interested.pop(key, None)
        if service:
            requested = [
                *service.external_ips,
                *filter(partial(self.may_withhold, service), service.requested),
            ]
            remembered = [*filter(partial(self.may_withhold, service), service.previous)]
            if service.requested or service.previous:
                interested[key] = service
        if not interested:
            del self._interested[key[0]]
        for ip in self.requested.replace(key, requested) | self.remembered.replace(key, remembered):
            self._update(ip)

    def note_allocation(self, ip: AddressRange, key: str | None) -> None:
        """Records the key under which the daemons have allocated an address. None means it was released."""
        if key is None:
            self.allocated.pop(ip, None)
        else:
            self.allocated[ip] = key
        self._update(ip)

    def block(self, ip: AddressRange, why: str) -> None:
        """Prevents Services from getting an address until `unblock` is called."""
        self.blocked[ip] = why
        self._update(ip)

    def unblock(self) -> None:
        """Lets Services try the blocked addresses again."""
        blocked, self.blocked = self.blocked, {}
        for ip in blocked:
            self._update(ip)
            self._wake(topics.address(ip))

    def note_in_use(self, roles: Mapping[AddressRange, str]) -> list[Key]:
        """Replaces `in_use`, and returns the Services whose addresses it affects, which they keep."""
        changed, self.in_use = self.in_use.keys() ^ roles.keys(), roles
        for ip in changed:
            self._update(ip)
            self._wake(topics.address(ip))
        return [key for ip in changed for key in self.users(ip)]

    def note_nodes(self, owners: Mapping[AddressRange, str]) -> None:
        """Replaces the nodes' addresses. A Service that already has one keeps it."""
        self.node_addresses = owners
        self._protect_nodes()

    def _protect_nodes(self) -> None:
        """
        Excludes the nodes' own addresses from automatic assignment.

        The exception is a source whose addresses of one family all belong to nodes, because it is evidently
        meant to assign them.
        """
        ranges: dict[tuple[AddressSource, Family], list[Range]] = {}
        for source, subrange in self._subranges:
            ranges.setdefault((source, subrange.family), []).extend(subrange.ranges)
        protected = set(self.node_addresses)
        for (_, family), parts in ranges.items():
            if sum(part.size for part in parts) <= len(self.node_addresses):
                numbers = (number for part in parts for number in range(part.start, part.stop))
                ips = {AddressRange(family, Range(number, number + 1)) for number in numbers}
                if ips <= self.node_addresses.keys():
                    protected -= ips
        before, self._only_on_request = self._only_on_request, protected
        for ip in before ^ protected:
            self._update(ip)

    def is_withheld(self, ip: AddressRange) -> bool:
        """Returns whether an address must be skipped for a Service that does not request it explicitly."""
        withheld = (self.blocked, self.in_use, self._only_on_request, self.requested.by_address)
        return any(ip in addresses for addresses in withheld)

    def _update_users(self, service: Service, ips: Iterable[AddressRange], step: int) -> None:
        """Adds a Service to the users of some addresses if `step` is 1, or removes it if `step` is -1."""
        sharing_key = service.sharing_key
        for ip in ips:
            if step > 0:
                self._users.setdefault(ip, {})[service.key] = service
            else:
                del self._users[ip][service.key]
                if not self._users[ip]:
                    del self._users[ip]
            if sharing_key:
                counts = self._shared.setdefault(sharing_key, {})
                counts[ip] = counts.get(ip, 0) + step
                if not counts[ip]:
                    del counts[ip]
                if not counts:
                    del self._shared[sharing_key]

    def _update(self, ip: AddressRange) -> None:
        """Updates the free lists and usage counts after the state of an address has changed."""
        is_used = ip in self._users
        if not is_used and ip in self.allocated:
            self._on_unused(ip)
        was_used = self._held.pop(ip, None)
        is_held = is_used or ip in self.allocated or self.is_withheld(ip) or ip in self.remembered.by_address
        if is_held:
            self._held[ip] = is_used
        for source, subrange in self._subranges:
            if ip in subrange:
                subrange.used += is_used - bool(was_used)
                if is_held and was_used is None:
                    subrange.hold(ip)
                elif not is_held and was_used is not None:
                    subrange.release(ip)
                    self._wake(topics.free(source, ip.family))
                    self._wake(topics.free(source, ip.family, subrange))


def _occupied_addresses(service: Service) -> tuple[AddressRange, ...]:
    """Returns the addresses of a Service, including any that another controller wrote in their place."""
    return (*service.addresses, *service.written) if service.is_replaced else service.addresses


def _sharing_fields(service: Service) -> object:
    """Returns the fields that determine whether other Services can share this one's address, or why not."""
    deletion = "deletionTimestamp" in service.metadata and service.metadata.get("finalizers")
    traffic = map(service.spec.get, ("selector", "externalTrafficPolicy"))
    return service.sharing_key, service.sharing_namespaces, service.ports, deletion, *traffic
