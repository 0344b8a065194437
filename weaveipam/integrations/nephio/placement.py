"""
Decides where a k8s-ipam claim can be placed, and whether its current allocation still satisfies it.

Prefixes are nested, and each has a *kind* that determines what it may contain. For example, an `aggregate`
can contain a `network`, which contains host addresses. This module uses the following terms:

- The *plan* is a snapshot of all prefixes in one network instance.
- A *static* claim specifies its prefix or address, and a *dynamic* claim has a label selector instead.
- The *sources* of a dynamic claim are the prefixes of a suitable kind that match its selector.
- A claim's *hint* is the result that it got previously.

This module performs no I/O, and reports rejections as PlanError.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from ipaddress import ip_network

from ring.address import Range, blocks, subtract
from weaveipam.core.protocol.nesting import ADDRESS_PARENTS, ADDRESS_SOURCES, PARENTS, PrefixKind
from weaveipam.core.protocol.selectors import Operator, Selector
from weaveipam.integrations.nephio import inheritance, names
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.plan import Address, InstancePlan, Ip, PlanPrefix, order, range_of
from weaveipam.integrations.nephio.values import GATEWAY_LABEL, NAME_LABEL, Block, Claim, Holding, Query

KIND_LABEL = "nephio.org/prefix-kind"
_GATEWAY = {GATEWAY_LABEL: "true", names.KIND: PrefixKind.NETWORK.value}


def check_prefix(plan: InstancePlan, claim: Claim, block: Block) -> None:
    """Raises PlanError if a new prefix is incompatible with the prefixes around it or inside it."""
    if block.overlaps(names.OWN_RANGES):
        detail = f"The prefix {block} overlaps {names.OWN_RANGES}, which every instance uses itself."
        raise PlanError(Reason.INVALID, f"{detail} Choose another one.")
    if existing := plan.at(block):
        detail = f"The prefix {block} exists already, as the {existing}. Choose another prefix"
        alternative = (
            ", or claim one address with an IPClaim without createPrefix"
            if existing.kind is PrefixKind.NETWORK
            else ""
        )
        raise PlanError(Reason.TAKEN, f"{detail}{alternative}.")
    if not claim.may_be_outermost or plan.enclosing(block):
        _parent(plan, block, f"The {claim.kind} prefix {block}", PARENTS[claim.kind])
    if claim.kind is not PrefixKind.AGGREGATE and (inside := plan.inside(block)):
        raise _nesting_error(claim.kind, block, inside[0])


def check_addresses_inside(new: PlanPrefix, addresses: Iterable[Address]) -> None:
    """Raises PlanError if a new prefix cannot become the parent of the existing addresses in its range."""
    for address in addresses:
        is_host = address.labels.get(names.KIND) == new.kind == PrefixKind.NETWORK and not new.reserves(
            address.ip
        )
        if address.owner is None or not (is_host or new.kind is PrefixKind.AGGREGATE):
            raise _nesting_error(new.kind, new.block, address)


def parent_of_address(
    plan: InstancePlan, kind: PrefixKind, address: Ip, allowed: Sequence[PrefixKind] = ()
) -> PlanPrefix:
    """
    Returns the prefix from which a specific address must be allocated, or raises PlanError.

    `allowed`, if given, overrides the kinds that this parent prefix may have.
    """
    what = f"The {kind} address {address}"
    parent = _parent(plan, ip_network(address), what, allowed or ADDRESS_PARENTS[kind])
    if parent.reserves(address):
        raise PlanError(Reason.TAKEN, f"{what} is reserved by the {parent}. Choose another address.")
    return parent


def _parent(plan: InstancePlan, block: Block, what: str, allowed: Sequence[PrefixKind]) -> PlanPrefix:
    """Returns a block's direct parent. Raises PlanError if there is none, or its kind is not `allowed`."""
    enclosing, kinds = plan.enclosing(block), " or ".join(allowed)
    if not enclosing:
        raise PlanError(
            Reason.NO_PARENT,
            f"{what} is in no prefix of the network instance {plan.instance}. "
            "An aggregate prefix is required: add one to spec.prefixes of the NetworkInstance.",
        )
    if enclosing[0].kind not in allowed:
        raise PlanError(
            Reason.NESTING,
            f"{what} must be directly in a prefix of kind {kinds}, but it is in the {enclosing[0]}. "
            "Choose other addresses or another kind, or create such a prefix first.",
        )
    return enclosing[0]


def _nesting_error(kind: PrefixKind, block: Block, child: PlanPrefix | Address) -> PlanError:
    return PlanError(
        Reason.NESTING,
        f"The {kind} prefix {block} cannot be created around the {child}, which was claimed before. "
        "Choose another prefix, or delete that claim if it is obsolete.",
    )


def sources(plan: InstancePlan, claim: Claim) -> list[PlanPrefix]:
    """
    Returns the prefixes from which a dynamic claim can allocate, in the order in which to try them.

    Only the matching prefixes of the most preferred kind and IP version are returned. So if a network is
    full, a claim fails instead of getting an address from the aggregate around it.
    """
    candidates = [
        prefix
        for prefix in plan.matching(claim.selector)
        if prefix.kind in source_kinds(claim)
        and claim.family in {None, prefix.block.version}
        and (claim.length is None or prefix.block.prefixlen < claim.length)
    ]

    def rank(prefix: PlanPrefix) -> tuple[int, int]:
        return source_kinds(claim).index(prefix.kind), prefix.block.version

    best = min(map(rank, candidates), default=None)
    return [prefix for prefix in candidates if rank(prefix) == best]


def source_kinds(claim: Claim) -> Sequence[PrefixKind]:
    """Returns the kinds of prefix from which a dynamic claim can allocate, in order of preference."""
    if claim.is_prefix:
        return PARENTS[claim.kind][::-1]
    may_name_aggregate = any(
        requirement.key == KIND_LABEL
        or (requirement.key == NAME_LABEL and requirement.operator is Operator.IN)
        for requirement in claim.selector.requirements
    )
    # Unless the selector explicitly selects by kind or name, a network address must not come from an
    # aggregate. It would have no gateway, and it could prevent the intended network from being created later.
    if claim.kind is PrefixKind.NETWORK and not may_name_aggregate:
        return (PrefixKind.NETWORK,)
    return ADDRESS_SOURCES[claim.kind]


def hint_kinds(plan: InstancePlan, claim: Claim) -> Sequence[PrefixKind]:
    """
    Returns the kinds of prefix from which a claim can get its previous address back.

    Unlike `source_kinds`, k8s-ipam also allocates network addresses directly from aggregates. If the hint has
    the prefix of an aggregate, it may date from k8s-ipam, so aggregates are allowed too.
    """
    hinted = plan.at(claim.hint.network) if claim.hint else None
    return (
        ADDRESS_SOURCES[claim.kind] if hinted and hinted.kind is PrefixKind.AGGREGATE else source_kinds(claim)
    )


def no_source_error(plan: InstancePlan, claim: Claim) -> PlanError:
    """Returns the error for a dynamic claim that has no `sources`."""
    selected = f" matches the selector {claim.selector}" if claim.selector.requirements else " exists"
    if not plan.matching(claim.selector):
        detail = f"No prefix of the network instance {plan.instance}{selected}"
    else:
        family = f"IPv{claim.family} " if claim.family else ""
        shorter = f" that is shorter than /{claim.length}" if claim.length is not None else ""
        detail = f"No {family}prefix of kind {' or '.join(source_kinds(claim))}{shorter}{selected}"
    return PlanError(Reason.NO_PARENT, f"{detail}. Create such a prefix, or change the claim.")


def no_room_error(claim: Claim, full: Sequence[PlanPrefix]) -> PlanError:
    """Returns the error for a dynamic claim whose `sources` are full."""
    wanted = "address" if claim.length is None else f"/{claim.length}"
    others = f", nor in {len(full) - 1} more matching prefixes" if full[1:] else ""
    detail = f"There is no free {wanted} in the {full[0]}{others}. Add a prefix, or delete unused claims."
    return PlanError(Reason.EXHAUSTED, detail)


def block_at_index(source: PlanPrefix, claim: Claim, index: int) -> Block:
    """Returns the address or block at a zero-based index in a prefix, or raises PlanError."""
    bits = source.block.max_prefixlen
    length = bits if claim.length is None else claim.length
    count = 1 << (length - source.block.prefixlen)
    if index >= count:
        detail = f"The index {index} is beyond the {source}. Use an index from 0 to {count - 1}."
        raise PlanError(Reason.EXHAUSTED, detail)
    return ip_network((source.block[index << (bits - length)], length))


def best_fit(
    space: Block,
    used: Iterable[Block],
    length: int,
    avoided: Iterable[Range] = (),
    among: Sequence[Range] | None = None,
) -> Block | None:
    """
    Returns a free block of the given prefix length by best fit, or None if `space` has no room.

    The block is at the start of the smallest free CIDR that is large enough, and ties go to the lowest
    address. `used` and `avoided` are not free. `among`, if given, restricts the search to those parts of
    `space`.
    """
    size = 1 << (space.max_prefixlen - length)
    gaps = subtract((range_of(space),) if among is None else among, [*map(range_of, used), *avoided])
    free = [(part.size, part.start) for gap in gaps for part in blocks(gap) if part.size >= size]
    return type(space)((min(free)[1], length)) if free else None


def satisfies(plan: InstancePlan, claim: Claim, block: Block) -> bool:
    """Returns whether a block or address satisfies a claim, so that the claim may keep or regain it."""
    if claim.static is not None:
        return block == (claim.static.network if claim.is_prefix else ip_network(claim.static.ip))
    if inheritance.is_inherited(claim, block):
        claim = replace(claim, family=None, index=None)
    length = block.max_prefixlen if claim.length is None else claim.length
    if block.prefixlen != length or claim.family not in {None, block.version}:
        return False
    kinds = source_kinds(claim) if claim.is_prefix else ADDRESS_SOURCES[claim.kind]
    selected = [
        prefix
        for prefix in plan.enclosing(block)
        if prefix.kind in kinds and claim.selector.matches(plan.labels_of(prefix))
    ]
    return any(
        claim.index in {None, (int(block[0]) - int(prefix.block[0])) // block.num_addresses}
        for prefix in selected
    )


def explain_inheritance(plan: InstancePlan, claim: Claim, block: Block) -> str:
    """Returns the warning for a claim that has a block only because it is inherited, or an empty string."""
    if not inheritance.is_inherited(claim, block):
        return ""
    if satisfies(plan, claim, block) and not satisfies(plan, replace(claim, mark=""), block):
        fields = {"spec.index": claim.index, "spec.addressFamily": claim.family}
        ignored = " and ".join(name for name, value in fields.items() if value is not None)
        kept = block if claim.is_prefix else block[0]
        return (
            f"It keeps {kept} from k8s-ipam, which ignored {ignored}. Remove that from the claim, or "
            "recreate the claim to get what it requests."
        )
    if claim.is_prefix and (prefix := plan.at(block)) and prefix.own_gateway == block[0]:
        return (
            f"It keeps the gateway {block[0]} from k8s-ipam, although that is the network address. To change "
            f"the gateway, move the label {GATEWAY_LABEL} to the claim of an address."
        )
    return ""


def selected_addresses(plan: InstancePlan, claim: Claim, statics: Iterable[Address]) -> list[Ip]:
    """
    Returns the addresses of other owners that a claim's selector matches, in ascending order.

    Only static addresses and the gateways of network prefixes can be selected.
    """
    others = (
        address for address in statics if names.STATIC in address.labels and address.owner != claim.owner
    )
    return [
        address.ip
        for address in _selected(plan, claim, others)
        if address.labels.get(names.KIND) == claim.kind
    ]


def _selected(plan: InstancePlan, claim: Claim | Query, addresses: Iterable[Address]) -> list[Address]:
    """
    Returns the addresses that a selector matches, including network gateways, in ascending order.

    An address inherits its parent's labels, but the selector must use at least one of the address's own.
    """
    selector_keys = {requirement.key for requirement in claim.selector.requirements}
    gateways = [
        Address("", "", ip_network(prefix.own_gateway), _GATEWAY | names.owner_labels(prefix.owner))
        for prefix in (plan.prefixes if GATEWAY_LABEL in selector_keys else ())
        if prefix.own_gateway
    ]
    matches = [
        address
        for address in (*addresses, *gateways)
        if claim.family in {None, address.ip.version}
        and not selector_keys.isdisjoint([*names.user_labels(address.labels), NAME_LABEL])
        and (labels := plan.labels_of_address(address))
        and claim.selector.matches(labels)
    ]
    return sorted(matches, key=lambda address: order(ip_network(address.ip)))


def is_selected(plan: InstancePlan, selector: Selector, current: PlanPrefix | Address) -> bool:
    """Returns whether a selector matches a prefix or address, or any prefix that contains it."""
    own = plan.labels_of(current) if isinstance(current, PlanPrefix) else plan.labels_of_address(current)
    enclosing = plan.enclosing(current.block if isinstance(current, PlanPrefix) else current.ip)
    return any(selector.matches(labels) for labels in (own, *map(plan.labels_of, enclosing)))


def resolve_query(plan: InstancePlan, query: Query, addresses: Iterable[Address]) -> Holding | None:
    """Returns the lowest prefix or address that a query selects. An empty selector matches nothing."""
    candidates: Sequence[PlanPrefix | Address]
    if query.is_prefix:
        matching = plan.matching(query.selector) if query.selector.requirements else []
        candidates = [prefix for prefix in matching if query.family in {None, prefix.block.version}]
    else:
        candidates = _selected(plan, query, addresses)
    return next((plan.holding(current.owner, current) for current in candidates if current.owner), None)


def no_answer_error(query: Query) -> PlanError:
    """Returns the error for a query that finds nothing."""
    detail = f"{query.owner} has nothing in the network instance {query.instance}"
    if query.selector.requirements:
        detail += (
            f", and no claimed {'prefix' if query.is_prefix else 'address'} has the labels {query.selector}"
        )
    return PlanError(Reason.NO_ANSWER, f"{detail}. Claim it first.")
