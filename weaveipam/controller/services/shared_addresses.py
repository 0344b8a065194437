"""When several Services may have the same address.  Without I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ring.address import Family
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services.address_table import Ledger, key_for
from weaveipam.controller.services.catalog import WaitError
from weaveipam.controller.services.service import ALLOW_LOCAL, SHARING, Service
from weaveipam.controller.services.sources import Source
from weaveipam.kube.events import Event


def others(service: Service, place: AddressRange, ledger: Ledger) -> Iterator[Service]:
    """The other Services that have an address."""
    return (other for other in ledger.users(place).values() if other.key != service.key)


def bound(service: Service, family: Family, sources: Sequence[Source], ledger: Ledger) -> list[AddressRange]:
    """The addresses in some sources that other Services have with the sharing key of this one."""
    key = service.sharing_key
    return [
        place
        for place in ledger.shared(key)
        if place.family is family
        and any(source.part_of(place) for source in sources)
        and any(other.sharing_key == key for other in others(service, place, ledger))
    ]


def bound_by_manager(
    service: Service, families: Sequence[Family], group: Source, ledger: Ledger
) -> list[AddressRange]:
    """As `bound`, for a group with a manager: at most one address of each family."""
    found = {
        place.family: place
        for place in ledger.shared(service.sharing_key)
        if place.family in families and any(group.name in it.managed for it in others(service, place, ledger))
    }
    return list(found.values())


def check(service: Service, place: AddressRange, ledger: Ledger) -> None:
    """Raises WaitError if another Service has an address, and this one cannot have it, too."""
    key = service.sharing_key
    for other in others(service, place, ledger):
        if not key or other.sharing_key != key:
            message = (
                f"Service {other.name} has {place}. Ask for another address, "
                f"or give both Services the same annotation {SHARING[0]}"
            )
            raise WaitError("AddressInUse", message, ("address", place))
        if ports := [port for port in service.ports if port in other.ports]:
            message = f"Service {other.name} has port {ports[0]} of {place}. Use another port or sharing key"
            raise WaitError("PortConflict", message, ("address", place))


def must_leave(service: Service, place: AddressRange, ledger: Ledger) -> bool:
    """
    Whether a Service loses an address that is in its status, because another one has the better right.

    This is so if its user has changed the sharing key, or if neither has one.
    """
    key = service.sharing_key
    rivals = [
        other
        for other in others(service, place, ledger)
        if other.is_marked
        and place in other.addresses
        and (service.asks_anew if other.sharing_key != key else not key)
    ]

    def right(user: Service) -> tuple[bool, bool, str, str]:
        is_allocated = ledger.allocated.get(place) == key_for(user, place)
        return not is_allocated, user.asks_anew, user.about.get("creationTimestamp", ""), user.name

    return any(right(other) < right(service) for other in rivals)


def conflicts(service: Service, ledger: Ledger) -> Iterator[Event]:
    """What is wrong with sharing the addresses that a Service has and keeps."""
    for place in service.addresses:
        try:
            check(service, place, ledger)
        except WaitError as error:
            yield error.event


def wants_local(service: Service) -> bool:
    """Whether a Service has `externalTrafficPolicy: Local`, and is warned if sharing endangers it."""
    return _is_local(service) and bool(service.sharing_key) and ALLOW_LOCAL not in service.annotations


def local_rivals(service: Service, ledger: Ledger) -> Iterator[Event]:
    """A warning if the node that answers for a shared address may have no pod of a Service that needs one."""
    rivals = (
        other
        for place in (service.addresses if wants_local(service) else ())
        for other in others(service, place, ledger)
        if _is_local(other) and other.spec.get("selector") != service.spec.get("selector")
    )
    if rival := next(rivals, None):
        message = (
            f"Service {rival.name} shares the address, and also has externalTrafficPolicy Local. The newer "
            "Service is reached only while both have pods on one node. Set its policy to Cluster, or add the "
            f"annotation {ALLOW_LOCAL} to end this warning"
        )
        yield Event("LocalConflict", message)


def _is_local(service: Service) -> bool:
    return service.spec.get("externalTrafficPolicy") == "Local"
