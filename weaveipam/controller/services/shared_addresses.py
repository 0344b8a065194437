"""
The rules under which several Services can share one address.

Services can share an address if they have the same *sharing key* (the `allow-shared-ip` annotation), use
different ports, and allow each other's namespaces. Services that have the same address without a common
sharing key are a duplicate IP, and all but one of them must give the address up. The exception is an address
that they shared under PureLB, which does not move a Service when its key is removed.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from ring.address import Family
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services import topics
from weaveipam.controller.services.address_table import AddressTable, key_for
from weaveipam.controller.services.catalog import WaitError
from weaveipam.controller.services.service import ALLOW_LOCAL, CROSS_NAMESPACE, SHARING, Service
from weaveipam.controller.services.sources import AddressSource, GrpcPool
from weaveipam.kube.events import Event
from weaveipam.kube.service_finalizers import leftover_finalizers, removal_command


def other_users(service: Service, ip: AddressRange, table: AddressTable) -> Iterator[Service]:
    """Returns the other Services that use an address."""
    return (other for other in table.users(ip).values() if other.key != service.key)


def shareable_addresses(
    service: Service, family: Family, sources: Sequence[AddressSource], table: AddressTable
) -> list[AddressRange]:
    """Returns the addresses in these sources that a Service can share through its sharing key, sorted."""
    key = service.sharing_key
    return sorted(
        ip
        for ip in table.shared(key)
        if ip.family is family
        and any(source.subrange_of(ip) for source in sources)
        and any(other.sharing_key == key for other in other_users(service, ip, table))
        and _can_join(service, ip, table)
    )


def shareable_external_addresses(
    service: Service, families: Sequence[Family], group: AddressSource, table: AddressTable
) -> list[AddressRange]:
    """
    Returns the addresses from an external IPAM that a Service should share, at most one per IP family.

    A gRPC server does not know about ports, and would return the sharing key's address again. For such a
    group, that address is therefore included even if the Service's ports conflict.
    """
    by_family = {
        ip.family: ip
        for ip in sorted(table.shared(service.sharing_key), reverse=True)
        if ip.family in families
        and any(group.name in other.managed for other in other_users(service, ip, table))
        if isinstance(group.external_ipam, GrpcPool) or _can_join(service, ip, table)
    }
    return sorted(by_family.values())


def _can_join(service: Service, ip: AddressRange, table: AddressTable) -> bool:
    """Returns whether a Service's ports and namespace are compatible with all other users of an address."""
    ports = set(service.ports)
    return all(
        ports.isdisjoint(other.ports) and _namespaces_allow_sharing(service, other)
        for other in other_users(service, ip, table)
    )


def _namespaces_allow_sharing(first: Service, second: Service) -> bool:
    """Returns whether each of two Services allows sharing with the other's namespace."""
    return all(
        {"*", guest.key[0]}.intersection(host.sharing_namespaces)
        for host, guest in ((first, second), (second, first))
    )


def check(service: Service, ip: AddressRange, table: AddressTable) -> None:
    """Raises `WaitError` if another Service uses an address and cannot share it with this Service."""
    for other in other_users(service, ip, table):
        if error := _sharing_error(service, other, ip):
            raise _deletion_error(other, ip) or error


def _deletion_error(holder: Service, ip: AddressRange) -> WaitError | None:
    """Returns the reason to wait for an address whose Service is being deleted, or None if it is not."""
    if "deletionTimestamp" not in holder.metadata:
        return None
    finalizers = ", ".join(holder.metadata.get("finalizers", ()))
    message = (
        f"Service {holder.name} is being deleted, but keeps {ip} while it has the finalizer {finalizers}"
    )
    if leftover_finalizers(holder.item):
        message += f". If its load balancer is gone, remove the finalizer: {removal_command(holder.item)}"
    return WaitError("AddressInUse", message, topics.address(ip))


def _sharing_error(service: Service, other: Service, ip: AddressRange) -> WaitError | None:
    """Returns the reason why a Service cannot share another Service's address, or None if it can."""
    if not service.sharing_key or other.sharing_key != service.sharing_key:
        message = (
            f"Service {other.name} has {ip}. Ask for another address, "
            f"or give both Services the same annotation {SHARING[0]}"
        )
        return WaitError("AddressInUse", message, topics.address(ip))
    if not _namespaces_allow_sharing(service, other):
        message = (
            f"Service {other.name} has {ip}. Let each list the other's namespace in {CROSS_NAMESPACE[0]}"
        )
        return WaitError("AddressInUse", message, topics.address(ip))
    if ports := [port for port in service.ports if port in other.ports]:
        message = f"Service {other.name} has port {ports[0]} of {ip}. Use another port or sharing key"
        return WaitError("PortConflict", message, topics.address(ip))
    return None


def blockers(service: Service, ip: AddressRange, table: AddressTable) -> list[Service]:
    """Returns the other Services that use an address and cannot share it with this Service."""
    return [other for other in other_users(service, ip, table) if _sharing_error(service, other, ip)]


def must_leave(service: Service, ip: AddressRange, table: AddressTable) -> bool:
    """Returns whether a Service must give up an address in its status because it is a duplicate IP."""
    return any(_yields_to(service, other, ip, table) for other in other_users(service, ip, table))


def displaced_by(service: Service, table: AddressTable) -> Iterator[Service]:
    """Yields the other Services that must give up an address because this Service has it."""
    for ip in service.addresses:
        yield from (
            other for other in other_users(service, ip, table) if _yields_to(other, service, ip, table)
        )


def _yields_to(service: Service, other: Service, ip: AddressRange, table: AddressTable) -> bool:
    """
    Returns whether both Services have an address without a common sharing key, and `other` keeps it.

    The result depends only on their current state, not on which of them changed last. It therefore also
    resolves duplicates that come from a race, such as a sharing key that changes while another Service joins,
    or a former leader's late write.
    """
    if ip not in service.addresses or _have_common_key(service, other):
        return False
    if _is_superseded(service, other, ip, table):
        return True
    if not other.may_move_name or ip not in other.addresses or _is_superseded(other, service, ip, table):
        return False
    if _shared_under_purelb(service, other):
        return False

    def rank(user: Service) -> tuple[bool, bool, bool, str, str]:
        is_allocated = table.allocated.get(ip) == key_for(user, ip)
        created = user.metadata.get("creationTimestamp", "")
        return not _is_adopted(user), not is_allocated, user.request_changed, created, user.name

    return rank(other) < rank(service)


def _shared_under_purelb(first: Service, second: Service) -> bool:
    """
    Returns whether two Services have inherited an address at which clients reached both of them.

    Their ports count only until both are adopted, so that a later edit of one never moves the other.
    """
    if _is_adopted(first) and _is_adopted(second):
        return True
    return first.is_inherited and second.is_inherited and set(first.ports).isdisjoint(second.ports)


def _is_adopted(service: Service) -> bool:
    """Returns whether this controller has recorded that a Service keeps its addresses from PureLB."""
    return service.is_inherited and service.is_announced


def _have_common_key(first: Service, second: Service) -> bool:
    return bool(first.sharing_key) and first.sharing_key == second.sharing_key


def _is_superseded(service: Service, other: Service, ip: AddressRange, table: AddressTable) -> bool:
    """
    Returns whether only our record gives `service` an address, while clients reach `other` there.

    A node's address proves nothing, because ServiceLB writes it into the status of every Service.
    """
    return service.has_lost(ip) and ip in other.written and ip not in table.node_addresses


def has_duplicate_status(service: Service, table: AddressTable) -> bool:
    """Returns whether an address in the Service's status is also in that of an unrelated Service."""
    return any(
        ip in other.written and not _have_common_key(service, other)
        for ip in service.written
        for other in other_users(service, ip, table)
    )


def inherited_addresses(service: Service, table: AddressTable) -> Iterator[AddressRange]:
    """Yields the Service's addresses that are still in the stale record of another Service."""
    for ip in service.addresses:
        if any(other.has_lost(ip) for other in other_users(service, ip, table)):
            yield ip


def conflicts(service: Service, table: AddressTable) -> Iterator[Event]:
    """Yields a warning for each address that a Service keeps even though it violates the sharing rules."""
    for ip in service.addresses:
        others = other_users(service, ip, table) if service.is_inherited else ()
        if heir := next((it for it in others if it.is_inherited and not _have_common_key(service, it)), None):
            message = (
                f"Service {heir.name} also has {ip} from PureLB, without a common sharing key. Both keep it, "
                "and no further Service can share it. To move this Service to another address: "
                f"{service.re_evaluate_command}"
            )
            yield Event("AddressInUse", message)
            continue
        try:
            check(service, ip, table)
        except WaitError as error:
            yield error.event


def wants_local(service: Service) -> bool:
    """Returns whether a Service shares with `externalTrafficPolicy: Local` and has not muted the warning."""
    return _is_local(service) and bool(service.sharing_key) and ALLOW_LOCAL not in service.annotations


def local_conflicts(service: Service, table: AddressTable) -> Iterator[Event]:
    """
    Yields a warning if Services with `externalTrafficPolicy: Local` and different pods share an address.

    Only one node announces the address, and that node may have no pod of one of the Services.
    """
    competing = (
        other
        for ip in (service.addresses if wants_local(service) else ())
        for other in other_users(service, ip, table)
        if _is_local(other) and other.spec.get("selector") != service.spec.get("selector")
    )
    if rival := next(competing, None):
        message = (
            f"Service {rival.name} shares the address, and also has externalTrafficPolicy Local. The newer "
            "Service is reached only while both have pods on one node. Set its policy to Cluster, or add "
            f"the annotation {ALLOW_LOCAL} to suppress this warning"
        )
        yield Event("LocalConflict", message)


def _is_local(service: Service) -> bool:
    return service.spec.get("externalTrafficPolicy") == "Local"
