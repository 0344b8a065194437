"""
Allocates, updates and releases the single addresses that k8s-ipam claims request.

A *static* claim specifies its address, whereas a *dynamic* claim has a label selector for the prefixes to
allocate from. A selector can also match another claim's static address, for example to find a gateway. If it
matches no prefix but does match such an address, the claim gets a *reference*: an allocation of a dummy
address, whose label records the selected address. A static address cannot be released while references to it
exist.

In all functions, `plan` is a snapshot of the network instance's prefixes, and `current` is the address or
reference that the claim has now.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import ip_network

from weaveipam.client.errors import DaemonError
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.refusals import Reason as Refusal
from weaveipam.integrations.nephio import names, placement
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.plan import Address, InstancePlan, Ip, PlanPrefix
from weaveipam.integrations.nephio.store import PlanStore
from weaveipam.integrations.nephio.values import GATEWAY_LABEL, Claim


async def fits(store: PlanStore, plan: InstancePlan, claim: Claim, current: Address) -> bool:
    """Returns whether a claim's current address still satisfies the claim, so that it can be kept."""
    if claim.is_prefix or current.labels.get(names.KIND) != claim.kind:
        return False
    if not current.is_reference:
        return placement.satisfies(plan, claim, current.block)
    if claim.static is not None or not plan.enclosing(current.ip):
        return False
    target = await store.allocation_at(plan.instance, current.ip)
    return current.ip in placement.selected_addresses(plan, claim, [target] if target else [])


async def is_dangling(store: PlanStore, plan: InstancePlan, current: Address) -> bool:
    """
    Returns whether `current` is a reference whose target is no longer a static address or a gateway.

    Such a reference is unsafe, because its target could be allocated to any other claim.
    """
    if not current.is_reference or any(
        current.ip == prefix.own_gateway for prefix in plan.enclosing(current.ip)
    ):
        return False
    target = await store.allocation_at(plan.instance, current.ip)
    return target is None or names.STATIC not in target.labels


def _allocation_labels(
    claim: Claim, labels: Mapping[str, str], refers_to: Ip | None = None
) -> dict[str, str]:
    """Returns the labels to store with a claim's allocation: `labels` plus the planner's own."""
    stored = {**labels, names.KIND: claim.kind.value}
    if claim.static is not None:
        stored[names.STATIC] = "true"
    return stored | ({names.REFERS: str(refers_to)} if refers_to else {})


async def update(
    store: PlanStore, plan: InstancePlan, claim: Claim, labels: Mapping[str, str], current: Address
) -> Address:
    """Changes an address's labels by releasing and reallocating it, because labels are immutable."""
    stored = _allocation_labels(claim, labels, current.ip if current.is_reference else None)
    if stored == current.labels:
        return current
    if names.STATIC not in stored:
        await _check_unreferenced(store, plan, current)
    await store.release(plan.instance, [current])
    if current.is_reference:
        return await store.allocate(plan.instance, current.key, stored, ())
    return await _allocate_at(store, plan, claim, stored, current.ip, list(PrefixKind))


async def create(store: PlanStore, plan: InstancePlan, claim: Claim, labels: Mapping[str, str]) -> Address:
    """
    Allocates an address, or a reference to one, for a claim that has no allocation.

    If the status of a dynamic claim shows a previous address (`claim.hint`), that address is tried first.
    """
    stored = _allocation_labels(claim, labels)
    if claim.static is not None:
        return await _allocate_at(store, plan, claim, stored, claim.static.ip)
    if claim.hint is not None and placement.satisfies(plan, claim, ip_network(claim.hint.ip)):
        try:
            return await _allocate_at(
                store, plan, claim, stored, claim.hint.ip, placement.hint_kinds(plan, claim)
            )
        except PlanError as error:
            if error.reason is Reason.UNAVAILABLE:
                raise
    sources = placement.sources(plan, claim)
    if not sources:
        return await _create_reference(store, plan, claim, labels)
    if claim.index is not None:
        address = placement.block_at_index(sources[0], claim, claim.index)[0]
        return await _allocate_at(store, plan, claim, stored, address, placement.source_kinds(claim))
    open_sources = [source for source in sources if not plan.is_filled(source)]
    if not open_sources:
        raise placement.no_room_error(claim, sources)
    try:
        return await store.allocate(plan.instance, names.key_of(claim.owner), stored, open_sources)
    except DaemonError as error:
        if error.reason == Refusal.EXHAUSTED:
            await _check_reachable(store, plan, open_sources)
            raise placement.no_room_error(claim, sources) from None
        raise


async def _check_reachable(store: PlanStore, plan: InstancePlan, sources: Sequence[PlanPrefix]) -> None:
    """Raises PlanError if an unreachable daemon may own free addresses in any of the prefixes."""
    for source in sources:
        # Only the list of unreachable members matters here. The label filter keeps the response small.
        (await store.addresses(plan.instance, source.block, label=f"{names.STATIC}=true")).require_complete()


async def _allocate_at(
    store: PlanStore,
    plan: InstancePlan,
    claim: Claim,
    stored: Mapping[str, str],
    address: Ip,
    kinds: Sequence[PrefixKind] = (),
) -> Address:
    """Allocates a specific address. `kinds`, if given, lists the kinds that its parent prefix may have."""
    parent = placement.parent_of_address(plan, claim.kind, address, kinds)
    try:
        return await store.allocate(plan.instance, names.key_of(claim.owner), stored, [parent], address)
    except DaemonError as error:
        if error.reason not in {Refusal.IN_USE, Refusal.NOT_OWNER, Refusal.EXHAUSTED}:
            raise
        occupant = await store.allocation_at(plan.instance, address)
        if occupant is None or occupant.owner == claim.owner:
            raise
        detail = f"The {occupant} is in use. Choose another address, or delete that claim if it is obsolete."
        raise PlanError(Reason.TAKEN, detail) from None


async def _create_reference(
    store: PlanStore, plan: InstancePlan, claim: Claim, labels: Mapping[str, str]
) -> Address:
    """Creates a reference to the static address that a claim selects. Used if no prefix matches."""
    statics = await store.claims(plan.instance, label=f"{names.STATIC}=true")
    selected = placement.selected_addresses(plan, claim, statics.allocations)
    if not selected or (claim.hint is not None and claim.hint.ip not in selected):
        statics.require_complete()  # raises if an unreachable daemon may have the right address
    if not selected:
        raise placement.no_source_error(plan, claim)
    address = claim.hint.ip if claim.hint is not None and claim.hint.ip in selected else selected[0]
    return await store.allocate(
        plan.instance, names.key_of(claim.owner), _allocation_labels(claim, labels, address), ()
    )


async def record_gateway(
    store: PlanStore, plan: InstancePlan, current: Address, *, is_releasing: bool = False
) -> None:
    """
    Records in a network prefix's labels whether an address is the network's gateway.

    This saves other claims from searching for the gateway. Set `is_releasing` if the address is about to be
    released.
    """
    enclosing = plan.enclosing(current.ip)
    if current.is_reference or not enclosing or enclosing[0].kind is not PrefixKind.NETWORK:
        return
    # The label stores the gateway as an offset from the start of the prefix.
    host, recorded = str(int(current.ip) - int(enclosing[0].block[0])), enclosing[0].labels.get(names.GATEWAY)
    is_gateway = current.labels.get(GATEWAY_LABEL) == "true" and not is_releasing
    # There are two cases in which the label changes: this address is a gateway and none is recorded yet, or
    # this address is recorded but is no longer a gateway.
    if recorded == (None if is_gateway else host):
        await store.label(enclosing[0], names.GATEWAY, host if is_gateway else None)


async def delete(store: PlanStore, plan: InstancePlan, current: Address) -> None:
    """Releases an address. Raises PlanError if other claims refer to it."""
    await _check_unreferenced(store, plan, current)
    await record_gateway(store, plan, current, is_releasing=True)
    await store.release(plan.instance, [current])


async def restore(store: PlanStore, plan: InstancePlan, current: Address) -> None:
    """
    Undoes `delete` by allocating the same address again.

    The address is normally still free, because a released address is not reused during its cooldown unless
    its prefix is full.
    """
    if current.is_reference:
        await store.allocate(plan.instance, current.key, current.labels, ())
    else:
        await store.allocate(
            plan.instance, current.key, current.labels, plan.enclosing(current.ip)[:1], current.ip
        )
        await record_gateway(store, await store.plan(plan.instance), current)


async def _check_unreferenced(store: PlanStore, plan: InstancePlan, current: Address) -> None:
    if names.STATIC not in current.labels:
        return
    listing = await store.claims(plan.instance, label=f"{names.REFERS}={current.ip}")
    if references := listing.allocations or listing.require_complete():
        more = f" and {len(references) - 1} more" if references[1:] else ""
        detail = (
            f"The {current} stays, because it is selected by {references[0].owner}{more}. Delete these first."
        )
        raise PlanError(Reason.REFERRED, detail)
