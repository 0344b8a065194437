"""
Decides which addresses a Service should have.

`decide` takes a Service and the `ClusterState`, and returns a `ServicePlan` for the reconciler to apply. A
Service keeps its current addresses unless its request has changed. Otherwise it gets the addresses that it
specifies, or one free address for each of its IP families. The terms used here are:

- *source*: a pool or a PureLB ServiceGroup (a *group*) that supplies addresses. If a group is backed by an
  external IPAM such as NetBox, the plan contains a request to that IPAM instead of a new address.
- *sharing key*: an annotation that lets several Services use one address (see `shared_addresses`).
- *offer*: an address that has been chosen for a Service, but is not in its status yet.
- *topic*: a change that a Service can wait for, such as an address becoming free (see `topics`).

This module performs no I/O and modifies no state.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain

from ring.address import Family, meeting, parse_cidr
from weaveipam.controller.address_set import AddressSet, union_of
from weaveipam.controller.allocations import UnavailableAddresses
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services import shared_addresses, topics
from weaveipam.controller.services.address_table import AddressTable, key_for, sharing_key_in
from weaveipam.controller.services.catalog import STARTING, Catalog, WaitError
from weaveipam.controller.services.service import (
    ADDRESSES,
    ALLOCATED_FROM,
    MULTI_POOL,
    Service,
    parse_ips,
)
from weaveipam.controller.services.sources import AddressSource, Subrange
from weaveipam.integrations.address_manager import AddressRequest
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key
from weaveipam.kube.objects import Condition
from weaveipam.kube.service_messages import exhausted_message
from weaveipam.kube.workqueue import Topic

DRAINING = "AddressDraining"
"""The event reason for a Service whose address is being removed from its pool."""


@dataclass(slots=True, kw_only=True)
class ClusterState:
    """Everything that `decide` needs to know besides the Service itself."""

    table: AddressTable
    catalog: Catalog = field(default_factory=Catalog)
    namespaces: dict[str, Mapping[str, str]] = field(default_factory=dict)
    """The labels of each namespace."""
    nodes: dict[str, Collection[AddressRange]] = field(default_factory=dict)
    """The addresses of each ready node."""
    unavailable: UnavailableAddresses = field(default=UnavailableAddresses(AddressSet()))
    """The addresses that the daemons cannot allocate at the moment."""

    def __post_init__(self) -> None:
        self.table.may_withhold = self._may_withhold

    def _may_withhold(self, service: Service, ip: AddressRange) -> bool:
        """Returns whether a Service may keep an address from others, because it might get that address."""
        namespace = self.namespaces.get(service.key[0])
        try:
            self.catalog.check_address(ip, service, namespace)
            if source := self.catalog.source_of(ip, service):
                self.catalog.permitted([source], service, namespace)
        except WaitError as error:
            return error.event.reason == STARTING
        return True

    def is_unavailable(self, ip: AddressRange) -> bool:
        """Returns whether the daemons are currently unable to allocate an address."""
        return bool(meeting(self.unavailable.ranges.get(ip.family, ()), ip.addresses))


@dataclass(slots=True, kw_only=True)
class ServicePlan:
    """The addresses that a Service should have now, and the reason if it must wait for others."""

    addresses: dict[AddressRange, AddressSource | None]
    """The addresses in status order, each with its source, or None if no group or pool has it any more."""
    external_request: tuple[AddressSource, AddressRequest] | None = None
    """A request to a group's external IPAM. If it fails, the Service keeps its current addresses."""
    is_optional: bool = False
    """Whether the Service counts as served even if the request to the external IPAM fails."""
    wait: Event | None = None
    """The reason why the Service does not get everything that it requests, or None if it does."""
    topics: list[Topic] = field(default_factory=list)
    """The topics whose changes could lead to a different plan."""
    notes: list[Event] = field(default_factory=list)
    """The events to record on the Service."""
    conditions: list[Condition] = field(default_factory=list)
    """Status conditions to write in addition to those that describe the addresses."""

    def has(self, ip: AddressRange, group: str) -> bool:
        """Returns whether the plan includes an address, unless it is from another group's external IPAM."""
        source = self.addresses.get(ip)
        return ip in self.addresses and not (source and source.external_ipam and source.name != group)

    def fail(self, error: WaitError, current: dict[AddressRange, AddressSource | None]) -> None:
        """Records that the new addresses are unavailable, and falls back to the Service's current ones."""
        self.addresses = current
        if self.is_optional:
            self.external_request = None
        else:
            self.wait = error.event
        # A dual-stack Service whose external IPAM has no address of the optional second family is not
        # retried, unless the IPAM was unavailable. Otherwise it would send a request every few seconds.
        if not self.is_optional or error.event.reason == "ManagerFailed":
            self.topics += error.topics


def sources_of(service: Service, catalog: Catalog) -> dict[AddressRange, AddressSource | None]:
    """Returns the addresses in a Service's status, each with its source, or None if that is unknown."""
    managed = {ip: catalog.groups.get(name) for ip, name in service.managers.items()}
    # If PureLB got the addresses from an external IPAM, only this annotation identifies the group.
    annotated_group = catalog.groups.get(service.annotations.get(ALLOCATED_FROM, ""))
    if annotated_group and service.has_source_record:
        annotated_group = None  # the status takes precedence, because users can write the annotation
    sources: dict[AddressRange, AddressSource | None] = {}
    for ip in service.addresses:
        group = managed.get(ip)
        source = group if group and group.external_ipam else catalog.source_of(ip, service)
        sources[ip] = source or (
            annotated_group if annotated_group and annotated_group.external_ipam else None
        )
    return sources


def decide(service: Service, state: ClusterState) -> ServicePlan:
    """Returns the plan for a Service of type LoadBalancer."""
    plan = _Decision(service, state).make()
    if plan.wait and plan.addresses and service.specified_addresses and _is_deadlocked(service, state):
        # Break the cycle. The table holds the released addresses for the Services that request them.
        requested = parse_ips(service.specified_addresses)
        plan.addresses = {
            ip: source
            for ip, source in plan.addresses.items()
            if ip in requested or ip.family in service.unspecified_families
        }
    return plan


def _is_deadlocked(service: Service, state: ClusterState) -> bool:
    """
    Returns whether a Service is in a cycle of Services that wait only for each other's addresses.

    A Service keeps its old address while it waits, so one Service in the cycle must release its address
    first. That is safe only if all of them can then move.
    """
    moves: dict[Key, ServicePlan] = {}
    awaited: list[tuple[Key, AddressRange]] = []
    pending = [service]
    while pending:
        mover = pending.pop()
        if mover.key in moves:
            continue
        if not (mover.specified_addresses and mover.request_changed and mover.is_announced):
            return False
        moves[mover.key] = plan = _Decision(mover, state, ignores_holders=True).make()
        if plan.wait or plan.external_request:
            return False
        for ip in plan.addresses:
            holders = shared_addresses.blockers(mover, ip, state.table)
            awaited += [(holder.key, ip) for holder in holders]
            pending += holders
    is_cycle = any(key == service.key for key, _ in awaited)
    return is_cycle and all(ip not in moves[key].addresses for key, ip in awaited)


def _drain_warnings(service: Service, plan: ServicePlan) -> Iterator[Event]:
    """Yields a warning for each planned address that prevents a draining range from leaving its pool."""
    for ip, source in plan.addresses.items():
        if source and meeting(source.draining.get(ip.family, ()), ip.addresses):
            advice = advise_move(service, ip, source)
            yield Event(DRAINING, f"{ip} is in a range that is being removed from {source}. {advice}")


def advise_move(service: Service, ip: AddressRange, source: AddressSource | None) -> str:
    """Returns how the user can move a Service away from one of its addresses."""
    if ip in parse_ips(service.specified_addresses):
        return "Request another address"
    if source and ip in source.preallocated:
        return f"Remove its preallocation, and run: {service.re_evaluate_command}"
    return f"To move the Service to another address: {service.re_evaluate_command}"


class _Decision:
    """Builds the plan for one Service. The steps raise `WaitError` if the Service cannot be served now."""

    def __init__(self, service: Service, state: ClusterState, *, ignores_holders: bool = False) -> None:
        """With `ignores_holders`, plans as if other Services had released the requested addresses."""
        self._ignores_holders = ignores_holders
        self._service = service
        self._state = state
        self._table = state.table
        self._plan = ServicePlan(addresses={})
        self._families = service.families
        self._namespace = state.namespaces.get(service.key[0])

    def make(self) -> ServicePlan:
        service, plan = self._service, self._plan
        current = {
            ip: source
            for ip, source in sources_of(service, self._state.catalog).items()
            if ip.family in (self._families or Family)
            and not shared_addresses.must_leave(service, ip, self._table)
        }
        plan.addresses = dict(current)
        try:
            if service.specified_addresses:
                self._plan_requested(current)
            else:
                self._plan_automatic(current)
        except WaitError as error:
            plan.external_request = None
            plan.fail(error, current)
        plan.addresses = sort_addresses(plan.addresses, service)
        plan.notes += _drain_warnings(service, plan)
        return plan

    def _plan_requested(self, current: Mapping[AddressRange, AddressSource | None]) -> None:
        """Plans for a Service that requests specific addresses."""
        service, plan = self._service, self._plan
        keeps_current = bool(current) and not service.request_changed
        if keeps_current and set(self._families) <= {ip.family for ip in current}:
            return
        requested = self._requested_addresses()
        if keeps_current:
            requested = [ip for ip in requested if ip.family not in {existing.family for existing in current}]
        else:
            plan.addresses = {ip: current[ip] for ip in requested if ip in current}
        missing = {ip: self._state.catalog.source_of(ip, service) for ip in requested if ip not in current}
        for ip, source in missing.items():
            if source:
                self._permitted(source)
                self._check_available(ip, source)
                plan.addresses[ip] = source
        if without_source := [ip for ip, source in missing.items() if source is None]:
            self._request_from_ipam(self._external_group_for(without_source[0]), addresses=without_source)
        for family in service.unspecified_families:
            self._add_unspecified_family(family, current)
        if missing and service.uses_load_balancer_ip:
            message = f"spec.loadBalancerIP is deprecated. Use the annotation {ADDRESSES[0]}"
            plan.notes.append(Event("DeprecationWarning", message, is_warning=False))
        if service.names and any(it and it.name not in service.names for it in missing.values()):
            message = f"the Service specifies addresses, so {', '.join(service.names)} is not used"
            plan.notes.append(Event("ConfigurationWarning", message, is_warning=False))

    def _add_unspecified_family(
        self, family: Family, current: Mapping[AddressRange, AddressSource | None]
    ) -> None:
        """Adds an address of a required IP family for which the Service specifies none."""
        plan = self._plan
        if family not in self._missing_families():
            return
        sources = self._sources_for_unspecified(family)
        existing = {ip: source for ip, source in current.items() if ip.family is family}
        if matching := self._still_matching(existing, sources, is_multi=False):
            plan.addresses |= matching
            self._move_to_preferred_pool(next(iter(matching)), sources)
        elif not sources[0].external_ipam:
            self._add_one([family], sources)
        elif not plan.external_request:  # otherwise, the next plan asks for this family
            self._request_from_ipam(sources[0], families=[family])

    def _sources_for_unspecified(self, family: Family) -> Sequence[AddressSource]:
        """Returns the source of the static IP if it has this IP family too, or else the usual candidates."""
        service, source = self._service, next(iter(self._plan.addresses.values()), None)
        if service.names or not source or all(it.family is not family for it in source.subranges):
            return self._candidates()
        return self._permitted(source)

    def _requested_addresses(self) -> list[AddressRange]:
        """Returns the addresses that the Service requests, omitting those of other IP families."""
        try:
            ips = [*dict.fromkeys(map(AddressRange.of, self._service.specified_addresses))]
        except ValueError as error:
            message = f"{error}. Write addresses, separated by commas: 192.0.2.9,2001:db8::9"
            raise WaitError("InvalidAddress", message) from None
        if usable := [ip for ip in ips if ip.family in (self._families or Family)]:
            return usable
        message = f"the Service has no family IPv{ips[0].family:d} for {ips[0]}. Change spec.ipFamilies"
        raise WaitError("WrongFamily", message)

    def _external_group_for(self, ip: AddressRange) -> AddressSource:
        """Returns the group whose external IPAM is asked for an address that is in no known range."""
        try:
            first = self._candidates()[0]
        except WaitError:
            if self._service.names:
                raise
        else:
            if first.external_ipam:
                return first
        message = f"{ip} is in no group, and in no pool for Services. Add it to one, or ask for another one"
        for source in self._state.catalog.pools.values():
            if source.pool and source.pool.range_with(ip.family, ip.addresses.start):
                message = f"{source} never allocates {ip}. Ask for another address"
        raise WaitError("AddressNotInPool", message)

    def _check_available(self, ip: AddressRange, source: AddressSource) -> None:
        """Raises `WaitError` unless the Service can get an address from this source now."""
        self._state.catalog.check_address(ip, self._service, self._namespace)
        if source.is_disabled:
            raise WaitError("PoolDisabled", f"{source} is disabled. Enable it, or ask for another address")
        if role := self._table.in_use.get(ip):
            raise WaitError("AddressInUse", f"{ip} is {role}. Ask for another address", topics.address(ip))
        if reason := self._table.blocked.get(ip):
            raise WaitError("AddressInUse", f"{ip} cannot be allocated: {reason}", topics.address(ip))
        reserved_for = source.preallocated.get(ip, self._service.name)
        is_shared = any(other.name == reserved_for for other in self._table.users(ip).values())
        if reserved_for != self._service.name and not is_shared:
            message = f"{source} keeps {ip} for {reserved_for}. Ask for another address"
            raise WaitError("AddressInUse", message, topics.address(ip))
        if not self._ignores_holders:
            shared_addresses.check(self._service, ip, self._table)
        if self._state.is_unavailable(ip) and ip not in self._table.allocated:
            raise self._not_ready_error(topics.RETRY)

    def _plan_automatic(self, current: Mapping[AddressRange, AddressSource | None]) -> None:
        """Plans for a Service that does not request specific addresses."""
        service, plan = self._service, self._plan
        current_source = next(iter(current.values()), None)
        if (
            current
            and not service.request_changed
            and not self._missing_families()
            and not (current_source and self._is_multi_pool(current_source))
        ):
            return
        # A Service that has addresses stays in its group, even if that group is no longer the default.
        stays_in_group = current_source and current_source.kind == "group" and not service.request_changed
        retained = self._retained_pools(current)
        try:
            sources = (
                self._permitted(current_source) if current_source and stays_in_group else self._candidates()
            )
        except WaitError as error:
            if retained and not self._missing_families() and error.event.reason != STARTING:
                return
            raise
        is_multi = self._is_multi_pool(sources[0])
        if service.request_changed:
            plan.addresses = self._still_matching(current, sources, is_multi=is_multi, retained=retained)
        if is_multi:
            self._add_from_each_range(sources)
            return
        for ip in [*plan.addresses]:
            self._move_to_preferred_pool(ip, sources)
        self._add_missing_families(sources)

    def _move_to_preferred_pool(self, ip: AddressRange, sources: Sequence[AddressSource]) -> None:
        """
        Replaces an address of a re-evaluated Service if a source that precedes its own has a free one.

        The address stays if it is preallocated for the Service, or if other Services share it.
        """
        service, source = self._service, self._plan.addresses[ip]
        if not service.wants_re_evaluation or source is None or source not in sources[1:]:
            return
        if source.preallocated.get(ip) == service.name or self._table.users(ip).keys() - {service.key}:
            return
        with suppress(WaitError):
            self._add_one([ip.family], sources[: sources.index(source)])
            del self._plan.addresses[ip]

    def _add_missing_families(self, sources: Sequence[AddressSource]) -> None:
        """Adds an address of each IP family that the plan lacks, or a request for it to an external IPAM."""
        service, plan = self._service, self._plan
        if sources[0].external_ipam:
            if missing := self._missing_families():
                self._request_from_ipam(
                    sources[0], families=missing[:1] if self._is_optional(missing[-1]) else missing
                )
                plan.is_optional = self._is_optional(missing[0])
        elif self._families:
            for family in self._missing_families():
                self._add_family(family, sources)
        elif not plan.addresses:
            self._add_one(service.fallback_families, sources)

    def _retained_pools(self, current: Mapping[AddressRange, AddressSource | None]) -> list[AddressSource]:
        """
        Returns the pools of the Service's addresses if only its sharing key has changed, and otherwise none.

        Such a Service has not asked to leave its pools, so it stays even if they no longer select it.
        """
        service = self._service
        former_keys = {"", *(sharing_key_in(self._table.allocated.get(ip, "")) for ip in current)}
        if service.wants_re_evaluation or not any(
            map(service.was_served_with_key, former_keys - {service.sharing_key})
        ):
            return []
        return [source for source in current.values() if source and source.pool]

    def _candidates(self) -> Sequence[AddressSource]:
        return self._state.catalog.candidates(self._service, self._namespace, self._plan.notes)

    def _permitted(self, source: AddressSource) -> Sequence[AddressSource]:
        """Returns a list of this source alone, or raises `WaitError` if the Service may not use it."""
        return self._state.catalog.permitted([source], self._service, self._namespace)

    def _forbidden(self, source: AddressSource) -> AddressSet:
        """Returns the addresses that an overlapping group or pool keeps from the Service."""
        guards = self._state.catalog.forbidden(source, self._service, self._namespace)
        return union_of(*(guard.addresses() for guard in guards))

    def _is_multi_pool(self, source: AddressSource) -> bool:
        """Returns whether the Service gets an address from every range. Its annotation takes priority."""
        annotated = self._service.flag(MULTI_POOL)
        return source.is_multi if annotated is None else annotated

    def _is_optional(self, family: Family) -> bool:
        """Returns whether a family is the second one of a `PreferDualStack` Service."""
        return family in self._families[1:] and self._service.spec.get("ipFamilyPolicy") == "PreferDualStack"

    def _missing_families(self) -> list[Family]:
        """Returns the IP families for which the plan has no address yet."""
        present = {ip.family for ip in self._plan.addresses}
        if not self._families:
            return [] if present else [self._service.fallback_families[0]]
        return [family for family in self._families if family not in present]

    def _still_matching(
        self,
        current: Mapping[AddressRange, AddressSource | None],
        sources: Sequence[AddressSource],
        *,
        is_multi: bool,
        retained: Sequence[AddressSource] = (),
    ) -> dict[AddressRange, AddressSource | None]:
        """
        Returns those of the Service's current addresses that still match its annotations.

        `retained` lists further sources, in which the Service keeps its addresses but gets no new ones.
        """
        matching: dict[AddressRange, AddressSource | None] = {}
        for ip, source in current.items():
            is_first = is_multi or all(other.family is not ip.family for other in matching)
            shareable = self._shareable(ip.family, sources)
            if (
                source in (*sources, *retained)
                and is_first
                and (not shareable or ip in shareable)
                and not self._must_vacate(ip)
            ):
                matching[ip] = source
        return matching

    def _shareable(self, family: Family, sources: Sequence[AddressSource]) -> list[AddressRange]:
        """Returns the addresses that the Service can share through its sharing key."""
        shareable = shared_addresses.shareable_addresses(self._service, family, sources, self._table)
        return [ip for ip in shareable if not self._must_vacate(ip)]

    def _must_vacate(self, ip: AddressRange) -> bool:
        """
        Returns whether a re-evaluated Service must give up an address that its pool or its link has reserved.

        This moves Services out of a draining range, because draining reserves the range. The address stays if
        one of its Services requests it explicitly, or if it is preallocated for one of them.
        """
        if not self._service.wants_re_evaluation:
            return False
        source = self._state.catalog.source_of(ip, self._service)
        subrange = source.subrange_of(ip) if source else None
        if source is None or subrange is None:
            return False
        users = self._table.users(ip).values()
        is_claimed = any(
            ip in (*user.requested, *user.external_ips) or source.preallocated.get(ip) == user.name
            for user in users
        )
        return (subrange.free_list.is_reserved(ip) or ip in self._table.in_use) and not is_claimed

    def _request_from_ipam(
        self, source: AddressSource, addresses: Sequence[AddressRange] = (), families: Sequence[Family] = ()
    ) -> None:
        """Adds a request to the plan that asks an external IPAM for specific addresses or IP families."""
        service = self._service
        if shared := shared_addresses.shareable_external_addresses(service, families, source, self._table):
            addresses, families = shared, ()  # the next plan asks for the other family
        for ip in addresses:
            shared_addresses.check(service, ip, self._table)
        texts = [ip.address for ip in addresses]
        request = AddressRequest(
            service=service.name, sharing_key=service.sharing_key, addresses=texts, families=families
        )
        self._plan.external_request = (source, request)

    def _add_family(self, family: Family, sources: Sequence[AddressSource]) -> None:
        """Adds an address of one IP family. If the family is optional, a failure is not an error."""
        try:
            self._add_one([family], sources)
        except WaitError as error:
            if not self._is_optional(family):
                raise
            self._plan.topics += error.topics

    def _add_one(self, families: Sequence[Family], sources: Sequence[AddressSource]) -> None:
        """Adds one address, from the first of the IP families in which one is available."""
        for family in families:
            if any(
                self._add_preallocated_or_previous(
                    it, [subrange for subrange in it.subranges if subrange.family is family]
                )
                for it in sources
            ):
                return
            shareable = self._shareable(family, sources)
            for source in sources:
                subranges = [subrange for subrange in source.subranges if subrange.family is family]
                if shareable and source.subrange_of(shareable[0]):
                    self._state.catalog.check_address(shareable[0], self._service, self._namespace)
                    shared_addresses.check(self._service, shareable[0], self._table)
                    self._plan.addresses[shareable[0]] = source
                    return
                if source.is_balanced and not self._service.sharing_key:
                    subranges.sort(key=lambda subrange: subrange.used)
                if not shareable and self._add_released_or_free(source, subranges):
                    return
        raise self._no_address_error(families, sources)

    def _add_from_each_range(self, sources: Sequence[AddressSource]) -> None:
        """Adds one address from each range that has one available, as `multiPool` specifies."""
        families = self._families or self._service.fallback_families[:1]
        for source in sources:
            if problem := self._multi_pool_conflict(source):
                message = f"multiPool cannot be used with {problem}. Set the annotation {MULTI_POOL} to false"
                raise WaitError("InvalidMultiPool", message)
            for subrange in (subrange for subrange in source.subranges if subrange.family in families):
                if not any(ip in subrange for ip in self._plan.addresses):
                    if source.mode in {"layer2", "local"} and not self._has_node_in_subnet(subrange):
                        self._plan.topics.append(topics.NODES)
                    elif not (
                        self._add_preallocated_or_previous(source, [subrange])
                        or self._add_released_or_free(source, [subrange])
                    ):
                        self._plan.topics.append(topics.free(source, subrange.family, subrange))
        if not self._plan.addresses and topics.NODES in self._plan.topics:
            message = f"no node that is ready has an address in a subnet of {sources[0]}. Check its subnets"
            raise WaitError("NoNode", message)
        if not self._plan.addresses:
            raise self._no_address_error(families, sources)

    def _multi_pool_conflict(self, source: AddressSource) -> str:
        """Returns the feature that cannot be combined with `multiPool`, or an empty string."""
        if self._service.sharing_key:
            return "a sharing key"
        if source.is_balanced:
            return "balancePools"
        if source.external_ipam:
            return "another address manager"
        return ""

    def _has_node_in_subnet(self, subrange: Subrange) -> bool:
        """Returns whether a ready node has an address in the range's subnet, or the subnet is unknown."""
        if not subrange.subnet:
            return True
        family, subnet, _ = parse_cidr(subrange.subnet)
        ips = (ip for node in self._state.nodes.values() for ip in node)
        return any(ip.family is family and ip.addresses.meet(subnet) for ip in ips)

    def _add_preallocated_or_previous(self, source: AddressSource, subranges: Sequence[Subrange]) -> bool:
        """
        Adds the Service's preallocated address in the ranges, or else its previous address if it is free.

        Returns:
            Whether an address was added.

        Raises:
            WaitError: there is such an address, but the Service has to wait for it.
        """
        if source.is_disabled:
            return False
        candidates = [ip for ip, name in source.preallocated.items() if name == self._service.name]
        candidates += [ip for ip in self._service.previous if self._may_return_to(ip, source)]
        for ip in candidates:
            if any(ip in subrange for subrange in subranges):
                self._check_available(ip, source)
                self._plan.addresses[ip] = source
                return True
        return False

    def _may_return_to(self, ip: AddressRange, source: AddressSource) -> bool:
        """Returns whether the Service may get back an address that it had before."""
        service, subrange = self._service, source.subrange_of(ip)
        if subrange is None or subrange.free_list.is_reserved(ip) or self._table.is_withheld(ip):
            return False
        return not shared_addresses.blockers(service, ip, self._table)

    def _add_released_or_free(self, source: AddressSource, subranges: Sequence[Subrange]) -> bool:
        """Adds a free address of the ranges, preferably the Service's last one. Returns False if none."""
        return self._add_released(source, subranges) or self._add_next_free(source, subranges)

    def _add_released(self, source: AddressSource, subranges: Sequence[Subrange]) -> bool:
        """Adds the address that the Service had before it was recreated, unless that would need a wait."""
        service, table = self._service, self._table
        for ip in reversed(table.releases.of(service.name)):
            is_wanted = table.users(ip).keys() - {service.key} or ip in table.remembered.by_address
            is_allocated_otherwise = table.allocated.get(ip) not in {None, key_for(service, ip)}
            if is_wanted or is_allocated_otherwise or not any(ip in subrange for subrange in subranges):
                continue
            with suppress(WaitError):
                self._check_available(ip, source)
                if self._may_return_to(ip, source):
                    self._plan.addresses[ip] = source
                    return True
        return False

    def _add_next_free(self, source: AddressSource, subranges: Sequence[Subrange]) -> bool:
        """Adds an address already offered to the Service, or the next free one. Returns False if none."""
        if source.is_disabled:
            return False
        key = self._service.key
        offered = [
            ip
            for ip in self._table.offers(key)
            if not self._table.is_withheld(ip)
            if self._table.users(ip).keys() == {key}
        ]
        usable_offers = [ip for ip in offered if any(ip in subrange for subrange in subranges)]
        avoided = self._state.unavailable.ranges
        if forbidden := self._forbidden(source):
            avoided |= forbidden
        if ip := next(iter(usable_offers), None) or self._table.next_free(subranges, avoided):
            self._plan.addresses[ip] = source
        return ip is not None

    def _no_address_error(self, families: Sequence[Family], sources: Sequence[AddressSource]) -> WaitError:
        """Returns the error that explains why the sources have no address for the Service."""
        names = ", ".join(map(str, sources))
        family_names = " or ".join(f"IPv{family:d}" for family in families)
        subranges = [
            (it, subrange) for it in sources for subrange in it.subranges if subrange.family in families
        ]
        if not subranges:
            return WaitError(
                "WrongFamily", f"{names} has no {family_names} range. Add one, or change spec.ipFamilies"
            )
        if all(source.is_disabled for source, _ in subranges):
            return WaitError("PoolDisabled", f"{names} is disabled. Enable it, or use another pool")
        wait_for = [topics.free(source, subrange.family) for source, subrange in subranges]
        if self._service.sharing_key:
            wait_for.append(topics.sharing(self._service.sharing_key))
        if with_free := [(it, part) for it, part in subranges if part.free_list.free and not it.is_disabled]:
            return self._why_free_unusable(with_free, wait_for)
        family_names = " or ".join(dict.fromkeys(f"IPv{subrange.family:d}" for _, subrange in subranges))
        node_addresses = (
            (ip, f"the address of the node {node}, which a Service gets only if it requests that address")
            for ip, node in self._table.node_addresses.items()
            if self._table.is_withheld(ip)
        )
        withheld = (
            (ip, f"held for Service {'/'.join(min(keys))}")
            for interests in (self._table.requested, self._table.remembered)
            for ip, keys in interests.by_address.items()
            if not self._table.users(ip)
        )
        roles = (
            f": {ip} is {role}"
            for ip, role in chain(self._table.in_use.items(), node_addresses, withheld)
            if any(ip in subrange for _, subrange in subranges)
        )
        shortage = exhausted_message(map(str, sources), family_names)
        message = f"{shortage}{next(roles, '')}. Add a range, or delete a Service"
        return WaitError("Exhausted", message, *wait_for)

    def _why_free_unusable(
        self, subranges: Sequence[tuple[AddressSource, Subrange]], wait_for: Sequence[Topic]
    ) -> WaitError:
        """Returns the error for a Service that cannot get any of the free addresses in these ranges."""
        if any(subrange.free_list.next(self._forbidden(source)) for source, subrange in subranges):
            return self._not_ready_error(*wait_for)
        source, _ = subranges[0]
        guards = self._state.catalog.forbidden(source, self._service, self._namespace)
        for guard, error in guards.items():
            reason, message, is_warning = error.event
            message = f"the free addresses of {source} are also in {guard}: {message}"
            return WaitError(reason, message, *error.topics, *wait_for, is_warning=is_warning)
        return self._not_ready_error(*wait_for)

    def _not_ready_error(self, *wait_for: Topic) -> WaitError:
        cause = self._state.unavailable.why
        message = cause or "the daemons are adding the addresses of the group"
        return WaitError("DaemonsNotReady", message, *wait_for, is_warning=bool(cause))


def sort_addresses(
    addresses: Mapping[AddressRange, AddressSource | None], service: Service
) -> dict[AddressRange, AddressSource | None]:
    """Returns the addresses sorted by the Service's IP families, or in their status order if unchanged."""
    ips: Iterable[AddressRange] = service.addresses
    if addresses.keys() != set(ips):
        families = (*service.families, *Family)
        ips = sorted(addresses, key=lambda ip: families.index(ip.family))
    return {ip: addresses[ip] for ip in ips}
