"""Creates, changes and deletes the prefixes of claims."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from weaveipam.planning import deciding, naming
from weaveipam.planning.errors import PlanError, Reason
from weaveipam.planning.plan import Address, Plan, Prefix
from weaveipam.planning.store import Store
from weaveipam.planning.values import Block, Claim


def fits(plan: Plan, claim: Claim, held: Prefix) -> bool:
    """Whether a claim keeps its prefix."""
    return claim.is_prefix and held.kind is claim.kind and deciding.suits(plan, claim, held.block)


def wanted(claim: Claim, block: Block, labels: Mapping[str, str], held: Prefix | None = None) -> Prefix:
    """The prefix that a claim should have. `held` is the one with the same block that it has."""
    stored = dict(labels)
    if claim.static is not None and (host := int(claim.static.ip) - int(block[0])):
        stored[naming.HOST] = str(host)
    if held is not None and naming.GATEWAY in held.labels:
        stored[naming.GATEWAY] = held.labels[naming.GATEWAY]
    return Prefix(naming.pool_of(claim.instance, claim.owner), claim.kind, block, stored)


async def update(store: Store, plan: Plan, held: Prefix, new: Prefix) -> None:
    """Changes the labels and the own address of a prefix. Everything inside it stays."""
    is_moved = new.own_address not in {None, held.own_address}
    if is_moved and (user := await store.find(plan.instance, str(new.own_address))):
        detail = f"The {user} is in use. Delete that claim, or write the prefix with another host part."
        raise PlanError(Reason.TAKEN, detail)
    if new != held:
        await store.put(plan.instance, new, exists=True)


async def create(store: Store, plan: Plan, claim: Claim, labels: Mapping[str, str]) -> Prefix:
    """Creates the prefix of a claim that has nothing."""
    if claim.static is not None:
        return await _create_at(store, plan, claim, wanted(claim, claim.static.network, labels))
    if claim.hint is not None and deciding.suits(plan, claim, claim.hint.network):
        try:
            return await _create_at(store, plan, claim, wanted(claim, claim.hint.network, labels))
        except PlanError as error:
            if error.reason is Reason.UNAVAILABLE:
                raise
    return await _create_at(store, plan, claim, wanted(claim, await _choose(store, plan, claim), labels))


async def _choose(store: Store, plan: Plan, claim: Claim) -> Block:
    assert claim.length is not None, "a dynamic prefix has a length"
    sources = deciding.sources(plan, claim)
    if not sources:
        raise deciding.no_source(plan, claim)
    if claim.index is not None:
        return deciding.indexed(sources[0], claim, claim.index)
    for source in sources:
        used = [inner.block for inner in plan.inside(source.block)]
        used += [address.block for address in await store.addresses(plan.instance, pool=source.pool)]
        if block := deciding.best_fit(source.block, used, claim.length):
            return block
    raise deciding.no_room(claim, sources)


async def _create_at(store: Store, plan: Plan, claim: Claim, new: Prefix) -> Prefix:
    deciding.check_prefix(plan, claim, new.block)
    outer = plan.around(new.block)[:1]
    found = await store.addresses(plan.instance, range=str(new.block)) if outer else []
    moved = [address for address in found if plan.around(address.ip)[:1] == outer]
    deciding.check_addresses_inside(new, moved)
    # The daemons create a pool only where no address is in use. Released ones are in cooldown meanwhile.
    parents = outer
    try:
        await store.release(plan.instance, moved)
        await store.put(plan.instance, new)
        parents = [new]
    finally:
        for address in moved:
            await store.allocate(plan.instance, address.key, address.labels, parents, address.ip)
    return new


async def restore(store: Store, plan: Plan, held: Prefix) -> None:
    """Creates a deleted prefix again, without what it contained."""
    labels = {name: value for name, value in held.labels.items() if name != naming.GATEWAY}
    await store.put(plan.instance, replace(held, labels=labels))


async def delete(store: Store, plan: Plan, held: Prefix) -> None:
    """Deletes a prefix with all prefixes and addresses in it, and the references to these."""
    records = await store.records(plan.instance)
    references: list[Address] = [
        record for record in records if record.is_reference and record.ip in held.block
    ]
    await store.release(
        plan.instance, references + await store.addresses(plan.instance, range=str(held.block))
    )
    for prefix in [*reversed(plan.inside(held.block)), held]:
        await store.delete_pool(prefix.pool)
