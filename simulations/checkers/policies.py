"""
Checks that daemons enforce pool policies, such as exclusions, reservations, selectors and node limits.

The module reimplements pool selection independently of the daemon. A request consists of *wants*, each of
which asks for one address or block.

After a pool has changed, any of its definitions may apply, because an unreachable daemon learns of the change
late. Only the first response for a key is checked, because the key may later be transferred to a node that
the pool does not select.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from ring.address import Family, Range, subtract
from ring.ring import Peer
from simulations.checkers.base import Address, Questions, shown
from simulations.simulator.facts import Asked, Began, Changing, Emptied, Fact, Forgot, Given, Refused
from weaveipam.core.protocol.name_pools import is_for_names
from weaveipam.core.protocol.requests.allocation import Allocate, Subject, Want
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.protocol.values import Pool, PoolRange, RingId

Labels = tuple[tuple[str, str], ...]

WRONG = frozenset({"invalid", "no-such-pool"})
"""The refusal reasons for a request that the current pools can never serve."""
NO_ADDRESSES = "(0 of 0 in use)"
"""The text that a refusal contains if all addresses of the requested family are reserved."""


class Policies:
    """Checks that allocations obey the pool policies, and that no valid request is rejected as impossible."""

    name = "policies"

    def __init__(self) -> None:
        self._questions = Questions()
        self._seen: dict[str, list[Pool]] = {}
        """Every definition that each pool may have had, by pool name."""
        self._changing: set[str] = set()
        """The networks in which a pool change was requested."""
        self._told: set[str] = set()
        """The keys that have received an allocation."""
        self._lives: dict[str, Peer] = {}
        """The identity of the daemon at which each key was first requested."""
        self._left: set[str] = set()
        """The keys whose release was requested. They may hold nothing, even if a later response says so."""
        self._used: dict[Peer, dict[str, tuple[Address, ...]]] = {}
        """The guaranteed pod addresses, by the daemon that allocated them and then by key."""

    def hear(self, fact: Fact) -> Iterator[str]:
        asked = self._questions.hear(fact)
        match fact:
            case Began():
                self._seen = {pool.name: [pool] for pool in fact.pools if not is_for_names(pool)}
            case Changing():
                self._change(fact)
            case Asked():
                self._ask(fact)
            case Given() if asked is not None and asked.wish is not None:
                yield from self._judge(asked, asked.wish, fact)
            case Refused() if asked is not None and asked.wish is not None:
                yield from self._judge_refusal(asked, asked.wish, fact)
            case Emptied() | Forgot():
                for identity in [peer for peer in self._used if peer.name == fact.machine]:
                    del self._used[identity]
            case _:
                pass

    def _change(self, fact: Changing) -> None:
        seen = self._seen.setdefault(fact.name, [])
        pools = [*seen, *([] if fact.wanted is None else [fact.wanted])]
        self._changing.update(pool.network for pool in pools)
        if fact.wanted is not None and fact.wanted not in seen:
            seen.append(fact.wanted)

    def _ask(self, asked: Asked) -> None:
        self._lives.setdefault(asked.key, asked.life)
        if not asked.give:
            self._left.add(asked.key)
            for used in self._used.values():
                used.pop(asked.key, None)

    # Allocations

    def _judge(self, asked: Asked, wish: Allocate, given: Given) -> Iterator[str]:
        if asked.key in self._told:
            return
        self._told.add(asked.key)
        wants = wish.wants or (Want(),) * len(given.addresses)
        if len(wants) != len(given.addresses):
            yield f"{asked.key} wants {len(wants)} addresses, and was given {len(given.addresses)}"
            return
        for want, address in zip(wants, given.addresses, strict=True):
            told = f"{asked.machine} gave {shown(address)} to {asked.key}"
            found = [
                _broken(pool, pool_range, wish, want, address, asked.node_labels)
                for pool, pool_range in self._at(address)
            ]
            if found and all(found):
                yield f"{told}, but {found[0]}"
            if wish.routed and wish.network not in self._changing:
                serving = self._serving(wish, want, asked.node_labels)
                if not any(pool in serving for pool, _ in self._at(address)):
                    yield f"{told}, although a pool with routes serves it"
            expected = self._particular(wish, want, address[0].family, asked.node_labels)
            if expected is not None and address[1] != expected:
                yield f"{told}, who should have {shown((address[0], expected))}"
        yield from self._count(asked, wish, given)

    def _at(self, address: Address) -> Iterator[tuple[Pool, PoolRange]]:
        """Yields each pool definition that contains an address, together with the matching pool range."""
        ring, held = address
        for pools in self._seen.values():
            for pool in pools:
                for addresses in pool.ranges:
                    if RingId(pool.network, addresses.family) == ring and addresses.range.covers(held):
                        yield pool, addresses

    def _particular(self, wish: Allocate, want: Want, family: Family, node_labels: Labels) -> Range | None:
        """Returns the address that a want selects by index or by name, or None if there is no known one."""
        if wish.network in self._changing or want.within or want.prefix_length is not None:
            return None
        pools = self._serving(wish, want, node_labels)
        if want.index is not None:
            carrying = (
                pool for pool in pools if any(addresses.family is family for addresses in pool.ranges)
            )
            return next((_numbered(pool, family, want.index) for pool in carrying), None)
        kept = (preallocation for pool in pools for preallocation in pool.preallocations)
        mine = (
            preallocation.address
            for preallocation in kept
            if preallocation.name == wish.name and preallocation.family is family
        )
        return next((Range(address, address + 1) for address in mine), None)

    def _serving(self, wish: Allocate, want: Want, node_labels: Labels) -> list[Pool]:
        """Returns the pools that may serve a want, in the order tried. Assumes that no pool has changed."""
        pools = [
            seen[0] for _, seen in sorted(self._seen.items()) if seen and seen[0].network == wish.network
        ]
        named = [pool for name in want.pools for pool in pools if pool.name == name]
        named = [pool for pool in named if not _unserved(pool, wish, want, node_labels)]
        if want.local_first:
            named.sort(key=lambda pool: not _selects(pool.node_selector, dict(node_labels)))
        if want.pools and not want.fallback:
            return named
        others = [pool for pool in pools if not _unserved(pool, wish, _unnamed(want), node_labels)]
        routed = [
            pool for pool in others if any((part.family, part.range) in wish.routed for part in pool.ranges)
        ]
        others = routed or others
        if not want.selector or want.pools:
            others.sort(key=lambda pool: not any(_selectors(pool)))
        return [*named, *(pool for pool in others if pool not in named)]

    def _count(self, asked: Asked, wish: Allocate, given: Given) -> Iterator[str]:
        """
        Reports if a daemon has allocated more addresses from a pool than its `node_limit` allows.

        Only pod allocations count, because durable allocations may have been transferred, and allocations
        with a TTL may have expired.
        """
        lasts = not wish.durable and given.held_s is None
        if not lasts or asked.key in self._left or self._lives[asked.key] != asked.life:
            return
        used = self._used.setdefault(asked.life, {})
        used[asked.key] = given.addresses
        for name in sorted({pool.name for address in given.addresses for pool, _ in self._at(address)}):
            limits = [pool.node_limit for pool in self._seen[name]]
            if None in limits:
                continue
            count = sum(
                address[1].size
                for addresses in used.values()
                for address in addresses
                if {pool.name for pool, _ in self._at(address)} == {name}
            )
            most = max(limit for limit in limits if limit is not None)
            if count > most:
                yield f"{asked.machine} has given {count} addresses of {name}, whose node_limit is {most}"

    # Refusals

    def _judge_refusal(self, asked: Asked, wish: Allocate, refused: Refused) -> Iterator[str]:
        if refused.reason in WRONG and self._is_possible(wish, asked.node_labels):
            yield f"{asked.machine} refused {asked.key} what pools allow: {refused.detail}"
        if NO_ADDRESSES in refused.detail and self._has_open_family(wish, asked.node_labels):
            yield f"{asked.machine} refused {asked.key} for a reserved family: {refused.detail}"

    def _has_open_family(self, wish: Allocate, node_labels: Labels) -> bool:
        """Returns whether a request specifies no family, and its pools have unreserved addresses."""
        if wish.wants or wish.network in self._changing:
            return False
        parts = (part for pool in self._serving(wish, Want(), node_labels) for part in pool.ranges)
        return any(subtract((part.range,), (*part.excluded, *part.reserved)) for part in parts)

    def _is_possible(self, wish: Allocate, node_labels: Labels) -> bool:
        """Returns whether the pools can certainly serve the whole request. False if they may have changed."""
        wants = wish.wants or (Want(),)
        return wish.network not in self._changing and all(
            self._is_one_possible(wish, want, node_labels) for want in wants
        )

    def _is_one_possible(self, wish: Allocate, want: Want, node_labels: Labels) -> bool:
        if want.prefix_length is not None:
            return False
        pools = self._serving(wish, want, node_labels)
        # The pools that the want specifies determine the family, even if only a fallback pool has addresses
        # for this node.
        named = [pool for pool in pools if pool.name in want.pools and not (want.family or want.within)]
        families = {addresses.family for pool in named or pools for addresses in pool.ranges}
        carried = [
            (pool, addresses)
            for pool in pools
            for addresses in pool.ranges
            if want.family in {None, addresses.family} and addresses.family in families
            # Or the node has no block.
            if not pool.per_node or _selects(pool.node_selector, dict(node_labels))
        ]
        is_particular = wish.sticky or wish.name or want.within or want.index is not None
        if is_particular and any(pool.per_node for pool, _ in carried):
            return False  # a node has only the addresses of its own block, and they cannot move
        if want.within:
            return any(
                not _broken(
                    pool,
                    pool_range,
                    wish,
                    want,
                    (RingId(pool.network, pool_range.family), addresses),
                    node_labels,
                )
                for pool, pool_range in carried
                for addresses in _each_choice(want, pool_range.range)
                if pool_range.range.covers(addresses)
            )
        if want.index is None:
            return any(subtract((pool_range.range,), pool_range.excluded) for _, pool_range in carried)
        number = None if want.family is None else self._particular(wish, want, want.family, node_labels)
        return number is not None and any(
            pool_range.range.covers(number) and not _kept_from(pool, pool_range, wish, want, number)
            for pool, pool_range in carried
        )


def _each_choice(want: Want, among: Range) -> Iterator[Range]:
    """
    Yields the results that a want with `within` can get.

    A ranged want can get any of its addresses that lie in `among`. Any other want gets exactly the ranges
    that it specifies.
    """
    for addresses in want.within:
        if want.ranged:
            starts = range(max(addresses.start, among.start), min(addresses.stop, among.stop))
            yield from (Range(start, start + 1) for start in starts)
        else:
            yield addresses


def _unnamed(want: Want) -> Want:
    """Returns a copy of a want that specifies no pools, which is how its fallback pools are chosen."""
    return replace(want, pools=(), selector="" if want.pools else want.selector, fallback=False)


def _broken(
    pool: Pool, one: PoolRange, wish: Allocate, want: Want, address: Address, node_labels: Labels
) -> str:
    """Returns why a client must not get an address from a pool range, or an empty string if it may."""
    ring, held = address
    if want.family not in {None, ring.family}:
        return f"IPv{want.family} was wanted"
    if want.within and not any(addresses.covers(held) for addresses in want.within):
        return "wanted another one"
    return _kept_from(pool, one, wish, want, held) or _unserved(pool, wish, want, node_labels)


def _kept_from(pool: Pool, one: PoolRange, wish: Allocate, want: Want, held: Range) -> str:
    """Returns why a pool keeps an address from this request, or an empty string if it does not."""
    exact = want.index is not None or want.within == (held,)
    if any(addresses.meet(held) for addresses in one.excluded):
        return f"pool {pool.name} excludes it"
    if not exact and one.gateway is not None and one.gateway in held:
        return f"it is a gateway of pool {pool.name}"
    mine = {preallocation.address for preallocation in pool.preallocations if preallocation.name == wish.name}
    for preallocation in pool.preallocations:
        if (
            preallocation.family is one.family
            and preallocation.address in held
            and preallocation.name != wish.name
        ):
            return f"pool {pool.name} keeps it for {preallocation.name}"
    if not exact and held.start not in mine and any(addresses.meet(held) for addresses in one.reserved):
        return f"it is reserved in pool {pool.name}, and was not asked for"
    return ""


def _unserved(pool: Pool, wish: Allocate, want: Want, node_labels: Labels) -> str:
    """Returns why a pool does not serve a want, or an empty string if it does."""
    told = _told(wish.subject, node_labels)
    selects = all(_selects(text, labels) for text, labels in zip(_selectors(pool), told, strict=True))
    if pool.restricted and wish.subject.name and not selects:
        return f"pool {pool.name} is restricted"
    if pool.name in want.pools:
        return ""
    if want.pools and not want.fallback:
        return f"pool {pool.name} was not named"
    if want.selector and not want.pools:
        matches = parse_selector(want.selector).matches(dict(pool.labels))
        return "" if matches else f"pool {pool.name} was not selected"
    if len(want.within) == 1 and want.within[0].size == 1:
        return ""
    if pool.manual and not (want.ranged and pool.is_derived):
        return f"pool {pool.name} is manual"
    if selects:
        return ""
    return f"pool {pool.name} does not select who asked"


def _selects(text: str, labels: Mapping[str, str] | None) -> bool:
    """Returns whether a selector matches labels. Unknown labels (None) match only the empty selector."""
    return not text if labels is None else parse_selector(text).matches(labels)


def _selectors(pool: Pool) -> Sequence[str]:
    return pool.node_selector, pool.namespace_selector, pool.pod_selector


def _told(subject: Subject, node_labels: Labels) -> Sequence[Mapping[str, str] | None]:
    """Returns the node, namespace and pod labels of a request, in the order of `_selectors`."""
    said = (subject.namespace_labels, subject.labels)
    return dict(node_labels), *(None if labels is None else dict(labels) for labels in said)


def _numbered(pool: Pool, family: Family, index: int) -> Range | None:
    """Returns the address at an index, counting through a pool's ranges of one family."""
    left = index
    for addresses in pool.ranges:
        if addresses.family is family:
            if left < addresses.range.size:
                return Range(addresses.range.start + left, addresses.range.start + left + 1)
            left -= addresses.range.size
    return None
