"""
Validates pool objects and claims, and builds the messages that explain their problems.

The admission webhook rejects changes with these messages. If the webhook is not installed, the same messages
appear in the object's status.
"""

from __future__ import annotations

from collections.abc import Iterable

from weaveipam.controller.free_list import AddressRange, FreeList
from weaveipam.controller.machine_claims.address_spaces import ANNOTATION
from weaveipam.controller.machine_claims.contract import (
    ClaimFailure,
    ClaimFormat,
    ClaimProblem,
    PoolFormat,
    PoolSettings,
)
from weaveipam.controller.machine_claims.pools import ClaimPool
from weaveipam.controller.machine_claims.restores import ASSIGNED
from weaveipam.kube.client import Object
from weaveipam.kube.informer import key_of

_KEEP_CLAIMS = "Delete a claim only after its machine is gone, because its address can be assigned again"


def parse_settings(form: PoolFormat, item: Object) -> tuple[PoolSettings, str]:
    """
    Parses a pool object.

    Returns its settings and an error message, which is empty if the pool is usable.
    """
    try:
        return form.read(item), ""
    except (ValueError, KeyError, TypeError) as error:
        return PoolSettings(spans=()), invalid_pool_message(form, item, error)


def invalid_pool_message(form: PoolFormat, item: Object, *problems: object) -> str:
    """Returns the message for a pool with invalid settings."""
    return f"{_name_of(form, item)} is invalid. {'; '.join(map(str, problems))}"


def parse_requested_address(form: ClaimFormat, claim: Object) -> AddressRange | None:
    """
    Returns the address that a claim requests, or None if any will do.

    Raises ValueError if the requested address is invalid.
    """
    text = form.requested(claim)
    try:
        return AddressRange.of(text) if text else None
    except ValueError as error:
        raise ValueError(f"the claim asks for an invalid address: {error}") from None


def resolve_required_address(
    form: ClaimFormat, claim: Object, pool: ClaimPool
) -> AddressRange | ClaimFailure | None:
    """Returns the specific address that a claim must get, None if any will do, or why it cannot be served."""
    name = f"{pool.key.kind} {pool.key.name}"
    if pool.item is None:
        return ClaimFailure(ClaimProblem.POOL_MISSING, f"there is no {name}. Create it")
    if not pool.can_assign:
        return ClaimFailure(ClaimProblem.POOL_NOT_READY, pool.error or f"{name} is being deleted")
    preallocated = pool.settings.preallocated.get(claim["metadata"]["name"])
    try:
        requested = parse_requested_address(form, claim)
    except ValueError as error:
        return ClaimFailure(ClaimProblem.INVALID_REQUEST, str(error))
    if preallocated and requested and preallocated != requested:
        message = f"the claim asks for {requested}, but {name} keeps {preallocated} for it"
        return ClaimFailure(ClaimProblem.REQUEST_CONFLICT, message)
    ip = preallocated or requested
    if ip and pool.free_list.span_of(ip) is None:
        return ClaimFailure(ClaimProblem.OUT_OF_RANGE, f"{ip} is not in {name}")
    if ip and not preallocated and pool.free_list.is_reserved(ip):
        return ClaimFailure(ClaimProblem.IN_USE, f"{name} keeps {ip} for another claim")
    return ip


def exhausted_failure(pool: ClaimPool) -> ClaimFailure:
    """Returns the failure for a claim whose pool has no free address."""
    name, total = f"pool {pool.key.name}", pool.free_list.total
    reasons = [overlap_message(pool)] if pool.used_by_neighbours else []
    if pool.blocked:
        reasons.append(f"{_as_subject(pool.blocked)} in use or excluded elsewhere, for example by pods")
    if withheld := pool.withheld():
        reasons.append(_withheld_message(pool, min(withheld)))
    if any(not pool.free_list.is_held(ip) for ip in pool.settings.preallocated.values()):
        reasons.append("It keeps addresses for other claims")
    state = (
        f"{name} has no address for this claim" if reasons else f"{name} is full ({total} of {total} in use)"
    )
    sentences = (state, *reasons, "The claim gets an address as soon as one is free")
    return ClaimFailure(ClaimProblem.EXHAUSTED, ". ".join(sentences))


def in_use_failure(pool: ClaimPool, ip: AddressRange) -> ClaimFailure:
    """Returns the failure for a claim that needs a specific address that is in use."""
    users = [other for other in pool.used_by_neighbours if ip in other.ips()]
    through = f" through {_format_pools(users)}" if users else ""
    state = _withheld_message(pool, ip) if ip in pool.recorded else f"{ip} is in use{through}"
    if not users and (keepers := [other for other in pool.neighbours if ip in other.kept_from(pool)]):
        state = f"{ip} is in the preAllocations of {_format_pools(keepers)}"
    message = f"{state}. The claim gets it as soon as it is free"
    # Also wait for the pool's topic, because the pool may later preallocate another address for the claim.
    return ClaimFailure(ClaimProblem.IN_USE, message, [pool.topic_of(ip), pool.topic])


def _withheld_message(pool: ClaimPool, ip: AddressRange) -> str:
    return f"{ip} is kept for the claim {'/'.join(pool.recorded[ip][0].key)}, which had it before"


def duplicate_advice(pool: ClaimPool, ip: AddressRange, own: Object | None = None) -> str:
    """Returns what to do if an address object other than `own` has the address of a moved machine."""
    keys = {key for (_, key), use in pool.addresses.items() if use.ip == ip}
    others = sorted(keys - {key_of(own)} if own else keys)
    other = f"the IPAddress {'/'.join(others[0])}" if others else "the other IPAddress"
    return (
        f"If no machine uses {other}, delete it and its claim. "
        "Otherwise keep the machine that had the address first, and replace the newer one"
    )


def recorded_address_failure(pool: ClaimPool, ip: AddressRange) -> ClaimFailure:
    """Returns the failure for a moved claim that cannot get the address that it records."""
    problem, why = ClaimProblem.IN_USE, f"is in use. {duplicate_advice(pool, ip)}"
    if not pool.offers(ip):
        problem, why = ClaimProblem.OUT_OF_RANGE, f"is not in {pool.key.kind} {pool.key.name}. Add it"
    message = f"the claim had {ip}, which {why}. If this claim is new, remove its annotation {ASSIGNED}"
    return ClaimFailure(problem, message, [pool.topic_of(ip), pool.topic])


def taken_message(ip: AddressRange, why: object) -> str:
    """Returns the message for a machine's address that the daemons cannot allocate to its claim."""
    return (
        f"another allocation also has {ip}: {why}. If the two are on separate networks, give this pool the "
        f"annotation {ANNOTATION}=NAME. Otherwise this is a duplicate IP, so replace one of its holders"
    )


def overlap_message(pool: ClaimPool) -> str:
    """Returns the message for a pool whose addresses are in use through at least one other pool."""
    return (
        f"Addresses of this pool are in use through {_format_pools(pool.used_by_neighbours)}. "
        f"If that is another network, give one of the pools the annotation {ANNOTATION}=NAME"
    )


def _format_pools(pools: Iterable[ClaimPool]) -> str:
    """Formats the name of the first pool, followed by the number of other pools."""
    first, *others = sorted(pool.key for pool in pools)
    name = f"{first.kind} {'/'.join(filter(None, (first.namespace, first.name)))}"
    if not others:
        return name
    return f"{name} and {len(others)} more pool{'s' if len(others) > 1 else ''}"


def addresses_outside(settings: PoolSettings, ips: Iterable[AddressRange]) -> tuple[AddressRange, ...]:
    """Returns those of the given addresses that are outside a pool's ranges, sorted."""
    free_list = FreeList(settings.spans, block=settings.block)
    return tuple(sorted({ip for ip in ips if free_list.span_of(ip) is None}))


def out_of_range_message(form: PoolFormat, item: Object, ips: Iterable[AddressRange]) -> str:
    """Returns the message for addresses that are in use but outside their pool. `ips` must not be empty."""
    name = _name_of(form, item)
    return f"{_as_subject(ips)} in use, but not in {name}. Extend the pool. {_KEEP_CLAIMS}"


def blocked_deletion_message(form: PoolFormat, item: Object, ips: Iterable[AddressRange]) -> str:
    """Returns the message for a pool whose deletion is blocked by `ips`, which must not be empty."""
    return f"{_name_of(form, item)} cannot be deleted yet. {_as_subject(ips)} in use. {_KEEP_CLAIMS}"


def deleted_message(form: PoolFormat, item: Object) -> str:
    """Returns the warning for a deleted pool that still has claims."""
    return (
        f"{_name_of(form, item)} was deleted, and will vanish with its last claim. It keeps serving until "
        "then, so keep the claims of running machines. If you still need the pool, apply it again afterwards"
    )


def _name_of(form: PoolFormat, item: Object) -> str:
    return f"{form.kind.name} {item['metadata']['name']}"


def _as_subject(ips: Iterable[AddressRange]) -> str:
    """Formats the start of a sentence, such as "10.0.0.1 is" or "10.0.0.1 and 2 more addresses are"."""
    first, *others = sorted(set(ips))
    if not others:
        return f"{first} is"
    return f"{first} and {len(others)} more address{'es' if len(others) > 1 else ''} are"
