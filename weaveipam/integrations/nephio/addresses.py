"""Allocates and releases the addresses of claims, and their references to the addresses of others."""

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


async def fits(store: PlanStore, plan: InstancePlan, claim: Claim, held: Address) -> bool:
    """Whether a claim keeps its address."""
    if claim.is_prefix or held.labels.get(names.KIND) != claim.kind:
        return False
    if not held.is_reference:
        return placement.suits(plan, claim, held.block)
    if claim.static is not None or not plan.around(held.ip):
        return False
    target = await store.user(plan.instance, held.ip)
    return held.ip in placement.selected_addresses(plan, claim, [target] if target else [])


async def is_dangling(store: PlanStore, plan: InstancePlan, held: Address) -> bool:
    """Whether it refers to an address that its owner no longer has, and that others can get."""
    if not held.is_reference or any(held.ip == prefix.own_gateway for prefix in plan.around(held.ip)):
        return False
    target = await store.user(plan.instance, held.ip)
    return target is None or names.STATIC not in target.labels


def _stored(claim: Claim, labels: Mapping[str, str], refers_to: Ip | None = None) -> dict[str, str]:
    stored = {**labels, names.KIND: claim.kind.value}
    if claim.static is not None:
        stored[names.STATIC] = "true"
    return stored | ({names.REFERS: str(refers_to)} if refers_to else {})


async def update(
    store: PlanStore, plan: InstancePlan, claim: Claim, labels: Mapping[str, str], held: Address
) -> Address:
    """Changes the labels of an address. The daemons cannot, so it is released and allocated again."""
    stored = _stored(claim, labels, held.ip if held.is_reference else None)
    if stored == held.labels:
        return held
    if names.STATIC not in stored:
        await _check_unreferred(store, plan, held)
    await store.release(plan.instance, [held])
    if held.is_reference:
        return await store.allocate(plan.instance, held.key, stored, ())
    return await _allocate_at(store, plan, claim, stored, held.ip, list(PrefixKind))


async def create(store: PlanStore, plan: InstancePlan, claim: Claim, labels: Mapping[str, str]) -> Address:
    """Gives an address to a claim that has nothing."""
    stored = _stored(claim, labels)
    if claim.static is not None:
        return await _allocate_at(store, plan, claim, stored, claim.static.ip)
    if claim.hint is not None and placement.suits(plan, claim, ip_network(claim.hint.ip)):
        try:
            return await _allocate_at(
                store, plan, claim, stored, claim.hint.ip, placement.hint_kinds(plan, claim)
            )
        except PlanError as error:
            if error.reason is Reason.UNAVAILABLE:
                raise
    sources = placement.sources(plan, claim)
    if not sources:
        return await _refer(store, plan, claim, labels)
    if claim.index is not None:
        address = placement.indexed(sources[0], claim, claim.index)[0]
        return await _allocate_at(store, plan, claim, stored, address, placement.source_kinds(claim))
    open_sources = [source for source in sources if not plan.is_filled(source)]
    if not open_sources:
        raise placement.no_room(claim, sources)
    try:
        return await store.allocate(plan.instance, names.key_of(claim.owner), stored, open_sources)
    except DaemonError as error:
        if error.reason == Refusal.EXHAUSTED:
            await _check_reachable(store, plan, open_sources)
            raise placement.no_room(claim, sources) from None
        raise


async def _check_reachable(store: PlanStore, plan: InstancePlan, sources: Sequence[PlanPrefix]) -> None:
    """Refuses if a silent daemon may have free addresses of some prefixes."""
    for source in sources:
        # Only the silent members matter, and the label keeps the list short.
        (await store.addresses(plan.instance, source.block, label=f"{names.STATIC}=true")).complete()


async def _allocate_at(
    store: PlanStore,
    plan: InstancePlan,
    claim: Claim,
    stored: Mapping[str, str],
    address: Ip,
    kinds: Sequence[PrefixKind] = (),
) -> Address:
    parent = placement.parent_of_address(plan, claim.kind, address, kinds)
    try:
        return await store.allocate(plan.instance, names.key_of(claim.owner), stored, [parent], address)
    except DaemonError as error:
        if error.reason not in {Refusal.IN_USE, Refusal.NOT_OWNER, Refusal.EXHAUSTED}:
            raise
        user = await store.user(plan.instance, address)
        if user is None or user.owner == claim.owner:
            raise
        detail = f"The {user} is in use. Choose another address, or delete that claim."
        raise PlanError(Reason.TAKEN, detail) from None


async def _refer(store: PlanStore, plan: InstancePlan, claim: Claim, labels: Mapping[str, str]) -> Address:
    """Gives a claim that selects no prefix the static address that it selects."""
    statics = await store.claims(plan.instance, label=f"{names.STATIC}=true")
    selected = placement.selected_addresses(plan, claim, statics.found)
    if not selected or (claim.hint is not None and claim.hint.ip not in selected):
        statics.complete()  # refused if the right one may be at a silent daemon
    if not selected:
        raise placement.no_source(plan, claim)
    address = claim.hint.ip if claim.hint is not None and claim.hint.ip in selected else selected[0]
    return await store.allocate(plan.instance, names.key_of(claim.owner), _stored(claim, labels, address), ())


async def note_gateway(store: PlanStore, plan: InstancePlan, held: Address, *, goes: bool = False) -> None:
    """Notes in a network whether an address is its gateway, so that other claims need not search for it."""
    around = plan.around(held.ip)
    if held.is_reference or not around or around[0].kind is not PrefixKind.NETWORK:
        return
    host, noted = str(int(held.ip) - int(around[0].block[0])), around[0].labels.get(names.GATEWAY)
    is_gateway = held.labels.get(GATEWAY_LABEL) == "true" and not goes
    if noted == (None if is_gateway else host):
        await store.label(around[0], names.GATEWAY, host if is_gateway else None)


async def delete(store: PlanStore, plan: InstancePlan, held: Address) -> None:
    """Releases an address, unless other claims refer to it."""
    await _check_unreferred(store, plan, held)
    await note_gateway(store, plan, held, goes=True)
    await store.release(plan.instance, [held])


async def restore(store: PlanStore, plan: InstancePlan, held: Address) -> None:
    """Undoes `delete`. The cooldown has kept the address free, unless its prefix is full."""
    if held.is_reference:
        await store.allocate(plan.instance, held.key, held.labels, ())
    else:
        await store.allocate(plan.instance, held.key, held.labels, plan.around(held.ip)[:1], held.ip)
        await note_gateway(store, await store.plan(plan.instance), held)


async def _check_unreferred(store: PlanStore, plan: InstancePlan, held: Address) -> None:
    if names.STATIC not in held.labels:
        return
    listed = await store.claims(plan.instance, label=f"{names.REFERS}={held.ip}")
    if references := listed.found or listed.complete():
        more = f" and {len(references) - 1} more" if references[1:] else ""
        detail = (
            f"The {held} stays, because it is selected by {references[0].owner}{more}. Delete these first."
        )
        raise PlanError(Reason.REFERRED, detail)
