"""
Chooses the pools that may serve a request, and the order in which they are tried.

A request contains one `Want` for each address or block that it asks for. A want can specify its pools.
Otherwise the pools' selectors decide, based on the labels of the node, the namespace and the pod. If a
request does not include the labels of its pod or namespace, they are unknown rather than absent, and a pool
that selects by an unknown label does not serve the request.

A *manual* pool serves only requests that specify it, by name or by range. A *restricted* pool enforces its
selectors even on pods that specify it. A *derived* pool was created automatically from
NetworkAttachmentDefinitions.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from ring.address import Range, format_range, meeting, subtract, union
from weaveipam.core.protocol.decisions import RingRanges
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import PoolChoice, Subject, Want
from weaveipam.core.protocol.selectors import Requirement, parse_selector
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, Pool, RingId
from weaveipam.core.protocol.wording import did_you_mean, listed
from weaveipam.core.state.home_ranges import selects_node
from weaveipam.core.state.pools import Pools

NAMESPACE_LABEL = "kubernetes.io/metadata.name"
"""The label that Kubernetes sets on every namespace, with the namespace's name as its value."""
POD_NAMESPACE_LABEL = "io.kubernetes.pod.namespace"
"""The label by which Cilium's pools select a pod's namespace. weaveipam implies it for every pod."""
POD_NAME_LABEL = "io.kubernetes.pod.name"
"""The label by which Cilium's pools select a pod's name. weaveipam implies it for every pod."""

LIST_POOLS_HINT = "To list the pools: weaveipam pools"
EXPLAINED_MAX = 3
"""The most pools whose mismatch an error message explains. The remaining pools are only counted."""
_UNKNOWN = "the request does not contain its label"

_parse_cached = lru_cache(4096)(parse_selector)


class Labels(NamedTuple):
    """The known labels of a node, namespace or pod."""

    of: str
    """The kind of object that has the labels: `node`, `namespace` or `pod`."""
    known: Mapping[str, str]
    complete: bool
    """Whether `known` contains all of the object's labels."""


def candidates(
    request: PoolChoice, want: Want, pools: Pools, node_labels: Mapping[str, str] | None
) -> tuple[str, ...] | Refusal:
    """
    Returns the names of the pools that may serve a want, in the order to try them, or a `Refusal`.

    Args:
        request: The client's request.
        want: One of the addresses that the client requests.
        pools: All pools.
        node_labels: This node's labels, or None to ignore the pools' selectors because the key already has
            addresses.
    """
    names = pools.names(request.network)
    for name in want.pools:
        if not pools.serves(request.network, name):
            detail = f"network {request.network} has no pool {name}.{did_you_mean(name, names)}"
            return Refusal(Reason.NO_SUCH_POOL, f"{detail} {LIST_POOLS_HINT}")
    is_new_pod = bool(request.subject.name) and node_labels is not None
    if is_new_pod and (name := _requested_service_pool(request.network, want, pools)):
        return Refusal(Reason.INVALID, f"pool {name} is for Services, not pods. {LIST_POOLS_HINT}")
    chosen = _choose(request, want, pools, node_labels)
    if isinstance(chosen, Refusal) or node_labels is None or not is_new_pod:
        return chosen
    return _without_restricted(chosen, want, pools, _label_sets(request.subject, node_labels))


def _requested_service_pool(network: str, want: Want, pools: Pools) -> str:
    """
    Returns a Service pool that a want specifies, or "" if there is none.

    A want specifies one by name, or by ranges that contain only addresses of Service pools.
    """
    if named := [name for name in want.pools if pools[name].services]:
        return min(named)
    for_services = [pool for pool in _overlapping(network, want, pools) if pool.services]
    return for_services[0].name if for_services and not _addresses_outside(for_services, want) else ""


def _choose(
    request: PoolChoice, want: Want, pools: Pools, node_labels: Mapping[str, str] | None
) -> tuple[str, ...] | Refusal:
    """Chooses pools like `candidates`, but assumes a valid request and ignores `Pool.restricted`."""
    is_new_pod = bool(request.subject.name) and node_labels is not None
    named = _requested_pools(want, pools, node_labels)
    if named and not want.fallback:
        return named
    chosen: tuple[str, ...] | Refusal
    if want.selector and not want.pools:
        chosen = _pools_with_labels(request.network, want.selector, pools, for_pod=is_new_pod)
    elif node_labels is None or _is_single_address(want):
        chosen = pools.names(request.network)
    else:
        chosen = _selecting_pools(request, want, pools, node_labels)
    if want.pools:
        others = () if isinstance(chosen, Refusal) else chosen
        return (*named, *(name for name in others if name not in named))
    return chosen


def _without_restricted(
    names: tuple[str, ...], want: Want, pools: Pools, label_sets: Sequence[Labels]
) -> tuple[str, ...] | Refusal:
    """
    Removes the restricted pools that do not select a pod, or returns a `Refusal`.

    If a restricted pool selects by a label that is unknown, the refusal makes the pod wait for its labels.
    """
    allowed: list[str] = []
    denials: list[str] = []
    for name in names:
        pool = pools[name]
        why = _why_selectors_mismatch(pool, label_sets) if pool.restricted else ""
        if not why:
            allowed.append(name)
        elif name in want.pools or not want.within or _is_inside_pool(pool, want):
            denials.append(f"pool {name} is restricted, and {why}")
            if _UNKNOWN in why:  # do not fall back to a later pool just because the API server is slow
                return Refusal(Reason.NOT_READY, f"{denials[-1]}. The pod waits until its labels are known.")
    if denials and not any(not want.within or _is_inside_pool(pools[name], want) for name in allowed):
        return Refusal(Reason.INVALID, f"{denials[0]}. Use another pool, or ask its administrator.")
    return tuple(allowed)


def _requested_pools(want: Want, pools: Pools, node_labels: Mapping[str, str] | None) -> tuple[str, ...]:
    """Returns the pools that a want specifies, in the order in which they are tried."""
    if node_labels is None or not want.local_first:
        return want.pools
    return tuple(
        sorted(want.pools, key=lambda name: not selects_node(pools[name].node_selector, node_labels))
    )


def why_unserved(
    request: PoolChoice, want: Want, pools: Pools, node_labels: Mapping[str, str] | None, name: str
) -> str:
    """
    Explains why the pool `name` does not serve a want that specifies no pool.

    Returns the end of a sentence about the pool, or "" if the pool serves the want or the want chooses its
    own pools.
    """
    if want.pools or want.selector or node_labels is None:
        return ""
    in_range = _implied_by_ranges(request, want, pools)
    return _why_pool_unsuitable(pools[name], in_range, _label_sets(request.subject, node_labels))


def why_uncovered(network: str, want: Want, pools: Pools) -> str:
    """Explains that a requested range contains addresses outside all pools. Returns "" if it does not."""
    if not want.ranged or want.family is None:
        return ""
    ring = RingId(network, want.family)
    for addresses in want.within:
        text, inside = format_range(want.family, addresses), meeting(pools.whole(ring), addresses)
        if not inside:
            return in_no_pool(text, network)
        missing, pool_range = subtract([addresses], inside), pools.range_at(ring, inside[0].start)
        if missing and pool_range is not None:
            missing_text = listed([format_range(want.family, part) for part in missing])
            if pools[pool_range[0]].is_derived or pools[pool_range[0]].services:
                return in_no_pool(missing_text, network)
            return (
                f"range {text} is wider than pool {pool_range[0]}. "
                f"Add {missing_text} to the pool, or narrow the range."
            )
    return ""


def in_no_pool(text: str, network: str) -> str:
    """Returns the error message for an address or range, given as text, that is in no pool of a network."""
    return f"{text} is in no pool of network {network}. {LIST_POOLS_HINT}"


def _is_single_address(want: Want) -> bool:
    """Returns whether a want is for one specific address, which then determines the pool."""
    return len(want.within) == 1 and want.within[0].size == 1


def _is_inside_pool(pool: Pool, want: Want) -> bool:
    """
    Returns whether a want is for ranges inside a pool, as in whereabouts configurations.

    A range that extends beyond the pool does not count as a request for that pool.
    """
    pool_ranges = union(part.range for part in pool.ranges if part.family is want.family)
    overlaps = {
        addresses: overlap for addresses in want.within if (overlap := meeting(pool_ranges, addresses))
    }
    return bool(overlaps) and all(overlap == (addresses,) for addresses, overlap in overlaps.items())


def _implied_by_ranges(request: PoolChoice, want: Want, pools: Pools) -> frozenset[str]:
    """
    Returns the manual pools that may serve a want because of its ranges, although it does not name them.

    A range implies the pool that contains it, and every overlapping pool that is derived from
    NetworkAttachmentDefinitions. It implies other overlapping manual pools only if manual pools cover the
    whole range. Otherwise a pod network's subnet would take addresses that an administrator has reserved for
    machines.
    """
    manual = [pool for pool in _overlapping(request.network, want, pools) if pool.is_opt_in]
    is_covered = not _addresses_outside(manual, want)

    def is_implied(pool: Pool) -> bool:
        if pool.services and request.subject.name:
            return False
        if _is_inside_pool(pool, want):
            return True
        if not want.ranged or pool.services or pool.label(MANAGED_BY_LABEL):
            return False
        return pool.is_derived or is_covered

    return frozenset(pool.name for pool in manual if is_implied(pool))


def _overlapping(network: str, want: Want, pools: Pools) -> tuple[Pool, ...]:
    """Returns the pools that have addresses in the ranges of a want, sorted by name."""
    if want.family is None or not want.within:
        return ()
    return pools.overlapping([RingRanges(RingId(network, want.family), want.within)])


def _addresses_outside(pools: Iterable[Pool], want: Want) -> tuple[Range, ...]:
    """Returns the addresses in the ranges of a want that are in none of the given pools."""
    covered = (part.range for pool in pools for part in pool.ranges if part.family is want.family)
    return subtract(union(want.within), covered)


def _pools_with_labels(network: str, text: str, pools: Pools, *, for_pod: bool) -> tuple[str, ...] | Refusal:
    """Returns the pools whose labels match the selector `text`, or a `Refusal` if there are none."""
    try:
        selector = _parse_cached(text)
    except ValueError as error:
        return Refusal(Reason.INVALID, f"selector: {error}")
    names = (name for name in pools.names(network) if not (for_pod and pools[name].services))
    matches = tuple(name for name in names if selector.matches(dict(pools[name].labels)))
    if matches:
        return matches
    detail = f"no pool of network {network} has labels {selector}. {LIST_POOLS_HINT} -o json"
    return Refusal(Reason.NO_SUCH_POOL, detail)


def _selecting_pools(
    request: PoolChoice, want: Want, pools: Pools, node_labels: Mapping[str, str]
) -> tuple[str, ...] | Refusal:
    """Returns the pools whose selectors match the request, followed by the pools without selectors."""
    label_sets = _label_sets(request.subject, node_labels)
    in_range = _implied_by_ranges(request, want, pools)
    reasons: dict[str, str] = {}
    matches: list[tuple[bool, str]] = []
    for name in pools.names(request.network):
        pool = pools[name]
        why = _why_pool_unsuitable(pool, in_range, label_sets)
        if why:
            reasons[name] = why
        else:
            matches.append((not has_selectors(pool), name))
    if matches:
        names = tuple(name for _, name in sorted(matches))
        return tuple(name for name in names if _is_routed(pools[name], request, want)) or names
    if uncovered := why_uncovered(request.network, want, pools):
        return Refusal(Reason.NO_SUCH_POOL, uncovered)
    related = {pool.name for pool in _overlapping(request.network, want, pools)} or reasons.keys()
    # Explain pools with selectors first, because a manual pool is rarely meant for a request that does not
    # name it.
    relevant_pools = sorted(
        (name for name in reasons if name in related), key=lambda name: pools[name].is_opt_in
    )
    explanations = [f"{name} {reasons[name]}" for name in relevant_pools[:EXPLAINED_MAX]]
    more = (
        f" and {len(relevant_pools) - EXPLAINED_MAX} other pools do not either"
        if len(relevant_pools) > EXPLAINED_MAX
        else ""
    )
    detail = (
        f"no pool of network {request.network} serves this request: {', '.join(explanations)}{more}. "
        "Specify a pool in the request, or create one without selectors."
    )
    return Refusal(Reason.NO_SUCH_POOL, detail)


def _is_routed(pool: Pool, request: PoolChoice, want: Want) -> bool:
    """Returns whether a pool has routed addresses for a want. A want with explicit ranges ignores routes."""
    if not request.routed or want.within:
        return True
    # A pool that selects this pod counts even if its routes are not installed yet, because the pod must not
    # get an address from another pool. A pool without selectors is skipped until it has routes.
    has_gateway = any(part.gateway is not None for part in pool.ranges)
    if has_selectors(pool) and request.routable.includes(pool.name, has_gateway=has_gateway):
        return True
    return any(
        family is part.family and part.range.meet(addresses) is not None
        for part in pool.ranges
        if want.family in {None, part.family}
        for family, addresses in request.routed
    )


def has_selectors(pool: Pool) -> bool:
    """Returns whether a pool serves only certain nodes, namespaces or pods."""
    return any(_selectors(pool))


def _selectors(pool: Pool) -> tuple[str, str, str]:
    return pool.node_selector, pool.namespace_selector, pool.service_selector or pool.pod_selector


def _label_sets(subject: Subject, node_labels: Mapping[str, str]) -> tuple[Labels, ...]:
    """Returns the labels of the node, the namespace and the pod, in the same order as `_selectors`."""
    namespace = dict(subject.namespace_labels or ())
    pod = dict(subject.labels or ())
    if subject.namespace:
        namespace.setdefault(NAMESPACE_LABEL, subject.namespace)
        pod.setdefault(POD_NAMESPACE_LABEL, subject.namespace)
    if subject.name:
        pod.setdefault(POD_NAME_LABEL, subject.name)
    return (
        Labels("node", node_labels, complete=True),
        Labels("namespace", namespace, complete=subject.namespace_labels is not None),
        Labels("pod", pod, complete=subject.labels is not None),
    )


def _why_pool_unsuitable(pool: Pool, in_range: Collection[str], label_sets: Iterable[Labels]) -> str:
    """
    Returns the end of a sentence that explains why a pool does not serve a want, or "" if it does.

    `in_range` is the result of `_implied_by_ranges` for that want.
    """
    if pool.is_opt_in and pool.name not in in_range:
        return "serves only requests that specify it"
    return _why_selectors_mismatch(pool, label_sets)


def _why_selectors_mismatch(pool: Pool, label_sets: Iterable[Labels]) -> str:
    """Returns the end of a sentence about the first selector that does not match, or "" if all match."""
    for text, labels in zip(_selectors(pool), label_sets, strict=True):
        why = _why_selector_fails(text, labels) if text else ""
        if why:
            return f"serves only {labels.of}s with {text} ({why})"
    return ""


def _why_selector_fails(text: str, labels: Labels) -> str:
    """Explains why the selector `text` does not match the labels. Returns "" if it matches."""
    try:
        selector = _parse_cached(text)
    except ValueError:  # possibly the syntax of a later release
        return "this daemon cannot read that selector"
    if not all(
        requirement.matches(labels.known)
        for requirement in selector.requirements
        if _is_known(requirement, labels)
    ):
        keys = sorted({requirement.key for requirement in selector.requirements} & labels.known.keys())
        return f"this one has {', '.join(f'{key}={labels.known[key]}' for key in keys) or 'none'}"
    unknown = [requirement.key for requirement in selector.requirements if not _is_known(requirement, labels)]
    return f"{_UNKNOWN} {', '.join(unknown)}" if unknown else ""


def _is_known(requirement: Requirement, labels: Labels) -> bool:
    """Returns whether the presence or absence of the label in a requirement is known."""
    return labels.complete or requirement.key in labels.known
