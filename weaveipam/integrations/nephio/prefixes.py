"""
Creates, updates and deletes the prefixes that k8s-ipam claims request.

Each prefix is stored as a pool. A *static* claim specifies its prefix, whereas a *dynamic* claim specifies
only a length, and a selector for the parent prefixes to take it from. In all functions, `plan` is a snapshot
of the network instance's prefixes, and `current` is the prefix that the claim has now.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from weaveipam.integrations.nephio import inheritance, names, placement
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.plan import InstancePlan, PlanPrefix
from weaveipam.integrations.nephio.store import PlanStore
from weaveipam.integrations.nephio.values import GATEWAY_LABEL, Block, Claim


def fits(plan: InstancePlan, claim: Claim, current: PlanPrefix) -> bool:
    """Returns whether a claim's current prefix still satisfies the claim, so that it can be kept."""
    return claim.is_prefix and current.kind is claim.kind and placement.satisfies(plan, claim, current.block)


def desired_prefix(
    claim: Claim, block: Block, labels: Mapping[str, str], current: PlanPrefix | None = None
) -> PlanPrefix:
    """
    Returns the desired state of a claim's prefix at `block`.

    Pass `current` if the claim already has that block, so that its recorded gateway is preserved.
    """
    stored = dict(labels)
    if claim.static is not None and (host := int(claim.static.ip) - int(block[0])):
        stored[names.HOST] = str(host)
    elif claim.labels.get(GATEWAY_LABEL) == "true" and inheritance.is_inherited(claim, block):
        stored[names.HOST] = "0"
    if current is not None and names.GATEWAY in current.labels:
        stored[names.GATEWAY] = current.labels[names.GATEWAY]
    return PlanPrefix(names.pool_of(claim.instance, claim.owner), claim.kind, block, stored)


async def update(store: PlanStore, plan: InstancePlan, current: PlanPrefix, new: PlanPrefix) -> None:
    """Changes a prefix's labels and `own_address`. The prefixes and addresses inside it are not affected."""
    own = new.own_address
    if (
        own is not None
        and own != current.own_address
        and (occupant := await store.allocation_at(plan.instance, own))
    ):
        detail = (
            f"The {occupant} is in use. Write the prefix with another host part, or delete that claim if it "
            "is obsolete."
        )
        raise PlanError(Reason.TAKEN, detail)
    if new != current:
        await store.put(plan.instance, new, exists=True)


async def create(store: PlanStore, plan: InstancePlan, claim: Claim, labels: Mapping[str, str]) -> PlanPrefix:
    """Creates the prefix for a claim that has no allocation."""
    if claim.static is not None:
        return await _create_at(store, plan, claim, desired_prefix(claim, claim.static.network, labels))
    if claim.hint is not None and placement.satisfies(plan, claim, claim.hint.network):
        try:
            return await _create_at(store, plan, claim, desired_prefix(claim, claim.hint.network, labels))
        except PlanError as error:
            if error.reason is Reason.UNAVAILABLE:
                raise
    return await _create_at(
        store, plan, claim, desired_prefix(claim, await _choose_block(store, plan, claim), labels)
    )


async def _choose_block(store: PlanStore, plan: InstancePlan, claim: Claim) -> Block:
    """Chooses a free block for a dynamic claim, avoiding addresses that unreachable daemons own."""
    assert claim.length is not None, "a dynamic prefix has a length"
    sources = placement.sources(plan, claim)
    if not sources:
        raise placement.no_source_error(plan, claim)
    if claim.index is not None:
        return placement.block_at_index(sources[0], claim, claim.index)
    incomplete = []
    for source in sources:
        listing = await store.addresses(plan.instance, source.block, pool=source.pool)
        used, gaps = [address.block for address in listing.allocations], plan.gaps(source.block)
        avoided = await store.unreachable_ranges(plan.instance, listing, source.block.version)
        if block := placement.best_fit(source.block, used, claim.length, avoided, gaps):
            return block
        if avoided and placement.best_fit(source.block, used, claim.length, among=gaps):
            incomplete.append(listing)
    for listing in incomplete:
        listing.require_complete()  # raises, because an unreachable daemon may have room
    raise placement.no_room_error(claim, sources)


async def _create_at(store: PlanStore, plan: InstancePlan, claim: Claim, new: PlanPrefix) -> PlanPrefix:
    """Creates the prefix `new`, and moves the parent's addresses that lie inside it to the new prefix."""
    placement.check_prefix(plan, claim, new.block)
    outer = plan.enclosing(new.block)[:1]
    allocations = (await store.addresses(plan.instance, new.block)).require_complete() if outer else []
    moved = [address for address in allocations if plan.enclosing(address.ip)[:1] == outer]
    placement.check_addresses_inside(new, moved)
    # The daemons can create a pool only where no address is allocated. So release the existing addresses, and
    # allocate them again afterwards. In between, the cooldown of released addresses keeps other clients from
    # getting them.
    parents = outer
    try:
        await store.release(plan.instance, moved)
        await store.put(plan.instance, new)
        parents = [new]
    finally:
        for address in moved:
            await store.allocate(plan.instance, address.key, address.labels, parents, address.ip)
    return new


async def restore(store: PlanStore, plan: InstancePlan, current: PlanPrefix) -> None:
    """Recreates a deleted prefix, without its former contents."""
    labels = {name: value for name, value in current.labels.items() if name != names.GATEWAY}
    await store.put(plan.instance, replace(current, labels=labels))


async def delete(store: PlanStore, plan: InstancePlan, current: PlanPrefix) -> None:
    """Deletes a prefix, all prefixes and addresses inside it, and any references to those addresses."""
    nested = [*reversed(plan.inside(current.block)), current]
    inside = (await store.addresses(plan.instance, current.block)).require_complete()
    records = await store.records(plan.instance)
    can_be_selected = any(names.STATIC in address.labels for address in inside) or any(
        prefix.own_gateway for prefix in nested
    )
    # Other claims can hold references to static addresses and gateways, and those references must be deleted
    # too. So if the prefix contains such an address, an incomplete list of references is not good enough.
    if records.unanswered and can_be_selected:
        records = await store.claims(plan.instance)
        records.require_complete()
    references = [
        record for record in records.allocations if record.is_reference and record.ip in current.block
    ]
    await store.release(plan.instance, references + inside)
    for prefix in nested:
        await store.delete_pool(prefix.pool)
